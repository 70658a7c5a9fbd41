"""What is measured besides the loads. Each case gets a new cluster, and yields works with their measurements."""
import contextlib
import signal
import socket
import statistics
import time

from cluster import Cluster, fetch
from crowd import Crowd, fill, get, put
from loads import bench
from probe import Probe
from usage import cpu_time, disk_writes, memory

WATCHERS, FEW_WATCHERS, KEYS, MANY_KEYS = 10_000, (100, 1_000), 100_000, 1_000_000
STREAMS, STREAM_WRITES = 1_000, 20_000
# The numbers of keys below a million that are measured. etcd stops at the last.
CHECKPOINTS = (1_000, 10_000, KEYS)
VALUE = b"v" * 128
# The kills in a round, and how often a cluster that has grown is compared with a new one, by how many writes.
KILLS, TURNS, WRITES = {"oxetcd": 17, "etcd": 5}, {"oxetcd": 5, "etcd": 2}, 4_000
# oxetcd returns memory that it no longer needs every 10 s.
RELEASE_SECONDS, IDLE_SECONDS = 11, 10
SNAPSHOT_SECONDS_MAX = 120
# A stopped process keeps its connections open and is silent, like a host that has lost its power or its network.
FAILOVERS = {signal.SIGKILL: "failover", signal.SIGSTOP: "failover of a silent leader"}
# Members back off from a peer whose last connection was shorter than a second.
REJOIN_SECONDS = 1


@contextlib.contextmanager
def start_early(args):
    """Members of oxetcd for the cases that use `settled_memory`, so that they settle while the loads run."""
    with contextlib.ExitStack() as stack:
        yield {(case, "oxetcd"): stack.enter_context(Cluster("oxetcd", args.ours, 1, args.dir))
               for case in (watchers, few_watchers, growth, many_keys, streams)
               if args.only in "cases: " + case.__name__}


def measure(args, results, case, count, side, path, early):
    with contextlib.ExitStack() as stack:
        cluster = stack.push(early) if early else stack.enter_context(Cluster(side, path, count, args.dir))
        for work, values in case(args, cluster):
            results.add(work, side, values)


def settled_memory(cluster):
    """The memory of a new member, once oxetcd has returned what it needed only to start; that would hide growth."""
    if cluster.kind == "oxetcd":
        time.sleep(max(0, cluster.ready_at + RELEASE_SECONDS - time.monotonic()))
    return memory(cluster)


def wait_for_release(cluster):
    # Go returns memory only after minutes, so etcd just gets the time to finish its work.
    time.sleep(RELEASE_SECONDS if cluster.kind == "oxetcd" else 4)


def milliseconds_since(start):
    return (time.monotonic() - start) * 1e3


def time_request(port, text):
    """Milliseconds until the answer to a request on a new connection begins."""
    start = time.monotonic()
    with socket.create_connection(("127.0.0.1", port), timeout=60) as connection:
        connection.sendall(text)
        connection.recv(1 << 16)
    return milliseconds_since(start)


def notify(cluster, crowd):
    """One change in the directory that the crowd watches."""
    port, count, resident = cluster.ports[0], len(crowd.sockets), memory(cluster)
    cpu, start = cpu_time(cluster), time.monotonic()
    first = time_request(port, put("/v2/keys/watched/a", b"x"))
    second = time_request(port, put("/v2/keys/other", b"x"))
    crowd.receive(lambda text, _: None if b'"node"' in text else text)
    whole = milliseconds_since(start)
    return f"{count:,} watchers", {
        "the watched PUT, ms": first, "the next PUT, ms": second, "until all are notified, ms": whole,
        "CPU for a watcher, µs": (cpu_time(cluster) - cpu) / count, "watchers notified/s": count / whole * 1e3,
        "resident memory, MB": resident / 1e6}


def watch(_):
    return get("/v2/keys/watched?wait=true&recursive=true")


