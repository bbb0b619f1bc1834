"""Prints results in Markdown: a table for each metric, with a row for each workload and a column for each system."""

from statistics import median

from generators import Metric, Sample
from runner import Comparison, Results


def print_report(comparison: Comparison, results: Results) -> None:
    print(f"\nRounds: {comparison.rounds}. Cells are medians, and ratios are those of the medians.")
    for metric in Metric:
        # The size of a run only serves to compute other metrics.
        if metric is not Metric.REQUESTS:
            print_metric(metric, comparison, results)
    print_spreads(comparison, results)
    print_workload_ratios(comparison, results)


def print_metric(metric: Metric, comparison: Comparison, results: Results) -> None:
    ratios = comparison.ratios if metric is Metric.RATE else []
    heading = [metric.value, *(system.name for system in comparison.systems)]
    heading += [f"{numerator.name} / {denominator.name}" for numerator, denominator in ratios]

    rows = []
    for name, samples in results.items():
        # Generators differ in what they measure.
        if any(samples.values()) and all(metric in rounds[0] for rounds in samples.values() if rounds):
            cells = [summary(metric, samples[system]) for system in comparison.systems]
            cells += [ratio(samples[numerator], samples[denominator]) for numerator, denominator in ratios]
            rows.append([name, *cells])
    print_table(heading, rows)


def print_spreads(comparison: Comparison, results: Results) -> None:
    if not comparison.ratios or comparison.rounds == 1:
        return

    rows = []
    for name, samples in results.items():
        rows.append([name, *(spread(samples[numerator], samples[denominator]) for numerator, denominator in comparison.ratios)])
    print_table(["range over the rounds", *(f"{ours.name} / {theirs.name}" for ours, theirs in comparison.ratios)], rows)


def print_workload_ratios(comparison: Comparison, results: Results) -> None:
    rows = []
    for workload in comparison.workloads:
        if workload.relative_to and workload.relative_to in results:
            numerator = results[workload.name]
            denominator = results[workload.relative_to]
            pairs = [(numerator[system], denominator[system]) for system in comparison.systems]
            cells = [f"{ratio(*pair)} ({spread(*pair)})" for pair in pairs]
            rows.append([f"{workload.name} / {workload.relative_to}", *cells])
    print_table(["ratio of rates", *(system.name for system in comparison.systems)], rows)


def summary(metric: Metric, samples: list[Sample]) -> str:
    if not samples:
        return "-"

    values = [sample[metric] for sample in samples]
    if metric is Metric.ERRORS:
        return f"{sum(values):,.0f}"

    # Further digits would be noise.
    rounded = float(f"{median(values):.3g}")
    return f"{rounded:,.12g}"


def rates(samples: list[Sample]) -> list[float]:
    return [sample[Metric.RATE] for sample in samples]


def ratio(numerator: list[Sample], denominator: list[Sample]) -> str:
    if not numerator or not denominator or 0 in rates(denominator):
        return "-"
    return f"{median(rates(numerator)) / median(rates(denominator)):.2f}"


def spread(numerator: list[Sample], denominator: list[Sample]) -> str:
    if not numerator or not denominator or 0 in rates(denominator):
        return "-"

    by_round = [ours / theirs for ours, theirs in zip(rates(numerator), rates(denominator), strict=True)]
    return f"{min(by_round):.2f} to {max(by_round):.2f}"


def print_table(heading: list[str], rows: list[list[str]]) -> None:
    if not rows:
        return

    name_width, *widths = (max(map(len, column)) for column in zip(heading, *rows, strict=True))
    rule = ["-" * name_width, *(":".rjust(width, "-") for width in widths)]

    print()
    for name, *cells in [heading, rule, *rows]:
        print("|", " | ".join([name.ljust(name_width), *map(str.rjust, cells, widths)]), "|")
