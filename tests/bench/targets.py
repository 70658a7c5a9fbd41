"""The performance targets of oxetcd."""
import statistics
from typing import Callable, NamedTuple

# The version that the targets were set against.
BASELINE_COMMIT = "e5c6511"


class Target(NamedTuple):
    """A limit for a quantity of a work, or for its ratio to that of the side `against`."""

    work: str
    quantity: str
    sign: str
    limit: float
    label: str = ""
    against: str = ""
    # For an absolute processor time, which depends on the host: that of the baseline on the host where it was set.
    baseline: float = 0
    summary: Callable = statistics.median
    count_min: int = 1
    # The part of the target that the measurement does not cover.
    gap: str = ""

    def select(self, results):
        if self.against:
            return results.ratios(self.work, self.quantity, self.against)
        return results.get(self.work, self.quantity)

    def judge(self, values):
        if not values:
            return "not measured"
        value = self.summary(values)
        if value > self.limit if self.sign == "≤" else value < self.limit:
            return "missed"
        if len(values) < self.count_min:
            return f"met in part: fewer than {self.count_min} measurements"
        return f"met in part: {self.gap}" if self.gap else "met"


def rate(work, limit, against="etcd"):
    return Target(work, "rate", "≥", limit, f"rate, × {against}", against)


def cpu(work, limit, baseline):
    return Target(work, "cpu", "≤", limit, "CPU for a request, µs", baseline=baseline)


# A line is met if all of its targets are.
LINES = [
    [rate("3 members, PUT c=64", 3.2), cpu("3 members, PUT c=64", 36, 48),
     rate("3 members, PUT c=256", 3.2), cpu("3 members, PUT c=256", 30, 46)],
    [rate("3 members, PUT c=1", 2),
     Target("3 members, PUT c=1", "p50", "≤", 2, "p50, × one fdatasync with three writers", "disk")],
    [rate("1 member, PUT c=64", 2.8), cpu("1 member, PUT c=64", 16, 20)],
    [rate("1 member, GET c=64", 0.9, "bare server"), cpu("1 member, GET c=64", 8.9, 10),
     rate("1 member, GET c=256", 0.9, "bare server"), cpu("1 member, GET c=256", 8.9, 10)],
    [rate("3 members, quorum GET c=64 at the leader", 5.7), rate("3 members, quorum GET c=64 at a follower", 5.7)],
    [rate("3 members, mixed c=1000", 3)],
    [Target("3 members, PUT at half of etcd's peak rate", "p99", "≤", 0.5, "p99, × etcd", "etcd")],
    [Target("10,000 watchers", "the watched PUT, ms", "≤", 10),
     Target("10,000 watchers", "the next PUT, ms", "≤", 10),
     Target("10,000 watchers", "CPU for a watcher, µs", "≤", 10, baseline=20),
     Target("10,000 watchers", "until all are notified, ms", "≤", 1, "until all are notified, × etcd", "etcd")],
    [Target("memory", "key besides its 192 bytes, B", "≤", 400),
     Target("memory", "idle connection, kB", "≤", 8),
     Target("memory", "waiting watcher, kB", "≤", 12)],
    [Target("1,000 stalled streams", "added memory, MB", "≤", 64),
     # Nothing should be left; the limit allows for the difference between two processes.
     Target("1,000 stalled streams", "left after their end, MB", "≤", 2)],
    [Target("1,000,000 keys", "PUT rate, % of an empty store's", "≥", 85),
     Target("1,000,000 keys", "slowest request under write load, ms", "≤", 35),
     Target("1,000,000 keys", "first byte of a recursive GET, ms", "≤", 10),
     Target("1,000,000 keys", "memory for that GET, MB", "≤", 32)],
    [Target("failover", "until a write succeeds, s", "≤", 0.6, "median, s", count_min=50),
     Target("failover", "until a write succeeds, s", "≤", 1.2, "worst, s", summary=max, count_min=50)],
    [Target("3 idle members", "CPU, % of a core", "≤", 0.5, baseline=0.5),
     Target("3 idle members", "disk writes, B", "≤", 0, "disk writes, worst, B", summary=max)],
    [Target("CPU for a PUT after growth", "100,000 events in the history, %", "≤", 110),
     Target("CPU for a PUT after growth", "10,000 watchers of other keys, %", "≤", 110, gap="the target is 100,000"),
     Target("CPU for a PUT after growth", "100,000 keys in the directory, %", "≤", 110)],
]
