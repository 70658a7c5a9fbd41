"""Judges a history of the v3 API: replays its log on a model, and compares every response with the model."""

import bisect
import itertools
from collections import Counter, defaultdict

from v3_history import KeyValue


def check(history):
    """Return the violations, each as the name of a rule and a description."""
    model = Model(history.log)
    rules = (check_writes, check_log, check_order, check_reads, check_watches, check_leases, check_partitions)
    return [violation for rule in rules for violation in rule(history, model)]


class Model:
    """The events of each revision, and the keys after it."""

    def __init__(self, log):
        self.log, self.last = log, log[-1].revision if log else 1
        self.events, self.versions = defaultdict(list), defaultdict(list)
        for event in log:
            self.events[event.revision].append(event)
            old, new = self.get(event.key, event.revision), None
            if event.value is not None:
                created, version = (old.create_revision, old.version + 1) if old else (event.revision, 1)
                new = KeyValue(event.value, created, event.revision, version, event.lease)
            self.versions[event.key].append((event.revision, new))

    def get(self, key, revision):
        versions = self.versions.get(key, [])
        position = bisect.bisect_right(versions, revision, key=lambda version: version[0])
        return versions[position - 1][1] if position else None

    def list(self, prefix, revision):
        return {key: kv for key in self.versions if key.startswith(prefix) and (kv := self.get(key, revision))}

    def list_events(self, prefix, first, last):
        revisions = range(first, last + 1)
        return [event for revision in revisions for event in self.events[revision] if event.key.startswith(prefix)]

    def holds(self, expected, revision):
        return all(getattr(self.get(key, revision), "mod_revision", 0) == value for key, value in expected.items())

    def is_result_of(self, write, revision):
        """Return whether this revision has all changes of the write and no others."""
        effects = {(key, value, write.lease if value is not None else 0) for key, value in write.changes.items()
                   if value is not None or self.get(key, revision - 1)}
        return Counter(effects) == Counter(event[1:] for event in self.events[revision])

    def find_ended_lease(self, revision):
        """Return the lease of a key that this revision deletes, or 0. Clients never delete such a key."""
        deleted = (self.get(event.key, revision - 1) for event in self.events[revision] if event.value is None)
        return next((kv.lease for kv in deleted if kv and kv.lease), 0)


def check_writes(history, model):
    """An acknowledged write has a revision of its own with all its changes, or a reason to have changed nothing."""
    revisions = Counter(write.revision for write in history.writes if write.has_changed)
    for revision, count in revisions.items():
        if count > 1:
            yield "unique", f"{count} writes have revision {revision}"
    for write in history.writes:
        if write.has_changed and not model.is_result_of(write, write.revision):
            yield "atomic", f"{write}, but that revision has {model.events[write.revision]}"
        if write.has_changed is False:
            has_effect = any(value is not None or model.get(key, write.revision) for key, value in write.changes.items())
            if has_effect and model.holds(write.expected, write.revision):
                yield "compare", f"{write} changed nothing, although its condition held"


def check_log(history, model):
    """Each revision is the end of a lease, or one write whose condition held. No write is applied twice."""
    revisions = [revision for revision, _ in itertools.groupby(event.revision for event in model.log)]
    if revisions != [*range(2, model.last + 1)]:
        yield "watch", "the revisions of the log are not consecutive"
    acknowledged = {write.revision: write for write in history.writes if write.has_changed}
    unknown = [write for write in history.writes if write.end is None]
    for revision in range(2, model.last + 1):
        events = model.events[revision]
        if lease := model.find_ended_lease(revision):
            keys = [key for key, kv in model.list("", revision - 1).items() if kv.lease == lease]
            if sorted((event.key, event.value) for event in events) != [(key, None) for key in sorted(keys)]:
                yield "expiry", f"lease {lease} had {keys}, but ended with {events}"
            continue
        write = acknowledged.get(revision)
        if not write:
            write = next((write for write in unknown if model.is_result_of(write, revision)), None)
            if not write:
                yield "once", f"no write, or none that is not applied already, explains {events}"
                continue
            unknown.remove(write)
        if not model.holds(write.expected, revision - 1):
            yield "compare", f"{write} was applied at revision {revision}, although its condition did not hold"


def list_observations(history):
    """Return each time at which a client learned that a revision exists, with that revision, in the order of time."""
    calls = [(call.end, call.revision) for call in history.writes + history.reads if call.end is not None]
    messages = [message for watch in history.watches for message in watch.messages]
    return sorted(calls + [(message.received, message.events[-1].revision) for message in messages if message.events])


def check_order(history, _model):
    """A call sees each revision that any client had seen before it started; a change gets a higher one."""
    observations = list_observations(history)
    highest = [0, *itertools.accumulate((revision for _, revision in observations), max)]
    for call in history.writes + history.reads:
        seen = highest[bisect.bisect_left(observations, (call.start,))]
        if call.end is not None and call.revision < seen + bool(getattr(call, "has_changed", False)):
            yield "order", f"{call} started after a client had seen revision {seen}"


def check_reads(history, model):
    for read in history.reads:
        if read.end is not None and read.keys != (keys := model.list(read.prefix, read.revision)):
            yield "read", f"at {read.member}, revision {read.revision}: {set(read.keys.items()) ^ set(keys.items())}"


def check_watches(history, model):
    for watch in history.watches:
        # The first violation shifts all that follows.
        for rule, text in itertools.islice(check_watch(watch, history.compactions, model), 1):
            yield rule, f"the watch of {watch.prefix} from revision {watch.start_revision} at {watch.member}: {text}"


def check_watch(watch, compactions, model):
    """Each message has all events from the end of the previous one to the end of a revision, in their order."""
    position = watch.start_revision
    for message in watch.messages:
        if message.compacted and (message.compacted <= position or message.compacted not in compactions):
            yield "compaction", f"cancelled at revision {position} for a compaction at {message.compacted}"
        last = message.events[-1].revision if message.events else message.progress
        if last > model.last:
            # A write without a response can be applied after the end of the log.
            return
        due = model.list_events(watch.prefix, position, last)
        if due and not message.events:
            yield "progress", f"progress to revision {last} overtook {due[0]}"
        for wanted, found in itertools.zip_longest(due, message.events):
            if wanted != found:
                is_compacted = wanted and wanted.value is None and wanted.revision in compactions
                yield "compaction" if is_compacted else "watch", f"expected {wanted}, received {found}"
        position = max(position, last + 1)


def check_leases(history, model):
    """A lease lasts for its TTL from the sending of each acknowledged grant or renewal."""
    observations, ended = list_observations(history), {}
    highest = list(itertools.accumulate((revision for _, revision in observations), max))
    for revision in range(2, model.last + 1):
        position = bisect.bisect_left(highest, revision)
        if position < len(highest) and (lease := model.find_ended_lease(revision)):
            ended.setdefault(lease, observations[position][0])
    for renewal in history.renewals:
        if renewal.ttl == 0:
            ended[renewal.lease] = min(renewal.end, ended.get(renewal.lease, renewal.end))
    for renewal in history.renewals:
        if renewal.ttl and renewal.lease in ended:
            early = renewal.start + renewal.ttl - ended[renewal.lease]
            if early > 0:
                yield "lease", f"{renewal}, but the lease ended at least {early:.3f} s early"


def check_partitions(history, _model):
    """A member without peers acknowledges no write, linearizable read or renewal."""
    for partition, call in itertools.product(history.partitions, history.writes + history.reads + history.renewals):
        if call.member == partition.member and call.end and partition.start < call.start and call.end < partition.end:
            yield "partition", f"{call} was acknowledged during {partition}"
