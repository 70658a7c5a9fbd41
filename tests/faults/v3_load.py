"""Clients of the v3 API that record a history while members fail."""

import contextlib
import itertools
import random
import threading
import time
from collections import defaultdict

from fixture.gateway import NOT_FOUND, UNAVAILABLE, NoAnswer, Refused, decode, encode, get_revision, to_range
from fixture.processes import TIMEOUT, wait_for
from v3_check import check
from v3_history import Event, History, KeyValue, Message, Partition, Read, Renewal, Watch, Write

COUNTER = "/counter"
KEYS = [f"/keys/{number}" for number in range(6)]
LEASE_TTL = 2
# Short, so that clients leave a member that hangs.
CLIENT_TIMEOUT = 1.5


class Recorder:
    """Makes calls, and adds them to a history. A call that fails for a transient reason has no `end`."""

    def __init__(self):
        self.history, self.numbers = History(), itertools.count(1)
        # The members whose last call failed.
        self.failing = set()

    def create_value(self):
        return f"v{next(self.numbers)}"

    def send(self, member, record, path, request, timeout):
        """Return the response, or None after a transient failure."""
        with transient_errors(record):
            response = member.gateway.call(path, request, timeout)
            record.end = time.monotonic()
            self.failing.discard(member)
            return response
        self.failing.add(member)
        return None

    def write(self, member, changes, expected=None, lease=0, timeout=CLIENT_TIMEOUT):
        """Use a transaction only if a single call cannot do it."""
        write = Write(member.name, time.monotonic(), None, changes, expected or {}, lease)
        self.history.writes.append(write)
        operations = [to_operation(key, value, lease) for key, value in changes.items()]
        if expected or len(operations) > 1:
            compare = [{"key": encode(key), "target": "MOD", "mod_revision": old} for key, old in write.expected.items()]
            path, request = "kv/txn", {"compare": compare, "success": operations}
        else:
            [(name, request)] = operations[0].items()
            path = "kv/put" if name == "request_put" else "kv/deleterange"
        if response := self.send(member, write, path, request, timeout):
            write.revision = get_revision(response)
            write.has_changed = path == "kv/put" or bool(response.get("succeeded") or response.get("deleted"))
        return write

    def read(self, member, prefix, timeout=CLIENT_TIMEOUT):
        read = Read(member.name, time.monotonic(), None, prefix)
        if response := self.send(member, read, "kv/range", to_range(prefix), timeout):
            read.revision = get_revision(response)
            read.keys = {decode(kv["key"]): to_key_value(kv) for kv in response.get("kvs", [])}
            self.history.reads.append(read)
        return read

    def renew(self, member, lease=0, ttl=LEASE_TTL, timeout=CLIENT_TIMEOUT):
        """Renew a lease, or grant a new one."""
        renewal = Renewal(member.name, time.monotonic(), None, lease)
        path, request = ("lease/keepalive", {"ID": lease}) if lease else ("lease/grant", {"TTL": ttl})
        if response := self.send(member, renewal, path, request, timeout):
            renewal.lease, renewal.ttl = int(response["ID"]), int(response.get("TTL", 0))
            self.history.renewals.append(renewal)
        return renewal

    @contextlib.contextmanager
    def watch(self, member, prefix, revision, progress_requests=0, **options):
        """Yield the record of a new watch, and a function that waits for its next message and returns it."""
        watch = Watch(member.name, prefix, revision)
        self.history.watches.append(watch)
        create = {"create_request": {**to_range(prefix), "start_revision": revision}}

        def receive():
            response = stream.read()
            message = Message(time.monotonic(), [to_event(event) for event in response.get("events", [])])
            if response.get("canceled"):
                message.compacted = int(response.get("compact_revision", 0))
                if not message.compacted:
                    raise NoAnswer(f"the watch was cancelled: {response}")
            elif not message.events:
                message.progress = get_revision(response)
            watch.messages.append(message)
            return message

        with member.gateway.open("watch", create, *[{"progress_request": {}}] * progress_requests, **options) as stream:
            first = stream.read()
            assert first.get("created"), f"a watch at {member.name} began with {first}"
            yield watch, receive


