"""The plot of rate against latency, as SVG.

It has no background and only middle tones, so it reads on light and dark pages. A media query
would follow the system's theme, which need not be the page's.
"""

import math
from html import escape
from typing import NamedTuple

WIDTH, HEIGHT = 720, 400
LEFT, RIGHT, TOP, BOTTOM = 64, 690, 64, 348
GREY, OURS, OTHER = "#778089", "#2f81f7", "#cf6a0c"
DASHED = 'stroke-dasharray="5 4"'


class Point(NamedTuple):
    rate: float
    p50_ms: float
    p99_ms: float


class Axes:
    """Rates from 0 in round steps, and latencies by powers of ten."""

    def __init__(self, points: list[Point]) -> None:
        fastest = max(point.rate for point in points)
        unit = 10 ** math.floor(math.log10(max(fastest / 7, 1)))
        step = next(unit * factor for factor in (1, 2, 5, 10) if 7 * unit * factor >= fastest)
        self.rates = [step * number for number in range(math.ceil(fastest / step) + 1)]
        self.lowest = math.floor(math.log10(min(point.p50_ms for point in points)))
        self.highest = math.floor(math.log10(max(point.p99_ms for point in points))) + 1

    def x(self, rate: float) -> int:
        return round(LEFT + (RIGHT - LEFT) * rate / self.rates[-1])

    def y(self, ms: float) -> int:
        return round(BOTTOM - (BOTTOM - TOP) * (math.log10(ms) - self.lowest) / (self.highest - self.lowest))

    def draw(self) -> list[str]:
        parts = [text((LEFT + RIGHT) // 2, HEIGHT - 10, "puts per second"), text(8, TOP - 18, "latency, ms", "start")]
        faint = 'stroke-opacity="0.3"'
        for rate in self.rates:
            x = self.x(rate)
            parts += [line([(x, TOP), (x, BOTTOM)], GREY, faint), text(x, BOTTOM + 20, f"{rate:,}")]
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
    colour = OURS if name == "metastore" else OTHER
    medians = [(axes.x(point.rate), axes.y(point.p50_ms)) for point in points]
    tails = [(axes.x(point.rate), axes.y(point.p99_ms)) for point in points]
    parts = [line(medians, colour, f'stroke-width="1.5" {DASHED}'), line(tails, colour, 'stroke-width="2.5"')]
    parts += [f'<circle cx="{x}" cy="{y}" r="3.5" fill="{colour}"/>' for x, y in tails]
    x, y = tails[-1]
    return [*parts, text(x - 10, y - 4, name, "end", colour)]


def rate_against_latency(title: str, curves: dict[str, list[Point]]) -> str:
    axes = Axes([point for points in curves.values() for point in points])
    parts = [f"<title>{escape(title)}</title>", text(WIDTH // 2, 20, title), *axes.draw()]
    for x, label, style in ((RIGHT - 190, "p99", 'stroke-width="2.5"'), (RIGHT - 90, "median", DASHED)):
        parts += [line([(x, TOP - 22), (x + 32, TOP - 22)], GREY, style), text(x + 38, TOP - 18, label, "start")]
    for name, points in curves.items():
        parts += curve(axes, name, points)
    size = f'width="{WIDTH}" height="{HEIGHT}" viewBox="0 0 {WIDTH} {HEIGHT}"'
    head = f'<svg xmlns="http://www.w3.org/2000/svg" {size} role="img" font-family="sans-serif" font-size="14">'
    return "\n".join([head, *parts, "</svg>", ""])
