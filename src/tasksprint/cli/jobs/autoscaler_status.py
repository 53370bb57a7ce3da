"""The part of `tasksprint status` that shows the autoscaler's allocations."""

from __future__ import annotations

from typing import Any

import click

from tasksprint.basics.units import duration
from tasksprint.cli.jobs.tables import show_rows

ROWS_SHOWN = 20
COLUMNS = ("allocation", "kind", "state", "clients", "left", "reason")


def show_autoscaler(status: dict[str, Any]) -> None:
    counts = [f"{count} {group.replace('_', ' a ')}" for group, count in status["counts"].items() if count]
    click.echo(f"\nautoscaler: {', '.join(counts) or 'none'} of at most {status['maximum']} allocations")
    rows = [
        {**row, "allocation": row["id"], "left": "" if row["left_s"] is None else duration(row["left_s"])}
        for row in status["allocations"]
    ]
    show_rows(rows[:ROWS_SHOWN], COLUMNS)
    if len(rows) > ROWS_SHOWN:
        click.echo("`tasksprint status --json` lists more")
    if status["why"]:
        click.echo(status["why"])
