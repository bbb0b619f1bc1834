"""Compares the throughput of systems that take turns on this machine.

HENGE names the build to measure (default: target/dist/henge), BASELINE another build, SERVER the Valkey or Redis server and KVROCKS
the Kvrocks server (default: from PATH). Cargo builds the load generator, unless RESP_LOAD names it. Needs pgrep, and for most
comparisons redis-cli or redis-benchmark. Everything listens on loopback. Data goes under TMPDIR, which should be a disk.
"""

import argparse
import inspect
import math
import re
import signal
import sys
from pathlib import Path
from typing import Any

from chart import draw_chart
from comparisons import COMPARISONS
from peers import require
from programs import output_of
from report import print_report
from runner import run

OPTION_HELP = {
    "backlog": "jobs that wait in the queue during the last rows",
    "messages": "published in each run",
    "subscribers": "connections that receive each message",
    "rounds": "runs of each workload at each system",
    "requests": "size of a run of redis-benchmark",
    "seconds": "length of a timed run",
    "keys": "number of distinct keys",
    "sync": "when the peers sync their logs",
    "threads": "frontend threads of the cluster that has them",
    "connections": "connections of the load",
    "least": "the smallest share, in percent, for which a function is listed",
    "pipeline": "requests in flight per connection; 1 for no pipelines",
    "pipelines": "requests in flight per connection",
}


def count(text: str) -> int:
    if int(text) <= 0:
        raise argparse.ArgumentTypeError("must be positive")
    return int(text)


def positive_number(text: str) -> float:
    if not 0 < float(text) < math.inf:
        raise argparse.ArgumentTypeError("must be positive and finite")
    return float(text)


def pattern(text: str) -> re.Pattern[str]:
    try:
        return re.compile(text)
    except re.error as error:
        raise argparse.ArgumentTypeError(error) from error


# How an option is parsed, by the annotation of its parameter.
OPTION_TYPES: dict[object, dict[str, Any]] = {
    int: {"type": count},
    float: {"type": positive_number},
    str: {"type": str},
    tuple[int, ...]: {"type": count, "nargs": "+"},
}


def parse_options() -> dict[str, Any]:
    parser = argparse.ArgumentParser(prog="benches/throughput.sh", description=__doc__)
    commands = parser.add_subparsers(metavar="COMPARISON", required=True)

    for declare in COMPARISONS:
        command = commands.add_parser(declare.__name__, help=declare.__doc__, description=declare.__doc__)
        command.formatter_class = argparse.ArgumentDefaultsHelpFormatter
        command.set_defaults(declare=declare)

        for name, parameter in inspect.signature(declare).parameters.items():
            parsing = OPTION_TYPES[parameter.annotation]
            command.add_argument(f"--{name}", default=parameter.default, help=OPTION_HELP[name], **parsing)

        command.add_argument("--only", type=pattern, default=".", help="regular expression for the workloads")
        command.add_argument("--without", type=pattern, help="regular expression for systems to leave out")
        command.add_argument("--chart", type=Path, help="draw the first table in this SVG file")
        command.add_argument("--base-port", type=count, default=7700, help="the systems listen within 400 ports above it")
    return vars(parser.parse_args())


def main() -> None:
    options = parse_options()
    declare = options.pop("declare")
    only = options.pop("only")
    base_port = options.pop("base_port")
    without = options.pop("without")
    chart = options.pop("chart")
    require(not chart or (chart.parent.is_dir() and not chart.is_dir()), f"--chart {chart} must be a file in an existing directory")

    comparison = declare(**options)
    names = [workload.name for workload in comparison.workloads]
    comparison.workloads = [workload for workload in comparison.workloads if only.search(workload.name)]
    require(comparison.workloads, f"--only {only.pattern} matches none of {names}")

    if without:
        comparison.systems = [system for system in comparison.systems if not without.search(system.name)]
        comparison.ratios = [pair for pair in comparison.ratios if set(pair) <= set(comparison.systems)]
        require(comparison.systems, f"--without {without.pattern} leaves no system")

    for system in comparison.systems:
        print(f"{system.name}: {output_of(system.program.find(), '--version')}", flush=True)

    # Exiting through an exception stops the servers and deletes their data.
    for stop_signal in (signal.SIGHUP, signal.SIGINT, signal.SIGTERM):
        signal.signal(stop_signal, lambda number, _: sys.exit(128 + number))

    results = run(comparison, base_port)
    print_report(comparison, results)
    if chart:
        chart.write_text(draw_chart(comparison.systems, results), encoding="utf-8")


if __name__ == "__main__":
    main()
