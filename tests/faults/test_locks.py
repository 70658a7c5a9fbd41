"""Locks and elections whose clients give up calls at paused members, and repeat them at others."""

import contextlib
import itertools
import random
import re
import signal
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

import pytest
from fixture.fleet import NO_ELECTIONS
from fixture.gateway import UNAVAILABLE, NoAnswer, Refused, encode, get_revision, to_range
from fixture.processes import pause, wait_for
from fixture.worker import Worker

# The ids of the leases. The holder comes first, then the client that retries, then the one behind it.
HOLDER, RETRIER, NEXT = 1, 2, 3
RACES, RACES_PER_PAUSE = 500, 10
RACES_THROUGH_WORKERS = 50

each_kind = pytest.mark.parametrize("kind", ["lock", "election"])
each_route = pytest.mark.parametrize("route", ["direct", "worker"])


@dataclass
class Queue:
    """A lock or an election."""

    kind: str
    name: str

    def open(self, member, lease, value="", **options):
        """Send a call without waiting for its response."""
        path = "lock/lock" if self.kind == "lock" else "election/campaign"
        return member.gateway.open(path, {"name": encode(self.name), "lease": lease, "value": encode(value)}, **options)

    def enter(self, member, lease, version=1):
        """Send a call, and wait until it has written this version of its key."""
        call = self.open(member, lease)
        self.wait_for_version(member, lease, version)
        return call

    def wait_for_version(self, member, lease, version=1):
        wait_for(lambda: int(self.read(member).get(lease, {}).get("version", 0)) >= version, "a call enters the queue")

    def acquire(self, member, lease, value=""):
        return get_response(self.open(member, lease, value))

    def release(self, member, granted):
        """Return the revision from which another client may hold it."""
        if self.kind == "lock":
            return get_revision(member.gateway.call("lock/unlock", {"key": granted["key"]}))
        return get_revision(member.gateway.call("election/resign", {"leader": granted["leader"]}))

    def read(self, member):
        """Return the keys by lease, oldest first."""
        response = member.gateway.call("kv/range", {**to_range(f"{self.name}/"), "sort_target": "CREATE"})
        return {int(kv["lease"]): kv for kv in response.get("kvs", [])}

    def wait_for(self, member, leases):
        wait_for(lambda: list(self.read(member)) == leases, f"{self.name} has the leases {leases}")


def get_response(call):
    with call:
        return call.read()


def enter_all(queues, member, lease):
    calls = [queue.open(member, lease) for queue in queues]
    for queue in queues:
        queue.wait_for_version(member, lease)
    return calls


def give_up(call):
    call.connection.close()


@contextlib.contextmanager
def paused(*members):
    for member in members:
        pause(member.process)
    try:
        yield
    finally:
        for member in members:
            member.process.send_signal(signal.SIGCONT)


def settle(member, kind):
    """Wait until a member has withdrawn a call that was given up after all others."""
    probe = Queue(kind, "probe")
    held = probe.acquire(member, HOLDER)
    give_up(probe.enter(member, NEXT))
    probe.wait_for(member, [HOLDER])
    probe.release(member, held)


class MemberBehindWorker:
    """A member whose clients use a worker. Faults still hit the member's process."""

    def __init__(self, member):
        self.process = member.process
        # With this option, a call waits 50 s for a paused member.
        worker = Worker(member.cluster, member, NO_ELECTIONS)
        self.gateway = worker.gateway
        self.request = worker.request
        self.worker = worker

    def wait_until_forwarded(self):
        """Wait until all threads of the worker sleep, so that it has passed on what its clients have sent."""
        threads = Path(f"/proc/{self.worker.process.pid}/task")

        def read_states():
            return [path.read_text() for path in threads.glob("*/status")]

        def is_idle():
            # Read twice, because a thread may wake one that was read earlier. The files count context switches.
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                states = read_states()
                return all("State:\tS" in state for state in states) and states == read_states()
            return False

        wait_for(is_idle, "the worker is idle")


@pytest.fixture
def route():
    """The way from clients to the members of `start`, unless a test has this parameter."""
    return "direct"


@pytest.fixture
def start(start_cluster, route, pytestconfig):
    """A function that starts three members with the leases, and returns the leader and the followers."""
    if route == "worker" and pytestconfig.getoption("against_upstream"):
        pytest.skip("etcd has no workers")

    def start(**options):
        cluster = start_cluster(**options)
        leader = cluster.leader()
        for lease in (HOLDER, RETRIER, NEXT):
            leader.gateway.call("lease/grant", {"ID": lease, "TTL": 3600})

        members = [leader, *(member for member in cluster.members if member is not leader)]
        if route == "worker":
            return [MemberBehindWorker(member) for member in members]
        return members

    return start


