"""The report of a run, and the measured parts of docs/reference/performance.md."""
import os

import plots
import tables

BEGIN, END = "<!-- written by tests/bench/{} --write -->\n", "<!-- end -->\n"
RUN = "On {date}, at commit `{commit}`: {host}. Rounds completed: {rounds}, with turns of {duration:g} s."
LOADS = ("Each cell has oxetcd / etcd, and for GET also the bare server. CPU, system calls and context switches are "
         "those of all members, for a request; the cost of writing and deleting the keys for reads is subtracted. A "
         "single client connects to the leader. Turns with 1,000 clients take three times as long. "
         "Some loads are measured in the first round only. ")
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
# The cases that the page shows.
CAPACITY = ("10,000 watchers: the next PUT, ms", "10,000 watchers: until all are notified, ms",
            "memory: idle connection, kB", "memory: waiting watcher, kB", "memory: key besides its 192 bytes, B",
            "1,000,000 keys: slowest request under write load, ms", "1,000,000 keys: resident memory, MB",
            "1,000,000 keys: PUT rate, % of an empty store's", "failover: until a write succeeds, s",
            "3 idle members: CPU, % of a core")


def format_report(results):
    parts = [RUN.format(**results.about)]
    for title, text, table in (("Baseline", "Ratios of neighbouring turns.", tables.format_baseline(results)),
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
    parts = [tables.format_cases(results, CAPACITY), tables.format_peers(results),
             "Host: {host}. Rounds: {rounds}.".format(**results.about), *results.notes, plots.write(docs, results)]
    replace(docs, "compare", "\n\n".join(filter(None, parts)))


def replace(docs, script, measured):
    """Replace the part of the page that this script writes."""
    begin = BEGIN.format(script)
    path = os.path.join(docs, "performance.md")
    with open(path, encoding="utf-8") as file:
        before, rest = file.read().split(begin)
    text = f"{before}{begin}\n{measured}\n\n{END}{rest.split(END, 1)[1]}"
    with open(path, "w", encoding="utf-8") as file:
        file.write(text)
