"""The results as Markdown tables, aligned so that they can be read in a terminal."""
import statistics

from loads import LOADS
from peers import WORKS

SIDES = ("oxetcd", "etcd")
LOAD_NAMES = [load.name for loads in LOADS.values() for load in loads]
# What is measured for a load besides its rate.
LOAD_COLUMNS = {"cpu": "CPU, µs", "syscalls": "system calls", "switches": "context switches", "p50": "p50, ms",
                "p99": "p99, ms"}


def format_baseline(results):
    rows = [[f"{work}: {quantity}", median_with_spread(results.ratios(work, quantity, "baseline"))]
            for work, quantities in results.works.items() for quantity, sides in quantities.items()
            if all(sides.get("baseline", [0]))]
    return table(["measurement", "× baseline"], rows)


def format_loads(results):
    rows = []
    for work in filter(results.works.get, LOAD_NAMES):
        sides = [side for side in (*SIDES, "bare server") if results.get(work, "rate", side)]
        rate, *others = [" / ".join(median(results.get(work, quantity, side)) for side in sides)
                         for quantity in ("rate", *LOAD_COLUMNS)]
        rows.append([work, rate, median_with_spread(results.ratios(work, "rate", "etcd")), *others])
    return table(["load", "requests/s", "× etcd", *LOAD_COLUMNS.values()], rows)


def format_cases(results):
    rows = [[f"{work}: {quantity}", *(median_with_spread(results.get(work, quantity, side)) for side in SIDES)]
            for work, quantities in results.works.items() for quantity in quantities
            if quantity not in ("rate", "failed", *LOAD_COLUMNS)]
    return table(["case", *SIDES], rows)


def format_peers(results):
    def cell(work, side):
        return f"{median(results.get(work, 'rate', side))}/s, {median(results.get(work, 'cpu', side))} µs"

    sides = dict.fromkeys(side for work in WORKS if work in results.works for side in results.works[work]["rate"])
    return table(["store", *WORKS], [[side, *(cell(work, side) for work in WORKS)] for side in sides])


def format_results(results, corner):
    """A row for each title of `results`, and a column for each name that has a value."""
    names = list(dict.fromkeys(name for values in results.values() for name in values))
    rows = [[title, *(number(values[name]) if name in values else "–" for name in names)] for title, values in results.items()]
    return table([corner, *names], rows)


def table(head, rows):
    """All columns but the first are aligned to the right. Empty if there are no rows."""
    widths = [max(map(len, column)) for column in zip(head, *rows)]
    rule = ["-" * widths[0]] + [":".rjust(width, "-") for width in widths[1:]]
    lines = [[line[0].ljust(widths[0]), *map(str.rjust, line[1:], widths[1:])] for line in [head, rule, *rows]]
    return "\n".join("| %s |" % " | ".join(line) for line in lines) if rows else ""


def number(value):
    """A number with three digits, or a whole one."""
    return f"{value:,.0f}" if abs(value) >= 100 else f"{value:.3g}"


def median(values):
    return number(statistics.median(values)) if values else "–"


def spread(values):
    return f"{number(min(values))} to {number(max(values))}" if len(values) > 1 else "–"


def median_with_spread(values):
    return f"{median(values)} ({spread(values)})" if len(values) > 1 else median(values)
