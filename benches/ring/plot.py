"""Plots throughput and p99 latency over time."""

from pathlib import Path

# Installed by resize.sh, not for the linters.
from matplotlib.figure import Figure  # type: ignore[import-not-found, unused-ignore]
from traffic import Traffic, p99_ms, throughput


def plot(traffic: Traffic, changes: list[str], title: str, output: Path) -> None:
    # The last window holds only the requests that were in flight when the load stopped.
    windows = traffic.windows[:-1]
    times = [(window.start + window.end) / 2 for window in windows]
    rates = [throughput([window]) for window in windows]
    figure = Figure(figsize=(9, 5), layout="constrained")
    figure.suptitle(title)
    upper, lower = figure.subplots(2, sharex=True)
    upper.plot(times, rates, label="successful")
    upper.plot(times, [window.failed / (window.end - window.start) for window in windows], color="tab:red", label="failed")
    upper.set(ylabel="requests/s", ylim=(-0.05 * max(rates), 1.25 * max(rates)))
    upper.legend(loc=(0.01, 0.1), ncols=2)
    lower.plot(times, [p99_ms([window]) or float("nan") for window in windows])
    lower.set(xlabel="seconds", ylabel="p99 latency (ms)", ylim=(0, None), xlim=(0, windows[-1].end))
    for name in changes:
        upper.text(sum(traffic.stages[name]) / 2, 0.9, f"{name} peers", ha="center", transform=upper.get_xaxis_transform())
    for axes in (upper, lower):
        axes.grid(axis="y", alpha=0.3)
        for name in changes:
            axes.axvspan(*traffic.stages[name], color="tab:orange", alpha=0.2, linewidth=0)
    figure.savefig(output)
