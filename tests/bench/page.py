"""The report of a run, which is also the measured part of docs/performance.md."""
import os

import plots
import tables

BEGIN, END = "<!-- written by tests/bench/compare --write -->\n", "<!-- end -->\n"
RUN = "On {date}, at commit `{commit}`: {host}. Rounds completed: {rounds}, with turns of {duration:g} s."
TARGETS = ("Values are medians, unless a line says worst. The spread is from the lowest to the highest sample. A ratio "
           "compares neighbouring measurements. Growth is compared with a new cluster: 100 % means no change.")
LOADS = ("Each cell has oxetcd / etcd, and for GET also the bare server. CPU, system calls and context switches are "
         "those of all members, for a request; the cost of writing and deleting the keys for reads is subtracted. A "
         "single client connects to the leader. Turns with 1,000 clients take three times as long. "
         "Loads without a target are measured in the first round only. ")
SYSCALLS = {
    "perf": "System calls are counted once, with perf, in a turn that is not timed.",
    "strace": "System calls are counted once, with strace, in a turn that is not timed. strace slows the members, "
              "which changes how they batch requests.",
    None: "System calls were not counted: that needs linux-perf or strace.",
}
CASES = ("etcd runs the case with 10,000 watchers in each round and the others once, with 5 kills and at most 100,000 "
         "keys. The slowest request is that of a separate client, while 128 connections write the second half of the "
         "million keys and the member takes at least one snapshot.")
PEERS = ("The rate, and the CPU of all servers for a request; measured once. Values have 256 bytes, writes are synced "
         "(Redis: `appendfsync always`), and reads need no quorum. The clients differ and share the host, so CPU "
         "compares better than rates: etcd's `benchmark` (which reads a single key), `redis-benchmark`, and for "
         "ZooKeeper a client in Python.")
PLOTS = "The axes are logarithmic. Points for 8 and 1,000 connections, 5 members and few watchers are from one round."


def format_report(results):
    parts = [RUN.format(**results.about)]
    for title, text, table in (("Targets", TARGETS, tables.format_targets(results)),
                               ("Loads", LOADS + SYSCALLS[results.about["syscalls"]], tables.format_loads(results)),
                               ("Cases", CASES, tables.format_cases(results)),
                               ("Other stores", PEERS, tables.format_peers(results))):
        if table:
            parts += ["### " + title, text, table]
    notes = results.notes + [f"{work}, {side}: {sum(counts)} requests failed" for work, values in results.works.items()
                             for side, counts in values.get("failed", {}).items() if any(counts)]
    if notes:
        parts += ["### Skipped or failed", "\n".join("- " + note for note in notes)]
    return "\n\n".join(parts)


def write(docs, results):
    """Replace the measured part of the page, and its plots."""
    path = os.path.join(docs, "performance.md")
    with open(path, encoding="utf-8") as file:
        before, rest = file.read().split(BEGIN)
    measured = "\n\n".join([format_report(results), "### Plots", PLOTS, plots.write(docs, results)])
    text = f"{before}{BEGIN}\n{measured}\n\n{END}{rest.split(END)[1]}"
    with open(path, "w", encoding="utf-8") as file:
        file.write(text)
