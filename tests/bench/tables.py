"""The results as Markdown tables, aligned so that they can be read in a terminal."""
import statistics

from loads import LOADS
from peers import WORKS
from targets import BASELINE_COMMIT, LINES

SIDES = ("oxetcd", "etcd")
LOAD_NAMES = [load.name for loads in LOADS.values() for load in loads]
# What is measured for a load besides its rate.
LOAD_COLUMNS = {"cpu": "CPU, µs", "syscalls": "system calls", "switches": "context switches", "p50": "p50, ms",
                "p99": "p99, ms"}


def format_targets(results):
    rows, lines = [], {}
    for line, targets in enumerate(LINES, 1):
        verdicts = []
        for target in targets:
            values = target.select(results)
            verdicts.append(target.judge(values))
            value = number(target.summary(values)) if values else "–"
            if values or not results.about["only"]:
                rows.append([f"{line}. {target.work}: {target.label or target.quantity}",
                             f"{target.sign} {target.limit}", value, spread(values), str(len(values)), verdicts[-1]])
        verdict = "missed" if "missed" in verdicts else "met" if set(verdicts) == {"met"} else "not fully measured"
        lines.setdefault(verdict, []).append(str(line))
    summary = " ".join(f"Lines {verdict}: {', '.join(numbers)}." for verdict, numbers in sorted(lines.items()))
    head = ["line", "target", "measured", "spread", "samples", "result"]
    return table(head, rows) + "\n\n" + summary + format_baseline(results) if rows else ""


def format_baseline(results):
    """The targets for absolute processor times as ratios, if a baseline was measured."""
    rows = [[f"{line}. {target.work}", number(target.baseline), number(target.limit / target.baseline),
             median(results.get(target.work, target.quantity, "baseline")), median_with_spread(ratios)]
            for line, targets in enumerate(LINES, 1) for target in targets
            if target.baseline and (ratios := results.ratios(target.work, target.quantity, "baseline"))]
    text = (f"The targets for CPU were set on another host, against commit `{BASELINE_COMMIT}`. Below they are ratios "
            "to the baseline of this run, which does not count for the results above.")
    head = ["CPU, in the units above", "baseline there", "target, × baseline", "baseline here", "measured, × baseline"]
    return f"\n\n{text}\n\n{table(head, rows)}" if rows else ""


def format_loads(results):
    rows = []
    for work in filter(results.works.get, LOAD_NAMES):
        sides = [side for side in (*SIDES, "bare server") if results.get(work, "rate", side)]
        rate, *others = [" / ".join(median(results.get(work, quantity, side)) for side in sides)
                         for quantity in ("rate", *LOAD_COLUMNS)]
        rows.append([work, rate, median_with_spread(results.ratios(work, "rate", "etcd")), *others])
    return table(["load", "requests/s", "× etcd", *LOAD_COLUMNS.values()], rows)


def format_cases(results):
    """The cases, without what only the plots show."""
    works = dict.fromkeys([target.work for targets in LINES for target in targets] + ["100,000 keys"])
    rows = [[f"{work}: {quantity}", *(median_with_spread(results.get(work, quantity, side)) for side in SIDES)]
            for work in works for quantity in results.works.get(work, ())
            if quantity not in ("rate", "failed", *LOAD_COLUMNS)]
    return table(["case", *SIDES], rows)


def format_peers(results):
    def cell(work, side):
        return f"{median(results.get(work, 'rate', side))}/s, {median(results.get(work, 'cpu', side))} µs"

    sides = dict.fromkeys(side for work in WORKS if work in results.works for side in results.works[work]["rate"])
    return table(["store", *WORKS], [[side, *(cell(work, side) for work in WORKS)] for side in sides])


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
