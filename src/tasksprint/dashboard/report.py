"""An HTML report of where a job's time went. The page is self-contained and has no scripts."""

from __future__ import annotations

import re
import time
from collections.abc import Iterable, Iterator
from html import escape
from string import Template

from tasksprint.dashboard.accounting import COLUMNS, KINDS, Account, account_of
from tasksprint.dashboard.timeline import Timeline

COLOURS = {
    "computing": "#2f9e78", "lost": "#c2392f", "starting": "#d7a13a", "transfer": "#3d7be0", "inputs": "#8db4f0",
    "deciding": "#b05cc6", "coordination": "#d1526b", "nothing": "#cfd6dd",
}  # fmt: skip
HEIGHT = 130
NUMBER = re.compile(r"[\d,.]+(%| \w+)?")
ROWS = 40  # The maximum number of rows in the report's tables of tasks and of machines.

PAGE = Template("""<!doctype html>
<html lang="en"><meta charset="utf-8"><meta name="viewport" content="width=device-width, initial-scale=1">
<title>$name: where the time went</title>
<style>
:root { color-scheme: light dark; --paper: #f6f7f9; --card: #fff; --ink: #16202c; --soft: #5b6775; --line: #e2e6eb; }
@media (prefers-color-scheme: dark) {
  :root { --paper: #10151b; --card: #181f27; --ink: #e6ebf1; --soft: #98a5b3; --line: #2a343f; } }
body { margin: 0 auto; max-width: 62rem; padding: 1.2rem; background: var(--paper); color: var(--ink);
  font: 15px/1.5 system-ui, sans-serif; font-variant-numeric: tabular-nums; }
h1 { font-size: 1.35rem; margin: 0; } h2 { font-size: 1rem; margin: 0 0 .6rem; }
p { margin: .2rem 0; } .soft, th { color: var(--soft); }
section { background: var(--card); border: 1px solid var(--line); border-radius: 12px; padding: 1rem 1.2rem;
  margin-top: 1rem; overflow-x: auto; }
.big { font-size: 2.6rem; font-weight: 650; letter-spacing: -.03em; line-height: 1.1; }
.bar { display: flex; height: 1.5rem; border-radius: 7px; overflow: hidden; gap: 1px; margin: .8rem 0; }
.bar i { display: block; } ol { margin: 0; padding-left: 1.3rem; } li { margin: .35rem 0; }
table { border-collapse: collapse; width: 100%; } th { text-align: left; font-weight: 500; }
td, th { padding: .2rem .9rem .2rem 0; border-bottom: 1px solid var(--line); } .number { text-align: right; }
.dot { display: inline-block; width: .75em; height: .75em; border-radius: 3px; margin-right: .5em; }
svg { display: block; width: 100%; height: ${height}px; border-radius: 6px; }
.axis { display: flex; justify-content: space-between; font-size: .8rem; }
</style>
<h1>$name</h1>
<p class="soft">job $job, $when: $tasks tasks in $span on $slots slots of $machines machines</p>
<section><div class="big">$part</div><p>of all slot time was spent on successful tasks.</p>
<div class="bar">$bar</div>$kinds</section>
<section><h2>What would help most</h2>$advice</section>
<section><h2>Over time</h2>$picture<div class="axis soft"><span>0</span><span>$span</span></div></section>
<section><h2>Tasks</h2>$stages</section>
<section><h2>Machines</h2>$by_machine</section>
<p class="soft">$missing</p>
</html>
""")


def page(timeline: Timeline) -> str:
    """Return the report as an HTML document."""
    account = account_of(timeline)
    advice = "".join(f"<li>{escape(sentence)}" for sentence in account.advice)
    return PAGE.substitute(
        name=escape(timeline.name or "job"),
        job=escape(timeline.job),
        when=time.strftime("%Y-%m-%d %H:%M", time.localtime(timeline.span_s[0])),
        tasks=f"{sum(stage.count for stage in account.stages):,}",
        span=span(account.span_s),
        slots=f"{account.slots:,}",
        machines=f"{len(account.machines):,}",
        part=f"{account.part('computing'):.0%}",
        height=HEIGHT,
        bar="".join(_bar(account)),
        kinds=table(["", "share", "slot time"], _kinds(account)),
        advice=f"<ol>{advice}</ol>" if advice else "<p>Nothing stands out.</p>",
        picture=_picture(account),
        stages=table(["task", "count", "total", "median", "longest", "longest task"], _stages(account)),
        by_machine=table(["client", "address", "slots", "computing"], _machines(account)),
        missing=escape("; ".join(timeline.gaps)),
    )


def span(seconds: float) -> str:
    """Format a duration with a suitable unit."""
    if seconds < 1:
        return f"{seconds * 1_000:.1f} ms"
    if seconds < 120:
        return f"{seconds:.1f} s"
    return f"{seconds / 60:.1f} min" if seconds < 7_200 else f"{seconds / 3_600:.1f} h"


def table(heads: Iterable[str], rows: Iterable[Iterable[str]]) -> str:
    """Return an HTML table. The cells must already be HTML. Columns of numbers and times are right-aligned."""
    lines = [list(row) for row in rows]
    kinds = [' class="number"' if NUMBER.fullmatch(text) else "" for text in (lines[0] if lines else ())]

    def cells(tag: str, row: Iterable[str]) -> str:
        return "<tr>" + "".join(f"<{tag}{kind}>{text}" for kind, text in zip(kinds, row, strict=False))

    return f"<table>{cells('th', heads)}{''.join(cells('td', line) for line in lines)}</table>"


def _bar(account: Account) -> Iterator[str]:
    for kind, colour in COLOURS.items():
        part = account.part(kind)
        if part > 0.001:
            yield f'<i style="background:{colour};width:{part:.3%}" title="{escape(KINDS[kind])}: {part:.1%}"></i>'


def _kinds(account: Account) -> Iterator[list[str]]:
    for kind, colour in COLOURS.items():
        if account.seconds[kind] > 0:
            dot = f'<span class="dot" style="background:{colour}"></span>'
            yield [f"{dot}{escape(KINDS[kind])}", f"{account.part(kind):.1%}", span(account.seconds[kind])]


def _stages(account: Account) -> Iterator[list[str]]:
    for stage in account.stages[:ROWS]:
        times = [span(seconds) for seconds in (stage.total_s, stage.median_s, stage.longest_s)]
        yield [escape(stage.name), f"{stage.count:,}", *times, f"task {stage.longest}"]


def _machines(account: Account) -> Iterator[list[str]]:
    for machine, slots, part in sorted(account.machines, key=lambda row: row[2])[:ROWS]:
        yield [escape(machine.client), escape(machine.host or machine.address), str(slots), f"{part:.0%}"]


def _picture(account: Account) -> str:
    """Return a stacked SVG chart of slot usage, with one column per time bucket."""
    parts = []
    for place, column in enumerate(account.columns):
        whole, top = sum(column.values()) or 1.0, float(HEIGHT)
        for kind, colour in COLOURS.items():
            high = HEIGHT * column[kind] / whole
            if high > 0.1:
                top -= high
                parts.append(f'<rect x="{place}" y="{top:.1f}" width="1.05" height="{high:.1f}" fill="{colour}"/>')
    return f'<svg viewBox="0 0 {COLUMNS} {HEIGHT}" preserveAspectRatio="none" role="img">{"".join(parts)}</svg>'
