"""From figures to Markdown: the tables, whether each target is met, and the machine they come from."""
import datetime
import math
import os
import pathlib
import platform
import statistics
import subprocess

MISSED = "**missed**"


def median(runs, figure):
    values = [run[figure] for run in runs if run.get(figure) is not None]
    return statistics.median(values) if values else math.nan


def number(value):
    if math.isnan(value):
        return "–"
    return f"{value:,.0f}" if abs(value) >= 100 else f"{value:.3g}"


def row(*cells):
    print("| " + " | ".join(str(cell) for cell in cells) + " |", flush=True)


def head(*cells):
    print(flush=True)
    row(*cells)
    row(*("---" for _ in cells))


def verdict(wanted):
    """`wanted`: (text of the target, whether it holds; None where the measurement does not say)."""
    words = []
    for text, holds in wanted:
        words.append(f"{text}: {'not certain' if holds is None else 'met' if holds else MISSED}")
    return "; ".join(words)


WORK_HEAD = ("work", "server", "ops/s", "p50 µs", "p99 µs", "CPU µs/op", "bytes written", "RSS MiB", "errors", "ops ×", "CPU ×",
             "p99 ×", "RSS ×", "target")


def work_rows(label, runs, targets):
    """One row for each server. Ratios are those of the medians, to the first server. Targets of ratios hold beside etcd only."""
    least_ops, most_cpu, most_written = (*targets, None)[:3]
    first = next(iter(runs.values()))
    for name, own in runs.items():
        cells = [number(median(own, figure)) for figure in ("ops_per_s", "p50_us", "p99_us", "cpu_us_per_op", "written", "rss_mb")]
        errors = sum(run.get("errors", 0) for run in own)
        ratios, wanted = [""] * 4, []
        if own is not first:
            ratios = [ratio_with_spread(own, first, figure) for figure in ("ops_per_s", "cpu_us_per_op", "p99_us", "rss_mb")]
        if own is not first and "etcd" in runs:
            if least_ops:
                wanted.append((f"ops ≥ {least_ops}", ratio(own, first, "ops_per_s") >= least_ops))
            if most_cpu:
                wanted.append((f"CPU ≤ {most_cpu}", ratio(own, first, "cpu_us_per_op") <= most_cpu))
        if most_written and name == "metastore":
            wanted.append((f"bytes written ≤ {most_written}", median(own, "written") <= most_written))
        row(label, name, *cells, errors, *ratios, verdict(wanted))


def ratio(runs, others, figure):
    return median(runs, figure) / (median(others, figure) or math.nan)


def ratio_with_spread(runs, others, figure):
    """The ratio, and in brackets the lowest and the highest ratio of a single round: they show the noise."""
    whole = ratio(runs, others, figure)
    if math.isnan(whole):
        return "–"
    rounds = [ratio([run], [other], figure) for run, other in zip(runs, others)]
    return f"{whole:.2f}" + (f" ({min(rounds):.2f}–{max(rounds):.2f})" if min(rounds) < max(rounds) else "")


def output_of(*command, cwd=None):
    try:
        done = subprocess.run(command, capture_output=True, text=True, timeout=20, cwd=cwd)
    except OSError:
        return ""
    return done.stdout.strip() if done.returncode == 0 else ""


def facts(root, programs, directory):
    """What the figures depend on besides the code."""
    cpu = next((line.split(":", 1)[1].strip() for line in pathlib.Path("/proc/cpuinfo").read_text().splitlines()
                if line.startswith("model name")), platform.machine())
    memory = int(pathlib.Path("/proc/meminfo").read_text().split()[1]) / 1024 / 1024
    filesystem = output_of("stat", "--file-system", "--format", "%T", str(directory))
    commit = output_of("git", "rev-parse", "--short", "HEAD", cwd=root) or "unknown"
    if output_of("git", "status", "--porcelain", "--", "core", "proto", "Cargo.lock", cwd=root):
        commit += " with changes not committed"
    print(f"* {datetime.datetime.now(datetime.timezone.utc):%Y-%m-%d %H:%M} UTC, commit {commit}")
    print(f"* {os.cpu_count()} cores ({cpu}), {memory:.0f} GiB, Linux {platform.release()}, data on {filesystem}")
    print("* " + "; ".join(f"{name}: {output_of(str(program), '--version').splitlines()[0]}" for name, program in programs.items()))
    print(f"* load average at the start: {', '.join(f'{load:.2f}' for load in os.getloadavg())}", flush=True)
    if filesystem == "tmpfs":
        print("* **the data is in memory: syncs cost nothing and the figures of puts mean little** (set TMPDIR)", flush=True)