class Load(Recorder):
    """Writers, readers, lease holders and watchers, which pick a member or a worker at random for each call."""

    def __init__(self, cluster, seed, workers=()):
        super().__init__()
        self.workers = workers
        self.cluster, self.random = cluster, random.Random(seed)
        self.errors, self.threads, self.is_stopped = [], {}, {"clients": threading.Event(), "watchers": threading.Event()}
        self.start("clients", self.change_keys, self.change_keys, self.increment, self.increment, self.hold_lease)
        self.start("watchers", self.extend_log, self.follow_keys, self.replay)

    def start(self, group, *steps):
        def repeat(step):
            try:
                while not self.is_stopped[group].wait(0.02):
                    step()
            except Exception as error:
                self.errors.append(error)
                raise

        self.threads[group] = [threading.Thread(target=repeat, args=(step,), daemon=True) for step in steps]
        for thread in self.threads[group]:
            thread.start()

    def stop(self, *groups):
        for group in groups or self.threads:
            self.is_stopped[group].set()
            for thread in self.threads[group]:
                thread.join()

    def pick(self):
        """Choose a host. One that fails is chosen rarely, or all clients would wait for it most of the time."""
        hosts = [*self.cluster.members, *self.workers]
        return self.random.choices(hosts, [1 if host in self.failing else 20 for host in hosts])[0]

    @property
    def logged_revision(self):
        return self.history.log[-1].revision if self.history.log else 1

    def change_keys(self):
        value, (first, second, third) = self.create_value(), self.random.sample(KEYS, 3)
        changes = [{first: value}, {first: None}, {first: value, second: value, third: None}]
        self.write(self.pick(), self.random.choice(changes))
        self.read(self.pick(), "/keys/")

    def increment(self):
        read = self.read(self.pick(), COUNTER)
        if read.end:
            old = read.keys.get(COUNTER, KeyValue("0", 0, 0, 0))
            value = f"{int(old.value.split()[0]) + 1} {self.create_value()}"
            self.write(self.pick(), {COUNTER: value}, {COUNTER: old.mod_revision})

    def hold_lease(self):
        """Attach keys to a new lease, renew it a few times, and abandon it."""
        if lease := self.renew(self.pick()).lease:
            keys = [f"/leases/{lease}/{number}" for number in range(3)]
            self.write(self.pick(), dict.fromkeys(keys, self.create_value()), lease=lease)
            for _ in range(self.random.randrange(5)):
                if self.is_stopped["clients"].wait(0.3) or self.renew(self.pick(), lease).ttl == 0:
                    return

    def watch_briefly(self, prefix, revision, progress_requests=0):
        """Yield the messages of one second at any member."""
        end, options = time.monotonic() + 1, {"timeout": CLIENT_TIMEOUT}
        with transient_errors(), self.watch(self.pick(), prefix, revision, progress_requests, **options) as (_, receive):
            while time.monotonic() < end and not self.is_stopped["watchers"].is_set():
                yield (message := receive())
                if message.compacted:
                    return

    def extend_log(self):
        for message in self.watch_briefly("/", self.logged_revision + 1):
            assert not message.compacted, f"the log ends at {self.logged_revision}, but {message}"
            self.history.log += message.events

    def follow_keys(self):
        """Resume after the last event or progress, as a cache does."""
        revision = 2
        while not self.is_stopped["watchers"].wait(0.02):
            for message in self.watch_briefly("/keys/", revision, progress_requests=1):
                last = message.events[-1].revision if message.events else message.progress
                revision = max(revision, last + 1, message.compacted)

    def replay(self):
        """Watch from the last compaction, or from just before it."""
        revision = max(self.history.compactions, default=2) - self.random.randrange(2)
        list(self.watch_briefly("/", revision, progress_requests=2))

    def retry(self, call, what):
        """Repeat a call until it is acknowledged, and return its record."""
        return wait_for(lambda: (record := call()).end and record, what)

    def mark(self, member):
        """Write a key, wait until the log has it, and return its revision."""
        write = self.retry(lambda: self.write(member, {"/mark": self.create_value()}, timeout=TIMEOUT), "a write succeeds")
        wait_for(lambda: self.errors or self.logged_revision >= write.revision, f"a watch delivers {write}")
        assert not self.errors
        return write.revision

    def advance(self, revisions=30):
        """Wait until the clients have made that many more revisions."""
        goal = self.logged_revision + revisions
        wait_for(lambda: self.errors or self.logged_revision >= goal, "the clients make progress")
        assert not self.errors

    def compact(self, member, revision=None):
        """Compact at a revision that the log has; by default at the latest one with a deletion."""
        revision = revision or next((event.revision for event in reversed(self.history.log) if event.value is None), 2)
        self.history.compactions.append(revision)

        def is_compacted():
            member.gateway.try_call("kv/compaction", {"revision": revision, "physical": True})
            try:
                member.gateway.call("kv/range", {"key": encode(COUNTER), "revision": revision - 1})
            except Refused as error:
                return "has been compacted" in str(error)
            return False

        wait_for(is_compacted, f"revision {revision} is compacted")

    @contextlib.contextmanager
    def isolate(self, member):
        with self.cluster.network.isolate(member):
            start = time.monotonic()
            yield
            self.history.partitions.append(Partition(member.name, start, time.monotonic()))

    def verify(self):
        """End the load, and judge its history and the stores of the members."""
        members = self.cluster.members
        self.cluster.wait_until_serving()
        self.advance()
        self.stop("clients")
        wait_for(lambda: (read := self.read(members[0], "/leases/")).end and not read.keys, "abandoned leases expire")
        reads = [self.retry(lambda member=member: self.read(member, "/", TIMEOUT), "a read succeeds") for member in members]
        self.mark(members[0])
        self.stop()
        assert not self.errors
        violations = defaultdict(list)
        for rule, text in check(self.history):
            violations[rule].append(text)
        assert not violations, "\n".join(f"{rule} ({len(texts)} times): {texts[0]}" for rule, texts in violations.items())
        if counter := reads[0].keys.get(COUNTER):
            assert int(counter.value.split()[0]) == counter.version, "an increment was lost or repeated"
        wait_for(lambda: len({fetch_hash(member) for member in members}) == 1, "all members have the same HashKV")
        assert len(set(self.cluster.store_hashes())) <= 1


def fetch_hash(member):
    response = member.gateway.call("maintenance/hashkv")
    return response.get("hash"), response.get("compact_revision")


@contextlib.contextmanager
def transient_errors(record=None):
    """Suppress the failures that faults explain."""
    try:
        yield
    except NoAnswer:
        pass
    except Refused as error:
        is_lease_lost = error.code == NOT_FOUND and isinstance(record, Write) and record.lease
        if error.code != UNAVAILABLE and not is_lease_lost:
            raise


def to_operation(key, value, lease):
    if value is None:
        return {"request_delete_range": {"key": encode(key)}}
    return {"request_put": {"key": encode(key), "value": encode(value), "lease": lease}}


def to_key_value(kv):
    numbers = (int(kv.get(name, 0)) for name in KeyValue._fields[1:])
    return KeyValue(decode(kv["value"]), *numbers)


def to_event(event):
    kv = event["kv"]
    value = None if event.get("type") == "DELETE" else decode(kv["value"])
    return Event(int(kv["mod_revision"]), decode(kv["key"]), value, int(kv.get("lease", 0)))
