"""An HTML report of where a job's time went. The page is self-contained and has no scripts."""

import re
import time
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from html import escape
from string import Template

from tasksprint.api.jobs.script_account import outcome_of
from tasksprint.basics.units import counted
from tasksprint.dashboard.breakdown import COLUMNS, KINDS, Breakdown, breakdown_of
from tasksprint.dashboard.call_list import unlisted_skips
from tasksprint.dashboard.timeline import Timeline
from tasksprint.wire.job_progress import JobProgress

# Only failures are red.
COLOURS = {
    "computing": "#2f9e78", "lost": "#c2392f", "stopped": "#8a7a2f", "leftover": "#8795a6", "starting": "#d7b53a",
    "transfer": "#3d7be0", "inputs": "#8db4f0", "outage": "#3f4a57", "deciding": "#9a5fd6", "coordination": "#2aa3b8",
    "retried": "#d98a3d", "script": "#a9b86a", "machine": "#34569c", "nothing": "#cfd6dd",
}  # fmt: skip
HEIGHT = 130
NUMBER = re.compile(r"[\d,.]+(%| \w+)?")
ROWS = 40  # The number of rows of a table that are shown until the reader unfolds the rest.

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
.bad { color: #d9483d; font-weight: 600; } #failures td { overflow-wrap: anywhere; }
summary { cursor: pointer; color: var(--soft); padding: .3rem 0; }
.axis { display: flex; justify-content: space-between; font-size: .8rem; }
</style>
<h1>$name</h1>
<p class="soft">job $job, $when: $tasks$where</p>
$notices
$shares$failures$skipped$details</html>
""")
SHARES = Template("""<section><div class="big">$part</div><p>of all slot time was spent on successful ${noun}s.</p>
<div class="bar">$bar</div>$kinds</section>
""")
DETAILS = Template("""<section><h2>What would help most</h2>$advice</section>
<section><h2>Over time</h2>$picture<div class="axis soft"><span>0</span><span>$span</span></div></section>
<section><h2>$title</h2>$stages</section>
<section><h2>Machines</h2>$by_machine</section>
""")


def page(timeline: Timeline) -> str:
    """Return the report as an HTML document."""
    breakdown, noun = breakdown_of(timeline), timeline.noun
    progress = JobProgress.of_job(timeline.status) if "calls" in timeline.status else None
    has_times = any(breakdown.seconds.values())
    slots, machines = counted(breakdown.slots, "slot"), counted(len(breakdown.machines), "machine")
    where = f" in {span(breakdown.span_s)} on {slots} of {machines}"
    return PAGE.substitute(
        name=escape(timeline.name or "job"),
        job=escape(timeline.job),
        when=time.strftime("%Y-%m-%d %H:%M", time.localtime(timeline.span_s[0] or timeline.status.get("began_s", 0))),
        tasks=progress or counted(sum(stage.count for stage in breakdown.stages), noun),
        where=where if has_times else "",
        height=HEIGHT,
        notices="".join(_notices(timeline)),
        shares=_shares(breakdown, noun) if has_times else f"<p>No client has the time of a finished {noun}.</p>",
        failures=_failures(timeline, breakdown),
        skipped=_skipped(timeline),
        details=_details(breakdown, noun) if has_times else "",
    )


def _shares(breakdown: Breakdown, noun: str) -> str:
    kinds = table(["", "share", "slot time"], _kinds(breakdown, noun))
    return SHARES.substitute(
        part=f"{breakdown.part('computing'):.0%}", noun=noun, bar="".join(_bar(breakdown, noun)), kinds=kinds
    )


def _details(breakdown: Breakdown, noun: str) -> str:
    longest = "longest task" if noun == "task" else "number of the longest"
    advice = "".join(f"<li>{escape(sentence)}" for sentence in breakdown.advice)
    return DETAILS.substitute(
        advice=f"<ol>{advice}</ol>" if advice else "<p>Nothing stands out.</p>",
        picture=_picture(breakdown),
        span=span(breakdown.span_s),
        title=f"{noun.capitalize()}s",
        stages=table(["name", f"{noun}s run", "failed", "total", "median", "longest", longest], _stages(breakdown)),
        by_machine=table(["client", "address", "slots", "computing"], _machines(breakdown)),
    )


def span(seconds: float) -> str:
    """Format a duration with a suitable unit."""
    if seconds < 1:
        return f"{seconds * 1_000:.1f} ms"
    if seconds < 120:
        return f"{seconds:.1f} s"
    return f"{seconds / 60:.1f} min" if seconds < 7_200 else f"{seconds / 3_600:.1f} h"


def table(heads: Sequence[str], rows: Iterable[Iterable[str]]) -> str:
    """Return an HTML table. The cells must already be HTML. Columns of numbers and times are right-aligned."""
    lines = [list(row) for row in rows]
    kinds = [' class="number"' if NUMBER.fullmatch(text) else "" for text in (lines[0] if lines else ())]

    def cells(tag: str, row: Iterable[str]) -> str:
        return "<tr>" + "".join(f"<{tag}{kind}>{text}" for kind, text in zip(kinds, row, strict=False))

    def part(some: list[list[str]]) -> str:
        return f"<table>{cells('th', heads)}{''.join(cells('td', line) for line in some)}</table>"

    if len(lines) <= ROWS:
        return part(lines)
    return (
        f"{part(lines[:ROWS])}<details><summary>Show {len(lines) - ROWS:,} more</summary>{part(lines[ROWS:])}</details>"
    )


def _notices(timeline: Timeline) -> Iterator[str]:
    """Yield what the reader must know before any figure: how the job has ended, and what the report lacks."""
    word, reason = outcome_of(timeline.status) if timeline.status else ("done", "")
    if not word:
        yield "<p>The job was still running, so this report covers only what had ended.</p>"
    elif word != "done":
        yield f'<p class="bad">{escape(word.capitalize())}. {escape(reason)}</p>'
    if word and "calls" in timeline.status and (unfinished := JobProgress.of_job(timeline.status).unfinished):
        yield f"<p>{counted(unfinished, 'call')} never ran, or did not finish.</p>"
    if timeline.gaps:
        yield f"<p>This report is incomplete: {escape('; '.join(timeline.gaps))}. The shares are those of the rest.</p>"


def _failures(timeline: Timeline, breakdown: Breakdown) -> str:
    """Return the section about failures, in which calls with the same error share a row."""
    has_counts = "calls" in timeline.status
    count = JobProgress.of_job(timeline.status).failed if has_counts else sum(each.failed for each in breakdown.stages)
    if not count:
        return ""
    groups: dict[tuple[str, str], list[str]] = {}
    for failure in timeline.failures:
        groups.setdefault((failure["name"], failure["error"].partition("\n")[0]), []).append(
            failure.get("item") or failure["call"]
        )
    classes = Counter(error.partition(":")[0] for _, error in groups)
    shown = sorted(groups, key=lambda key: classes[key[1].partition(":")[0]])  # Rare errors come first.
    rows = [[f"{len(groups[key]):,}", escape(groups[key][0]), *map(escape, key)] for key in shown]
    listed = table(["calls", "the first", "name", "error"], rows) if rows else ""
    unlisted = timeline.status.get("calls", {}).get("failures", count) - sum(len(groups[key]) for key in shown)
    rest = f'<p class="soft">{counted(unlisted, "error")} not shown here.</p>' if unlisted > 0 else ""
    title = f"{counted(count, timeline.noun if has_counts else 'attempt')} failed"
    return f'<section id="failures"><h2 class="bad">{title}</h2>{listed}{rest}</section>\n'


def _skipped(timeline: Timeline) -> str:
    """Return the section about the calls whose results have come from the record of `resume=`."""
    calls = timeline.status.get("calls", {})
    if not calls.get("skipped"):
        return ""
    listed = table(["numbers", "name"], ([escape(it["call"]), escape(it["name"])] for it in calls["skipped_calls"]))
    rest = "".join(f'<p class="soft">{gap}</p>' for gap in unlisted_skips(timeline.status))
    title = f"{counted(calls['skipped'], 'call')} skipped by resume="
    return f'<section id="skipped"><h2>{title}</h2>{listed}{rest}</section>\n'


def _bar(breakdown: Breakdown, noun: str) -> Iterator[str]:
    for kind, colour in COLOURS.items():
        part = breakdown.part(kind)
        if part > 0.001:
            title = f"{KINDS[kind].format(noun=noun)}: {part:.1%}"
            yield f'<i style="background:{colour};width:{part:.3%}" title="{title}"></i>'


def _kinds(breakdown: Breakdown, noun: str) -> Iterator[list[str]]:
    for kind, colour in COLOURS.items():
        if breakdown.seconds[kind] > 0:
            dot = f'<span class="dot" style="background:{colour}"></span>'
            yield [dot + KINDS[kind].format(noun=noun), f"{breakdown.part(kind):.1%}", span(breakdown.seconds[kind])]


def _stages(breakdown: Breakdown) -> Iterator[list[str]]:
    for stage in breakdown.stages:
        times = [span(seconds) for seconds in (stage.total_s, stage.median_s, stage.longest_s)]
        yield [escape(stage.name), f"{stage.count:,}", f"{stage.failed:,}", *times, str(stage.longest)]


def _machines(breakdown: Breakdown) -> Iterator[list[str]]:
    for machine, slots, part in sorted(breakdown.machines, key=lambda row: row[2]):
        yield [escape(machine.client), escape(machine.host or machine.address), str(slots), f"{part:.0%}"]


def _picture(breakdown: Breakdown) -> str:
    """Return a stacked SVG chart of slot usage, with one column per time bucket."""
    parts = []
    for place, column in enumerate(breakdown.columns):
        whole, top = sum(column.values()) or 1.0, float(HEIGHT)
        for kind, colour in COLOURS.items():
            high = HEIGHT * column[kind] / whole
            if high > 0.1:
                top -= high
                parts.append(f'<rect x="{place}" y="{top:.1f}" width="1.05" height="{high:.1f}" fill="{colour}"/>')
    return f'<svg viewBox="0 0 {COLUMNS} {HEIGHT}" preserveAspectRatio="none" role="img">{"".join(parts)}</svg>'
