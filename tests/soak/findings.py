"""What the oracle can find."""

from enum import Enum
from typing import NamedTuple


class Anomaly(Enum):
    """A broken promise, which fails the run."""

    FALSE_STATUS = "false exit statuses"
    BAD_CHANGE_STAYS = "bad changes that stay"
    GOOD_CHANGE_UNDONE = "good changes undone"
    NEEDLESS_RESTART = "needless restarts"
    FAILED_REQUEST = "failed requests"
    WRONG_PREPARATION = "late or needless preparations"
    WRONG_ORDER = "restarts out of order"
    WRONG_STEP = "steps of a turn without their packages, users or files"
    TOO_FEW_HEALTHY = "restarts below min-healthy"
    INEXACT_PLAN = "inexact plans"
    STUCK = "stuck jobs or fleets"
    ERROR = "crashes and other errors"


class Limit(Enum):
    """A result that the manual describes, with its place there. It is counted and listed, and fails no run."""

    DETECTION_DELAY = "requests that failed after a backend had died (rollouts.md#the-detection-delay)"
    SILENT_HOST = "successes without a host that was away (outcomes.md#outcomes)"
    SET_ASIDE = "good changes with exit status 5 beside a broken backend (rollouts.md#2-a-broken-host-delays-no-other)"
    DOWN_HOST_RETRY = "restarts for the second try of a down host (rollouts.md#2-a-broken-host-delays-no-other)"
    HOST_FAILED = "good changes that failed with a host's power (rollouts.md#rollbacks-and-failed-hooks)"
    REPEATED_COMMAND = "commands repeated after an interrupted turn (rollouts.md#restarts-and-restores)"


class Stuck(Exception):
    """The end of a trial whose job makes no progress."""


class Finding(NamedTuple):
    kind: Anomaly | Limit
    detail: str
    count: int = 1