@each_kind
@each_route
def test_an_abandoned_call_races_with_its_retry(kind, route, start, pytestconfig):
    leader, follower, _ = start()
    choose, faults = random.Random(pytestconfig.getoption("seed")), []
    races = RACES_THROUGH_WORKERS if route == "worker" else RACES
    for first in range(0, races, RACES_PER_PAUSE):
        queues = [Queue(kind, f"race{first + number}") for number in range(RACES_PER_PAUSE)]
        held = [queue.acquire(leader, HOLDER) for queue in queues]
        with paused(follower):
            for queue in queues:
                give_up(queue.open(follower, RETRIER))
            calls = zip(enter_all(queues, leader, RETRIER), enter_all(queues, leader, NEXT))
        time.sleep(choose.uniform(0, 0.01))
        for queue, granted in zip(queues, held):
            queue.release(leader, granted)
        settle(follower, kind)
        for queue, (retry, behind) in zip(queues, calls):
            try:
                released = queue.release(leader, get_response(retry))
            except Refused as error:
                faults.append(f"the retry failed: {error}")
                released = 0
            granted = get_response(behind)
            if get_revision(granted) < released:
                faults.append("two holders")
            queue.release(leader, granted)
    assert not faults, {fault: faults.count(fault) for fault in faults}


@each_kind
@each_route
def test_an_abandoned_call_keeps_the_key_of_another_call(kind, start):
    leader, follower, _ = start()
    for name, waits_at, leaves_at in (("late", leader, follower), ("early", follower, leader)):
        queue = Queue(kind, name)
        held = queue.acquire(leader, HOLDER)
        waiting = queue.enter(waits_at, RETRIER)
        repeated = queue.enter(leaves_at, RETRIER, version=2)
        behind = queue.enter(leader, NEXT)
        with paused(follower):
            give_up(repeated)
            settle(leader, kind)
            queue.release(leader, held)
            if waits_at is leader:
                granted = get_response(waiting)
        if waits_at is follower:
            granted = get_response(waiting)
        settle(follower, kind)
        assert list(queue.read(leader)) == [RETRIER, NEXT]
        assert queue.release(leader, granted) <= get_revision(get_response(behind))

    # A late call changes neither the place nor the value of a holder.
    queue = Queue(kind, "held")
    with paused(follower):
        give_up(queue.open(follower, RETRIER, "stale"))
        queue.acquire(leader, RETRIER, "current")
        before = queue.read(leader)[RETRIER]
    settle(follower, kind)
    after = queue.read(leader)[RETRIER]
    assert (after["create_revision"], after.get("value")) == (before["create_revision"], before.get("value"))


@each_kind
@each_route
def test_abandoned_calls_leave_no_key(kind, start, route):
    leader, follower, other = start()
    for number, (members, is_held) in enumerate(itertools.product(([0], [0, 0], [0, 1], [0, 1, 0]), (False, True))):
        queue = Queue(kind, f"queue{number}")
        if is_held:
            queue.acquire(leader, HOLDER)
        with paused(follower, other):
            for member in members:
                give_up(queue.open((follower, other)[member], RETRIER))

            # A member grants a free lock unless the cancellation has reached it.
            if route == "worker":
                follower.wait_until_forwarded()
                other.wait_until_forwarded()
        settle(follower, kind)
        settle(other, kind)
        queue.wait_for(leader, [HOLDER] if is_held else [])

    # In either order, the second of two calls to leave removes their key at once.
    for order in (1, -1):
        queue = Queue(kind, f"order{order}")
        queue.acquire(leader, HOLDER)
        first, second = [queue.enter(follower, RETRIER), queue.enter(leader, RETRIER, version=2)][::order]
        give_up(first)
        settle(follower, kind)
        settle(leader, kind)
        assert list(queue.read(leader)) == [HOLDER, RETRIER]
        give_up(second)
        queue.wait_for(leader, [HOLDER])


@each_kind
def test_a_call_that_is_abandoned_at_a_worker_leaves_no_key(kind, start):
    leader, follower, _ = start()
    worker = Worker(leader.cluster, follower, NO_ELECTIONS)
    queue = Queue(kind, "forwarded")
    queue.acquire(worker, HOLDER)

    abandoned = queue.enter(worker, RETRIER)
    with paused(follower):
        give_up(abandoned)
    queue.wait_for(leader, [HOLDER])

    with queue.enter(worker, NEXT):
        worker.kill()
        queue.wait_for(leader, [HOLDER])


@each_route
def test_a_member_that_stops_withdraws_its_calls(start):
    leader, follower, _ = start()
    queue = Queue("lock", "stopped")
    queue.acquire(leader, HOLDER)
    first, _repeated = queue.enter(leader, RETRIER), queue.enter(follower, RETRIER, version=2)
    give_up(first)
    settle(leader, "lock")
    follower.process.terminate()
    queue.wait_for(leader, [HOLDER])


@each_route
def test_a_delayed_campaign_keeps_the_proclaimed_value(start):
    leader, follower, _ = start()
    queue = Queue("election", "delayed")
    held = queue.acquire(leader, HOLDER)
    delayed = queue.enter(follower, RETRIER)
    settle(follower, "election")
    with paused(follower):
        queue.release(leader, held)
        queue.acquire(leader, RETRIER, "new")
    get_response(delayed)
    assert queue.read(leader)[RETRIER]["value"] == encode("new")


