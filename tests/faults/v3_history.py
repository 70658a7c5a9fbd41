"""The records of clients of the v3 API. Times are seconds of the host's monotonic clock."""

from dataclasses import dataclass, field
from typing import NamedTuple


class Event(NamedTuple):
    """A change of a key. A deletion has no value."""

    revision: int
    key: str
    value: str | None
    lease: int = 0


class KeyValue(NamedTuple):
    value: str
    create_revision: int
    mod_revision: int
    version: int
    lease: int = 0


@dataclass
class Call:
    """A unary call. Without a successful response, `end` is None and the call may have been applied or not."""

    member: str
    start: float
    end: float | None = None


@dataclass
class Write(Call):
    """A put, a deletion or a transaction. No two writes of a history have a value in common."""

    # The new value of each key; None deletes it.
    changes: dict[str, str | None] = field(default_factory=dict)
    # The condition: the mod_revision of each key.
    expected: dict[str, int] = field(default_factory=dict)
    lease: int = 0
    revision: int | None = None
    has_changed: bool | None = None


@dataclass
class Read(Call):
    """A linearizable range."""

    prefix: str = "/"
    revision: int | None = None
    keys: dict[str, KeyValue] = field(default_factory=dict)


@dataclass
class Renewal(Call):
    """A grant or a keep-alive. The TTL of a lost lease is 0."""

    lease: int = 0
    ttl: int | None = None


@dataclass
class Message:
    """A response of a watch: events, progress up to a revision, or a cancellation because of a compaction."""

    received: float
    events: list[Event] = field(default_factory=list)
    progress: int = 0
    compacted: int = 0


@dataclass
class Watch:
    member: str
    prefix: str
    start_revision: int
    messages: list[Message] = field(default_factory=list)

    @property
    def next_revision(self):
        """The revision at which a client resumes."""
        ends = [one.events[-1].revision if one.events else one.progress for one in self.messages]
        return max(self.start_revision, max(ends, default=0) + 1)


@dataclass
class Partition:
    """A time during which a member reached no peer."""

    member: str
    start: float
    end: float


@dataclass
class History:
    # All events, from a watch that is resumed after each failure. The checker compares them with the writes.
    log: list[Event] = field(default_factory=list)
    writes: list[Write] = field(default_factory=list)
    reads: list[Read] = field(default_factory=list)
    renewals: list[Renewal] = field(default_factory=list)
    watches: list[Watch] = field(default_factory=list)
    partitions: list[Partition] = field(default_factory=list)
    # The revisions of all requested compactions.
    compactions: list[int] = field(default_factory=list)