def watchers(_, cluster):
    """10,000 watchers of a directory, and one change."""
    before = settled_memory(cluster)
    with Crowd(cluster.ports[0], WATCHERS) as crowd:
        time.sleep(1)
        yield "memory", {"idle connection, kB": (memory(cluster) - before) / WATCHERS / 1e3}
        crowd.send(watch)
        wait_for_release(cluster)
        yield "memory", {"waiting watcher, kB": (memory(cluster) - before) / WATCHERS / 1e3}
        yield notify(cluster, crowd)


def few_watchers(_, cluster):
    """The same change with fewer watchers."""
    settled_memory(cluster)
    for count in FEW_WATCHERS:
        with Crowd(cluster.ports[0], count) as crowd:
            crowd.send(watch)
            time.sleep(1)
            yield notify(cluster, crowd)


def time_writes(cluster, directory):
    """The processor time for writes to 100 keys of a directory."""
    start = cpu_time(cluster)
    fill(cluster.ports[0], (f"/v2/keys/{directory}/{number % 100:057}" for number in range(WRITES)), VALUE)
    return cpu_time(cluster) - start


def compare_with_new(cluster, directory, options=()):
    """The processor time for writes to a directory, in percent of that in a new cluster; measured in turn."""
    with Cluster(cluster.kind, cluster.path, 1, cluster.base, options) as new:
        return 100 * statistics.median(time_writes(cluster, directory) / time_writes(new, "small")
                                       for _ in range(TURNS[cluster.kind]))


def growth(_, cluster):
    """The memory for 100,000 keys of 64 bytes, and the cost of a write after something has grown."""
    port, before, work = cluster.ports[0], settled_memory(cluster), "CPU for a PUT after growth"
    fill(port, (f"/v2/keys/large/{number:057}" for number in range(KEYS)), VALUE)
    wait_for_release(cluster)
    yield "memory", {"key besides its 192 bytes, B": (memory(cluster) - before) / KEYS - 192}
    if cluster.kind == "oxetcd":     # the history of etcd does not grow
        yield work, {"100,000 events in the history, %": compare_with_new(cluster, "small", ["-watch-history", "100"])}
    yield work, {"100,000 keys in the directory, %": compare_with_new(cluster, "large")}
    with Crowd(port, WATCHERS) as crowd:
        crowd.send(lambda number: get(f"/v2/keys/other/{number}?wait=true"))
        time.sleep(2)
        yield work, {"10,000 watchers of other keys, %": compare_with_new(cluster, "small")}


def list_keys(cluster):
    """A recursive GET of all keys, read to its last chunk."""
    before, largest = memory(cluster), 0
    with socket.create_connection(("127.0.0.1", cluster.ports[0]), timeout=60) as connection:
        start = time.monotonic()
        connection.sendall(get("/v2/keys/many?recursive=true"))
        text = connection.recv(1 << 16)
        first = milliseconds_since(start)
        while not text.endswith(b"0\r\n\r\n"):
            received = connection.recv(1 << 20)
            if not received:
                raise ConnectionError("the listing is incomplete")
            text, largest = text[-4:] + received[-5:], max(largest, memory(cluster) - before)
    return {"first byte of a recursive GET, ms": first, "memory for that GET, MB": largest / 1e6}