@each_route
def test_a_write_that_commits_after_its_timeout_is_undone(start):
    leader, *followers = start(election_ms=1000)
    queue = Queue("lock", "late")
    with leader.gateway.open("watch", {"create_request": to_range("late/")}) as watch:
        assert watch.read()["created"]
        with paused(*followers), pytest.raises(Refused, match="request timed out"):
            queue.acquire(leader, RETRIER)
        events = []
        while len(events) < 2:
            events += [event.get("type", "PUT") for event in watch.read()["events"]]
    assert events == ["PUT", "DELETE"]


@each_route
def test_a_call_at_a_silent_member_does_not_block_the_lock_for_good(start):
    """The others cannot tell whether its member has died with it."""
    leader, follower, _ = start()
    # This waiter takes its turn without a write, as do those at a member of cbf6df6. Its timer would end first.
    foreign = Queue("lock", "foreign")
    held = foreign.acquire(leader, HOLDER)
    leader.gateway.call("kv/put", {"key": encode(f"foreign/{RETRIER:x}"), "lease": RETRIER})
    give_up(foreign.enter(leader, RETRIER, version=2))
    settle(leader, "lock")
    foreign.release(leader, held)

    queue = Queue("lock", "silent")
    held = queue.acquire(leader, HOLDER)
    silent = queue.enter(follower, RETRIER)
    record = re.compile(f"/{queue.read(leader)[RETRIER]['create_revision']}-[0-9a-f]+-1-waiting")
    wait_for(lambda: record.search(str(leader.request("GET", "/v2/keys/_etcd/withdrawn"))), "the call is recorded")
    # A read that is under way during the pause would time out.
    settle(follower, "lock")
    with paused(follower):
        give_up(queue.enter(leader, RETRIER, version=2))
        behind = queue.enter(leader, NEXT)
        queue.release(leader, held)
        granted = get_response(behind)
    assert list(foreign.read(leader)) == [RETRIER]
    queue.wait_for(leader, [NEXT, RETRIER])
    assert queue.release(leader, granted) <= get_revision(get_response(silent))


@each_kind
def test_a_call_that_is_repeated_after_a_failover_keeps_its_place(kind, start):
    leader, follower, _ = start()
    worker = Worker(leader.cluster, follower)
    queue = Queue(kind, "failover")
    held = queue.acquire(leader, HOLDER)
    interrupted = queue.enter(worker, RETRIER)
    behind = queue.enter(leader, NEXT)

    silent_member = worker.find_member()
    with paused(silent_member):
        with pytest.raises(Refused) as ended:
            get_response(interrupted)
        assert ended.value.code == UNAVAILABLE

        repeated = queue.enter(worker, RETRIER, version=2)
        queue.release(leader, held)
        granted = get_response(repeated)

    settle(silent_member, kind)
    assert list(queue.read(leader)) == [RETRIER, NEXT]
    assert queue.release(worker, granted) <= get_revision(get_response(behind))


@each_kind
def test_one_holder_while_members_are_paused(kind, start, pytestconfig):
    """Half of the calls go through workers."""
    members = start(election_ms=1000)
    hosts = list(members)
    if not pytestconfig.getoption("against_upstream"):
        hosts += [Worker(member.cluster, member, NO_ELECTIONS) for member in members]

    queue, stop, holders, turns = Queue(kind, "shared"), threading.Event(), [], []

    last_turn = time.monotonic()

    def take_turn(lease, choose):
        nonlocal last_turn

        # Clients grow more patient while none succeeds, since a busy machine may serve no call in 0.2 s.
        patience = max(0.2, time.monotonic() - last_turn)
        try:
            granted = get_response(queue.open(choose.choice(hosts), lease, timeout=choose.uniform(0.01, patience)))
        except NoAnswer:
            return
        except Refused as error:
            assert error.code == UNAVAILABLE, error
            return

        last_turn = time.monotonic()
        holders.append(lease)
        assert holders == [lease], "two holders"
        time.sleep(choose.uniform(0, 0.05))
        assert next(iter(queue.read(choose.choice(members)))) == lease, "a holder has lost its key"
        holders.remove(lease)
        turns.append((get_revision(granted), queue.release(choose.choice(hosts), granted)))

    def run_client(lease):
        choose = random.Random(pytestconfig.getoption("seed") + lease)
        try:
            while not stop.is_set():
                take_turn(lease, choose)
        finally:
            stop.set()

    choose = random.Random(pytestconfig.getoption("seed"))
    with ThreadPoolExecutor() as pool:
        clients = [pool.submit(run_client, lease) for lease in (HOLDER, RETRIER, NEXT)]
        try:
            for _ in range(20):
                with paused(choose.choice(members)):
                    time.sleep(choose.uniform(0.05, 0.4))
                goal = len(turns) + 2
                wait_for(lambda goal=goal: len(turns) >= goal or stop.is_set(), "clients take turns")
        finally:
            stop.set()
        for client in clients:
            client.result()
    for (_, released), (granted, _) in itertools.pairwise(sorted(turns)):
        assert released <= granted
