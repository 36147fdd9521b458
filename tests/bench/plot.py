"""Plots of latency against rate and against time, and bars of ratios, as SVG.

They have no background and only middle tones, so they read on light and dark pages. A media query
would follow the system's theme, which need not be the page's.
"""

import math
from html import escape
from typing import NamedTuple

WIDTH, HEIGHT = 720, 400
LEFT, RIGHT, TOP, BOTTOM = 64, 690, 64, 348
GREY, OURS, OTHER = "#778089", "#2f81f7", "#cf6a0c"
COLOURS = {"metastore": OURS, "mem_etcd": "#2da44e"}
DASHED = 'stroke-dasharray="5 4"'


class Point(NamedTuple):
    rate: float
    p50_ms: float
    p99_ms: float


class Axes:
    """Rates or times from 0 in round steps, and latencies by powers of ten."""

    def __init__(self, most: float, latencies_ms: list[float]) -> None:
        unit = 10 ** math.floor(math.log10(max(most / 7, 1)))
        step = next(unit * factor for factor in (1, 2, 5, 10) if 7 * unit * factor >= most)
        self.ticks = [step * number for number in range(math.ceil(most / step) + 1)]
        self.lowest = math.floor(math.log10(min(latencies_ms)))
        self.highest = math.floor(math.log10(max(latencies_ms))) + 1

    def x(self, value: float) -> int:
        return round(LEFT + (RIGHT - LEFT) * value / self.ticks[-1])

    def y(self, ms: float) -> int:
        return round(BOTTOM - (BOTTOM - TOP) * (math.log10(ms) - self.lowest) / (self.highest - self.lowest))

    def draw(self, x_label: str, y_label: str) -> list[str]:
        parts = [text((LEFT + RIGHT) // 2, HEIGHT - 10, x_label), text(8, TOP - 18, y_label, "start")]
        faint = 'stroke-opacity="0.3"'
        for tick in self.ticks:
            x = self.x(tick)
            parts += [line([(x, TOP), (x, BOTTOM)], GREY, faint), text(x, BOTTOM + 20, f"{tick:,}")]
        for power in range(self.lowest, self.highest + 1):
            y = self.y(10**power)
            parts += [line([(LEFT, y), (RIGHT, y)], GREY, faint), text(LEFT - 8, y + 5, f"{10**power:,g}", "end")]
        return parts


def text(x: int, y: int, words: str, anchor: str = "middle", colour: str = GREY) -> str:
    return f'<text x="{x}" y="{y}" text-anchor="{anchor}" fill="{colour}">{escape(words)}</text>'


def line(corners: list[tuple[int, int]], colour: str, style: str) -> str:
    points = " ".join(f"{x},{y}" for x, y in corners)
    return f'<polyline points="{points}" fill="none" stroke="{colour}" {style}/>'


def curve(axes: Axes, name: str, points: list[Point]) -> list[str]:
    """A server's two lines. Its name stands at the end, so that colour is not the only clue."""
    colour = COLOURS.get(name, OTHER)
    medians = [(axes.x(point.rate), axes.y(point.p50_ms)) for point in points]
    tails = [(axes.x(point.rate), axes.y(point.p99_ms)) for point in points]
    parts = [line(medians, colour, f'stroke-width="1.5" {DASHED}'), line(tails, colour, 'stroke-width="2.5"')]
    parts += [f'<circle cx="{x}" cy="{y}" r="3.5" fill="{colour}"/>' for x, y in tails]
    x, y = tails[-1]
    return [*parts, text(x - 10, y - 4, name, "end", colour)]


def rate_against_latency(title: str, curves: dict[str, list[Point]]) -> str:
    every = [point for points in curves.values() for point in points]
    axes = Axes(max(point.rate for point in every), [ms for point in every for ms in (point.p50_ms, point.p99_ms)])
    parts = axes.draw("puts per second", "latency, ms")
    for x, label, style in ((RIGHT - 190, "p99", 'stroke-width="2.5"'), (RIGHT - 90, "median", DASHED)):
        parts += [line([(x, TOP - 22), (x + 32, TOP - 22)], GREY, style), text(x + 38, TOP - 18, label, "start")]
    for name, points in curves.items():
        parts += curve(axes, name, points)
    return document(title, parts)


def latency_over_time(title: str, curves: dict[str, list[tuple[float, float]]]) -> str:
    """A point is the second at which an interval ends, and the p99 of that interval in ms."""
    every = [point for points in curves.values() for point in points]
    axes = Axes(max(second for second, _ in every), [ms for _, ms in every])
    parts = axes.draw("seconds", "p99, ms")
    for name, points in curves.items():
        colour, corners = COLOURS.get(name, OTHER), [(axes.x(second), axes.y(ms)) for second, ms in points]
        x, y = corners[-1]
        parts += [line(corners, colour, 'stroke-width="2.5"'), text(x, y - 10, name, "end", colour)]
    return document(title, parts)


def advantages(title: str, bars: dict[str, float]) -> str:
    """How many times better metastore is, on a logarithmic axis. Where etcd is better, the bar points to the left."""
    # The labels are left of `left`, and the longest bars leave room for their figures.
    left, right, row_height = 365, WIDTH - 45, 24
    powers = [math.log2(ratio) for ratio in bars.values()]
    lowest, highest = min(-1, *powers), max(1, *powers)

    def x(power: float) -> int:
        return round(left + (right - left) * (power - lowest) / (highest - lowest))

    parts = [text(x(0) - 8, TOP - 14, "etcd is better", "end", OTHER)]
    parts.append(text(x(0) + 8, TOP - 14, "metastore is better", "start", OURS))
    for row, (label, power) in enumerate(zip(bars, powers, strict=True)):
        y = TOP + row_height * row + row_height // 2
        colour, anchor, gap = (OURS, "start", 6) if power >= 0 else (OTHER, "end", -6)
        factor = 2 ** abs(power)
        parts.append(text(8, y + 5, label, "start"))
        parts.append(line([(x(0), y), (x(power), y)], colour, 'stroke-width="15"'))
        parts.append(text(x(power) + gap, y + 5, f"{factor:.{1 if factor < 10 else 0}f}×", anchor, colour))
    bottom = TOP + row_height * len(bars)
    parts.append(line([(x(0), TOP - 28), (x(0), bottom)], GREY, ""))
    parts.append(text(WIDTH - 8, bottom + 20, "logarithmic scale", "end"))
    return document(title, parts, bottom + 30)


def document(title: str, parts: list[str], height: int = HEIGHT) -> str:
    parts = [f"<title>{escape(title)}</title>", text(WIDTH // 2, 20, title), *parts]
    size = f'width="{WIDTH}" height="{height}" viewBox="0 0 {WIDTH} {height}"'
    head = f'<svg xmlns="http://www.w3.org/2000/svg" {size} role="img" font-family="sans-serif" font-size="14">'
    return "\n".join([head, *parts, "</svg>", ""])
