"""The v3 API of members and workers under faults. Each test ends with the checker's verdict on all that clients saw."""

import contextlib
import signal
from concurrent.futures import ThreadPoolExecutor

import pytest
from fixture.gateway import UNAVAILABLE, NoAnswer, Refused
from fixture.processes import TIMEOUT, pause, wait_for
from fixture.worker import Worker
from v3_load import Load

# The leader keeps 16 MiB of entries behind a snapshot; a follower that is further behind gets the snapshot.
TRAILING_MEBIBYTES = 16
# The v2 history is small, so that the values that fill the log do not fill the snapshots.
OPTIONS = ["-snapshot-count", "20", "-watch-history-bytes", "65536"]


@pytest.fixture
def cluster(start_cluster):
    return start_cluster(has_network=True, election_ms=1000, options=OPTIONS)


@pytest.fixture
def load(cluster, folder, pytestconfig):
    print("seed:", pytestconfig.getoption("seed"))
    workers = []
    if not pytestconfig.getoption("against_upstream"):
        workers = [Worker(cluster, cluster.leader()), Worker(cluster, cluster.follower())]

    load = Load(cluster, pytestconfig.getoption("seed"), workers)
    try:
        load.advance()
        yield load
    finally:
        load.stop()
        (folder / "history").write_text(repr(load.history).replace("), ", "),\n"))


def list_routes(load, member):
    """Return the member and a new worker that uses it, because those of the load may have failed over."""
    if not load.workers:
        return [member]
    return [member, Worker(member.cluster, member)]


def watch_until(load, member, first, last):
    """Watch from `first` until an event of `last` or a cancellation, and return the record."""
    with load.watch(member, "/", first) as (watch, receive):
        while watch.next_revision <= last and not receive().compacted:
            pass
    return watch


def record_deletion(load, member):
    """Write a key and delete it. Return the revision of the deletion, once the log has it."""

    def delete():
        load.write(member, {"/doomed": load.create_value()})
        return (write := load.write(member, {"/doomed": None})).has_changed and write.revision

    revision = wait_for(delete, "a deletion succeeds")
    load.mark(member)
    return revision


def test_kills(cluster, load):
    for choose in (lambda: [cluster.leader()], lambda: [cluster.follower()], lambda: cluster.members):
        victims = choose()
        for member in victims:
            member.kill()
        if len(victims) == 1:
            load.advance()
            load.compact(cluster.leader())
        for member in victims:
            member.start()
        cluster.wait_until_serving()
        load.advance()
    load.verify()


def test_paused_leader(cluster, load):
    """Calls wait in the sockets of a leader that wakes up after its successor has let a lease expire."""
    old = cluster.leader()
    hosts = list_routes(load, old)
    lease = load.retry(lambda: load.renew(old), "a grant succeeds").lease
    load.write(old, {"/leases/paused": load.create_value()}, lease=lease)
    with ThreadPoolExecutor() as pool:
        pause(old.process)
        try:
            new = cluster.leader(without=old)
            wait_for(lambda: (read := load.read(new, "/leases/paused")).end and not read.keys, "the lease expires")
            calls = [pool.submit(load.renew, host, lease, timeout=TIMEOUT) for host in hosts]
            calls += [pool.submit(load.read, host, "/", TIMEOUT) for host in hosts]
            load.advance(10)
        finally:
            old.process.send_signal(signal.SIGCONT)
        for call in calls:
            call.result()
    load.verify()


def test_isolated_leader(cluster, load):
    """Calls reach a leader just after it was cut off, before it can notice."""
    for _ in range(2):
        lease = load.retry(lambda: load.renew(load.pick(), ttl=5), "a grant succeeds").lease
        old = cluster.leader()
        hosts = list_routes(load, old)
        load.renew(old, lease)
        with load.isolate(old), ThreadPoolExecutor(3 * len(hosts)) as pool:
            calls = []
            for host in hosts:
                calls += [
                    pool.submit(load.renew, host, lease),
                    pool.submit(load.read, host, "/"),
                    pool.submit(load.write, host, {"/isolated": load.create_value()}),
                ]
            new = cluster.leader(without=old)
            load.advance(10)
            load.compact(new)
            for call in calls:
                call.result()
        cluster.wait_until_serving()
    load.verify()


