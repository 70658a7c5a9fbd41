"""The tables of the results, with the requirement of each row."""

from dataclasses import dataclass
from typing import Any

from tables import number, table


@dataclass(frozen=True)
class Row:
    part: str
    quantity: str
    # It can name the options of the run.
    title: str
    value_max: float | None = None
    # The limit for the ratio to the reference side of the table.
    ratio_max: float | None = None


@dataclass(frozen=True)
class Table:
    # The heading of each side.
    sides: dict[str, str]
    reference: str | None
    rows: list[Row]


COMPARISON = Table(
    sides={"v2": "v2 keys", "v3": "v3 keys", "consul": "Consul"},
    reference="consul",
    rows=[
        Row("host", "traffic", "idle host: traffic, kB/min", ratio_max=1),
        Row("host", "connections", "idle host: connections", value_max=4),
        Row("host", "growth", "idle host: traffic with 20 hooks ÷ with 2", value_max=1.5),
        Row("host", "cpu", "idle host: CPU, s/min", ratio_max=1),
        Row("host", "memory", "idle host: memory, MB", ratio_max=0.6),
        Row("members", "cpu", "{hosts} idle hosts: CPU of the members, s/min", ratio_max=1),
        Row("members", "traffic", "{hosts} idle hosts: their traffic, kB/min"),
        Row("members", "entries", "{hosts} idle hosts: log entries/min"),
        Row("stall", "attempts", "stall of 10 s: new connections of a host", value_max=15),
        Row("change", "traffic", "one change among {keys:,} keys: traffic, kB", value_max=20),
        Row("change", "cpu", "one change among {keys:,} keys: CPU of the host, ms"),
        Row("latency", "template", "write to command, with a file, ms", ratio_max=0.9),
        Row("latency", "event", "write to command, without a file, ms", ratio_max=0.9),
    ],
)

SURVIVAL = Table(
    sides={"large": "the fleet", "small": "a tenth of it"},
    reference="small",
    rows=[
        Row("survival", "cpu", "{real_hosts} real hosts: CPU of the members, s/min", ratio_max=11),
        Row("survival", "total_cpu", "CPU of members and hosts, s/min", ratio_max=11),
        Row("survival", "traffic", "traffic of the hosts, kB/min", ratio_max=11),
        Row("survival", "entries", "log entries/min", ratio_max=11),
        Row("survival", "lost", "announcements lost in a leader kill and a rolling restart", value_max=0),
    ],
)

SIMULATION = Table(
    sides={"simulated": "the fleet"},
    reference=None,
    rows=[
        Row("simulated", "cpu", "{simulated_hosts:,} simulated hosts: CPU of the members, s/min"),
        Row("simulated", "memory", "memory of the largest member, MB"),
        Row("simulated", "entries", "log entries/min"),
        Row("simulated", "change", "write until every host has the event, ms"),
        Row("simulated", "elections", "elections", value_max=0),
        Row("simulated", "lost", "announcements lost", value_max=0),
        Row("simulated", "mismatches", "kinds of request that differ from a real host's", value_max=0),
    ],
)


def format_row(layout: Table, row: Row, result: dict[str, Any]) -> tuple[list[str], bool]:
    """Return the cells of a row, and whether it misses its requirement."""
    values = {side: figures[row.quantity] for side, figures in result["figures"].items() if row.quantity in figures}
    cells = [row.title.format(**result["options"])]
    cells += [number(values[side]) if side in values else "" for side in layout.sides]

    reference = values.pop(layout.reference, None)
    worst = max(values.values())
    if layout.reference:
        cells.append(number(worst / reference) if reference else "")

    if row.value_max is not None:
        requirement = f"at most {row.value_max:g}"
        is_missed = worst > row.value_max
    elif row.ratio_max is not None:
        requirement = f"ratio at most {row.ratio_max:g}"
        is_missed = worst > row.ratio_max * reference
    else:
        return [*cells, ""], False

    return [*cells, f"**missed:** {requirement}" if is_missed else requirement], is_missed


def format_report(results: dict[str, Any]) -> tuple[str, bool]:
    """Return the tables of the parts that have a result, and whether any row misses its requirement."""
    paragraphs = []
    has_miss = False
    for layout in (COMPARISON, SURVIVAL, SIMULATION):
        rows = [format_row(layout, row, results[row.part]) for row in layout.rows if row.part in results]
        has_miss |= any(is_missed for _, is_missed in rows)

        ratio = ["ratio"] if layout.reference else []
        headings = ["measurement", *layout.sides.values(), *ratio, "target"]
        paragraphs.append(table(headings, [cells for cells, _ in rows]))

    return "\n\n".join(filter(None, paragraphs)), has_miss
