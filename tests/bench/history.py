#!/usr/bin/env -S python3 -B
"""Measures the history: writes beside the previous release, its bounds under many tracked writes, and large applies.

It fails if a target is missed. Takes about four minutes, and needs a host that is otherwise idle.
"""

import contextlib
import itertools
import json
import statistics
import sys
import tempfile
import time
import traceback
from pathlib import Path
from subprocess import TimeoutExpired

from options import ROOT, describe_run, parse, prepare_parser
from tables import median_with_spread, number, table

sys.path.insert(0, str(ROOT / "tests"))
from fixture.gateway import NoAnswer, Refused, encode
from fixture.keys_file import Checkout
from fixture.members import Cluster
from fixture.memory import read_peak
from fixture.processes import Processes, run

# The tracked prefix of each side, and the least share of the baseline's rate. The loads write below /bench.
SIDES = {"untracked": ("/config", 0.97), "tracked": ("/bench", 0.7)}
GROWTH_MAX, APPLY_RATIO_MAX = 1.25, 12
# The applies of each size, and the parts of the writes for the bounds.
APPLIES, PARTS = 5, 20


def parse_arguments():
    parser = prepare_parser(__doc__)
    add = parser.add_argument
    add("--baseline", type=Path, required=True, help="folder with the etcd of the previous release")
    add("--apis", nargs="+", default=["v2", "v3"], help="keyspaces; v3 needs examples/grpc-load")
    add("--rounds", type=int, default=30, help="turns of each side")
    add("--duration", type=float, default=0.5, help="seconds of a turn")
    add("--writes", type=int, default=1_000_000, help="tracked writes for the bounds")
    add("--keys", type=int, default=10_000, help="keys of the large apply")
    add("--only", nargs="+", choices=MEASUREMENTS, default=list(MEASUREMENTS), help="measurements")
    args = parse(parser)
    names = ["etcd", "etcdctl", *(["examples/grpc-load"] if "v3" in args.apis else [])]
    for program in (args.baseline / "etcd", *(args.programs / name for name in names)):
        if not program.exists():
            parser.error(f"{program} is missing")
    args.dir.mkdir(exist_ok=True)
    return args


@contextlib.contextmanager
def start(args, programs, **options):
    with (
        tempfile.TemporaryDirectory(dir=args.dir) as folder,
        Processes(Path(folder).absolute()) as processes,
        Cluster(programs / "etcd", processes, **options) as cluster,
    ):
        yield cluster


def ctl(args, cluster, *arguments):
    return run(args.programs / "etcdctl", "-C", ",".join(one.client_url for one in cluster.members), *arguments)


def write_v2(args, cluster, *options):
    report = json.loads(ctl(args, cluster, "-o", "json", "bench", "--clients", "64", "--below", "/bench", *options))
    assert not report["failed"], report
    return report["per_second"]


def write_v3(args, cluster, *load):
    addresses = [f"127.0.0.1:{member.v3_port}" for member in cluster.members]
    report = json.loads(run(args.programs / "examples/grpc-load", *load, *addresses))
    return report["requests"] / report["seconds"]


def measure_rate(args, cluster, api):
    if api == "v2":
        return write_v2(args, cluster, "--duration", str(args.duration))
    return write_v3(args, cluster, "put", "1000", str(args.duration))


def write_and_remove(args, cluster, api, count):
    """Leave nothing of these writes in the keyspace."""
    if api == "v2":
        write_v2(args, cluster, "--total", str(count))
        return
    write_v3(args, cluster, "fill", str(count))
    gateway = cluster.members[0].gateway
    removed = gateway.call("kv/deleterange", {"key": encode("/bench/"), "range_end": encode("/bench0")})
    gateway.call("kv/compaction", {"revision": removed["header"]["revision"], "physical": True})


def read_last_id(args, cluster):
    return json.loads(ctl(args, cluster, "-o", "json", "history", "--limit", "1"))["changes"][0]["id"]