def test_isolated_follower_ends_streams_that_require_a_leader(cluster, load):
    follower, options = cluster.follower(), {"headers": {"Grpc-Metadata-hasleader": "true"}}
    # An election can also end it, at any time.
    with (
        pytest.raises(Refused, match="etcdserver: no leader") as ended,
        load.watch(follower, "/idle", load.logged_revision, **options) as (_, receive),
        load.isolate(follower),
    ):
        receive()
    assert ended.value.code == UNAVAILABLE
    load.verify()


def push_out_of_the_log(cluster, absent):
    """Write through v2 until no other member has the entries that `absent` needs next."""
    others = [member for member in cluster.members if member is not absent]

    def write_mebibyte():
        return try_put(cluster.leader(without=absent), "x" * (1 << 20))

    for _ in range(TRAILING_MEBIBYTES + 1):
        wait_for(write_mebibyte, "a large write succeeds")
    # The first may have begun earlier.
    goals = {member: member.read_log().count("snapshot written") + 2 for member in others}

    def have_snapshots():
        write_mebibyte()
        return all(member.read_log().count("snapshot written") >= goal for member, goal in goals.items())

    wait_for(have_snapshots, "the other members take snapshots")


def try_put(member, value):
    try:
        return member.request("PUT", "/v2/keys/filler", {"value": value}, TIMEOUT)[0] in (200, 201)
    except NoAnswer:
        return False


def test_watches_across_an_installed_snapshot(cluster, load):
    """Two watches at a follower lose nothing. Only the one that a compaction has passed may be cancelled."""
    follower = cluster.follower()
    with contextlib.ExitStack() as watches:
        passed, receive_passed = watches.enter_context(load.watch(follower, "/", load.mark(follower)))
        with load.isolate(follower):
            other = cluster.leader(without=follower)
            compacted = record_deletion(load, other)
            kept, receive_kept = watches.enter_context(load.watch(follower, "/", compacted))
            load.compact(other, compacted)
            push_out_of_the_log(cluster, follower)
            last = load.mark(other)
            installed = follower.read_log().count("installed a snapshot")
        wait_for(lambda: follower.read_log().count("installed a snapshot") > installed, "the follower installs a snapshot")
        while kept.next_revision <= last:
            assert not receive_kept().compacted
        while passed.next_revision <= last and not receive_passed().compacted:
            pass
    load.verify()


def test_deletion_at_the_compacted_revision(cluster, load):
    """Every member delivers it, also after a restart."""
    member = cluster.leader()
    deleted = record_deletion(load, member)
    load.compact(member, deleted)
    # Compaction frees versions in steps.
    load.advance(60)
    last = load.mark(member)
    restarted = cluster.follower()
    restarted.kill()
    restarted.start()
    cluster.wait_until_serving()
    for member in [*cluster.members, *load.workers]:
        watch_until(load, member, deleted, last)
        assert watch_until(load, member, deleted - 1, last).messages[-1].compacted == deleted
    load.verify()


def test_progress_while_catching_up(cluster, load):
    """Progress is requested when a watch has more old events to send than fit into one response."""
    first = load.mark(cluster.leader())
    for _ in range(40):
        value = load.create_value().ljust(500)
        load.write(load.pick(), {f"/bulk/{number}": value for number in range(100)}, timeout=TIMEOUT)
    last = load.mark(cluster.leader())
    cluster.wait_until_serving()
    for member in [*cluster.members, *load.workers]:
        with load.watch(member, "/", first, progress_requests=20) as (watch, receive):
            while not receive().progress:
                pass
            while not any(event.revision >= last for message in watch.messages for event in message.events):
                receive()
    load.verify()
