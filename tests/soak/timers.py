"""The two sets of timers with which a fleet can run."""

from typing import NamedTuple

from fixture.fleet import RARE_ELECTIONS


class Timers(NamedTuple):
    daemon_options: list
    announcer_options: list
    # The settings of each hook.
    hooks: dict
    # The seconds without progress after which a job, or a fleet that does not settle, counts as stuck.
    patience: int


# Waits are short, but time limits are not, so that a busy machine fails no good change.
QUICK = Timers(
    # Fewer heartbeats save CPU time.
    daemon_options=[*RARE_ELECTIONS, "-peer-heartbeat-interval", "300"],
    announcer_options=["--check-interval", "2", "--check-timeout", "30"],
    hooks={
        "web": {"verify-timeout": 8, "healthy-for": 1},
        "api": {"verify-timeout": 8, "healthy-for": 1, "wait": {"min": 0}},
        "lb": {"wait": {"min": 0}},
    },
    patience=150,
)

# The stop delay is that of the announce unit, and `verify-timeout` is that of the manual's examples.
DEFAULT = Timers(
    daemon_options=[],
    announcer_options=["--stop-delay", "3"],
    hooks={"web": {"verify-timeout": 15}, "api": {"verify-timeout": 15}, "lb": {}},
    patience=300,
)