def many_keys(args, cluster):
    """A store that grows to a million keys."""
    def grow(start, end):
        paths = (f"/v2/keys/many/{number // 1000:04}/{number:053}" for number in range(start, end))
        fill(cluster.ports[0], paths, VALUE)

    settled_memory(cluster)
    for start, end in zip((0, *CHECKPOINTS), CHECKPOINTS):
        grow(start, end)
        yield f"{end:,} keys", {"resident memory, MB": memory(cluster) / 1e6, **bench(args, cluster)}
    yield f"{KEYS:,} keys", list_keys(cluster)
    if cluster.kind == "etcd":
        return
    work = f"{MANY_KEYS:,} keys"
    grow(KEYS, MANY_KEYS // 2)
    snapshots = cluster.list_snapshots()
    with Probe(cluster) as probe:
        grow(MANY_KEYS // 2, MANY_KEYS)
        # Snapshots of a large store are rare: overwrite keys until the probe has run during one.
        deadline = time.monotonic() + SNAPSHOT_SECONDS_MAX
        while cluster.list_snapshots() <= snapshots:
            if time.monotonic() > deadline:
                raise TimeoutError("the member takes no snapshot")
            grow(0, KEYS // 4)
    yield work, {"slowest request under write load, ms": probe.slowest, "resident memory, MB": memory(cluster) / 1e6}
    with Cluster(cluster.kind, cluster.path, 1, cluster.base) as new:
        bench(args, new)     # warms up
        for _ in range(3):
            full, empty = bench(args, cluster), bench(args, new)
            yield work, {**full, "PUT rate, % of an empty store's": 100 * full["rate"] / empty["rate"]}
    yield work, list_keys(cluster)


def streams(_, cluster):
    """1,000 clients that watch a busy directory and read nothing. The writes stay in the history, so what the streams leave
    is the difference from a member that had the same writes and no streams."""
    def write(to):
        fill(to.ports[0], (f"/v2/keys/busy/{number % 100}" for number in range(STREAM_WRITES)), b"v" * 256)

    before, work = settled_memory(cluster), f"{STREAMS:,} stalled streams"
    with Crowd(cluster.ports[0], STREAMS, buffer=4096) as crowd:
        crowd.send(lambda _: get("/v2/keys/busy?wait=true&stream=true&recursive=true"))
        time.sleep(1)
        write(cluster)
        yield work, {"added memory, MB": (memory(cluster) - before) / 1e6}
    with Cluster(cluster.kind, cluster.path, 1, cluster.base) as without:
        write(without)
        time.sleep(RELEASE_SECONDS)
        yield work, {"left after their end, MB": (memory(cluster) - memory(without)) / 1e6}


def idle(_, cluster):
    """Three members without requests."""
    time.sleep(3)
    cpu, written = cpu_time(cluster), disk_writes(cluster)
    time.sleep(IDLE_SECONDS)
    yield "3 idle members", {"CPU, % of a core": (cpu_time(cluster) - cpu) / IDLE_SECONDS / 1e4,
                             "disk writes, B": disk_writes(cluster) - written}


def failover(_, cluster, kills=None, ending=signal.SIGKILL):
    """From this signal to the leader to the first write that is acknowledged."""
    for _ in range(kills or KILLS[cluster.kind]):
        leader = cluster.leader_first()[0]
        cluster.members[leader].send_signal(ending)
        start, other = time.monotonic(), (leader + 1) % cluster.count
        url = f"http://{cluster.address(other)}/v2/keys/failover"
        # etcd loses a write that it has forwarded to the dead leader, so a long timeout would count against it.
        cluster.until(other, lambda: fetch(url, "PUT", b"value=1", timeout=0.2), pause=0.005)
        yield FAILOVERS[ending], {"until a write succeeds, s": time.monotonic() - start}
        cluster.members[leader].kill()
        cluster.members[leader].wait()
        cluster.members[leader] = cluster.start(leader)
        cluster.wait_leader()
        time.sleep(REJOIN_SECONDS)


# Each case, its number of members, and the sides that run it in every round. oxetcd and etcd run all in the first.
CASES = [
    (watchers, 1, ["oxetcd", "etcd", "baseline"]),
    (few_watchers, 1, []),
    (growth, 1, ["oxetcd"]),
    (streams, 1, ["oxetcd"]),
    (idle, 3, ["oxetcd", "baseline"]),
    (failover, 3, ["oxetcd"]),
    (many_keys, 1, ["oxetcd"]),
]
