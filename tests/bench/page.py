"""The report of a run of tests/bench/compare."""
import tables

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
