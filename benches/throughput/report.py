"""Prints the results of a comparison: a table for each metric, with a row for each workload and a column for each system."""

from statistics import median

from generators import Metric, Sample
from runner import Comparison, Results


def print_report(comparison: Comparison, results: Results) -> None:
    print(f"Rounds: {comparison.rounds}. Cells are medians; a ratio of medians is followed by its range over the rounds.")
    for metric in Metric:
        print_metric(metric, comparison, results)
    print_workload_ratios(comparison, results)


def print_metric(metric: Metric, comparison: Comparison, results: Results) -> None:
    ratios = comparison.ratios if metric is Metric.RATE else []
    heading = [metric.value, *(system.name for system in comparison.systems)]
    heading += [f"{numerator.name} / {denominator.name}" for numerator, denominator in ratios]

    rows = []
    for name, samples in results.items():
        # Generators differ in what they measure.
        if all(metric in rounds[0] for rounds in samples.values()):
            cells = [summary(metric, samples[system]) for system in comparison.systems]
            cells += [ratio(samples[numerator], samples[denominator]) for numerator, denominator in ratios]
            rows.append([name, *cells])
    print_table(heading, rows)


def print_workload_ratios(comparison: Comparison, results: Results) -> None:
    rows = []
    for workload in comparison.workloads:
        if workload.relative_to and workload.relative_to in results:
            numerator = results[workload.name]
            denominator = results[workload.relative_to]
            cells = [ratio(numerator[system], denominator[system]) for system in comparison.systems]
            rows.append([f"{workload.name} / {workload.relative_to}", *cells])
    print_table(["ratio of rates", *(system.name for system in comparison.systems)], rows)


def summary(metric: Metric, samples: list[Sample]) -> str:
    values = [sample[metric] for sample in samples]
    match metric:
        case Metric.ERRORS:
            return f"{sum(values):,.0f}"
        case Metric.RATE:
            return f"{median(values):,.0f}"
        case _:
            return f"{median(values):.3f}"


def ratio(numerator: list[Sample], denominator: list[Sample]) -> str:
    ours = [sample[Metric.RATE] for sample in numerator]
    theirs = [sample[Metric.RATE] for sample in denominator]
    if 0 in theirs:
        return "-"

    by_round = [our / their for our, their in zip(ours, theirs, strict=True)]
    return f"{median(ours) / median(theirs):.2f} ({min(by_round):.2f}-{max(by_round):.2f})"


def print_table(heading: list[str], rows: list[list[str]]) -> None:
    if not rows:
        return

    name_width, *widths = (max(map(len, column)) for column in zip(heading, *rows, strict=True))
    print()
    for name, *cells in [heading, *rows]:
        print(name.ljust(name_width), *map(str.rjust, cells, widths), sep="   ")
