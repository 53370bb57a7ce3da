"""The Prometheus metrics of a cluster's autoscaler."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from prometheus_client.core import GaugeMetricFamily, Metric


def scaling_metrics(autoscaler: dict[str, Any]) -> Iterator[Metric]:
    """Yield the metrics for the autoscaler's status, which is empty if there is none. They are all 0 then."""
    for group, meaning in (
        ("live", "Allocations that have a live client"),
        ("pending", "Allocations that wait in the batch system's queue"),
        ("without_client", "Allocations that have started, but have no live client"),
    ):
        count = autoscaler.get("counts", {}).get(group, 0)
        yield GaugeMetricFamily(f"tasksprint_allocations_{group}", meaning, value=count)
    for name, field, meaning in (
        ("shortage", "why", "1 while the autoscaler has a reason for providing no more machines"),
        ("error", "error", "1 while the autoscaler's latest error is unresolved"),
    ):
        metric = GaugeMetricFamily(f"tasksprint_autoscaler_{name}", meaning, labels=[field])
        metric.add_metric([autoscaler.get(field, "")], bool(autoscaler.get(field)))
        yield metric