def compare_rates(args, api):
    """Yield rows, each with whether it meets its target, as the other measurements do."""
    with contextlib.ExitStack() as stack:
        clusters = {"previous": stack.enter_context(start(args, args.baseline))}
        for side, (prefix, _) in SIDES.items():
            clusters[side] = stack.enter_context(start(args, args.programs))
            ctl(args, clusters[side], "history", "--track", prefix, "--api", api)
        rates = {side: [] for side in clusters}
        # In every order, because the speed of a host varies, and a side may still write a snapshot after its turn.
        for order in itertools.islice(itertools.cycle(itertools.permutations(clusters)), args.rounds):
            for side in order:
                rates[side].append(measure_rate(args, clusters[side], api))
        written = sum(rates["tracked"]) * args.duration
        assert read_last_id(args, clusters["tracked"]) > written * 0.9, "the load does not change its values"
    for side, (_, least) in SIDES.items():
        ratios = [ours / theirs for ours, theirs in zip(rates[side], rates["previous"], strict=True)]
        cells = map(median_with_spread, [rates["previous"], rates[side], ratios])
        yield [f"{api} puts/s: previous, {side}", *cells], statistics.median(ratios) >= least


def measure_bounds(args, api):
    """Compare the sizes after half of the writes and after all."""
    sizes = {"peak memory": [], "snapshot": []}
    with start(args, args.programs, size=1) as cluster:
        ctl(args, cluster, "history", "--track", "/bench", "--api", api)
        for half in range(2):
            for _ in range(PARTS // 2):
                write_and_remove(args, cluster, api, args.writes // PARTS)
            sizes["peak memory"].append(read_peak(cluster.members[0]))
            ctl(args, cluster, "snapshot", "save", backup := cluster.folder / f"{half}.snap")
            sizes["snapshot"].append(backup.stat().st_size)
        assert read_last_id(args, cluster) >= args.writes * 0.9, "the load does not change its values"
    for name, found in sizes.items():
        half, whole = (size / 1e6 for size in found)
        label = f"{api} {name}, MB: {args.writes // 2:,} and {args.writes:,} tracked writes"
        yield [label, *map(number, [half, whole, whole / half])], whole / half <= GROWTH_MAX


def measure_applies(args, api):
    """Time `etcdctl apply` of new values for all keys, at the default election timeout."""
    times = {args.keys // 10: [], args.keys: []}
    with start(args, args.programs, election_ms=None) as cluster:
        site = Checkout(args.programs, cluster.folder, api, cluster.members)
        terms = [int(cluster.leader().gateway.call("maintenance/status")["raftTerm"])]
        for count, found in times.items():
            for turn in range(APPLIES):
                file = site.write({f"d{key % 100}/k{key}": f"{count} {turn}".ljust(100, "v") for key in range(count)})
                began = time.monotonic()
                site.ctl("apply", file)
                found.append((time.monotonic() - began) * 1000)
        terms.append(int(cluster.leader().gateway.call("maintenance/status")["raftTerm"]))
    small, large = map(statistics.median, times.values())
    label = f"{api} apply, ms: {args.keys // 10:,} and {args.keys:,} keys"
    yield [label, *map(median_with_spread, times.values()), number(large / small)], large / small <= APPLY_RATIO_MAX
    yield [f"{api} apply, Raft term: before and after", *map(str, terms), ""], terms[0] == terms[1]


MEASUREMENTS = {"applies": measure_applies, "rates": compare_rates, "bounds": measure_bounds}


def main():
    args = parse_arguments()
    results = []
    for name, api in itertools.product(args.only, args.apis):
        try:
            for row, is_met in MEASUREMENTS[name](args, api):
                print(*row, sep=" | ", file=sys.stderr)
                results.append((row, is_met))
        except (AssertionError, NoAnswer, Refused, TimeoutExpired):
            traceback.print_exc()
            results.append(([f"{api} {name}: failed", "", "", ""], False))
    report = table(["measurement", "first", "second", "ratio"], [row for row, _ in results])
    report += f"\n\n{describe_run(args)} Three members (one for the bounds), 64 clients, {args.rounds} turns of {args.duration:g} s."
    print(report)
    if missed := [row[0] for row, is_met in results if not is_met]:
        sys.exit(f"targets missed: {'; '.join(missed)}")


if __name__ == "__main__":
    main()
