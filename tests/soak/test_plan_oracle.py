"""The oracle of plans finds each kind of inexact plan."""

import pytest

from .plans.oracle import list_errors, list_errors_of_return, list_errors_of_silent_host

CONF = "/srv/web/conf"
OLD = {CONF: (b"old\n", 0o644)}
NEW = {CONF: (b"new\n", 0o644)}
RESTART = "web restart"


def to_plan(action="change", diff="-old\n+new\n", unknown=None):
    change = {"service": "web", "hosts": ["w1"], "unknown": None}
    change["files"] = [{"path": CONF, "action": action, "diff": diff, "unknown": None}]
    change["commands"] = [{"kind": "restart", "text": "web", "unknown": unknown}]
    return {"changes": [change]}


@pytest.mark.parametrize(
    ("plan", "before", "after", "steps", "errors"),
    [
        (to_plan(), OLD, NEW, [RESTART], []),
        (to_plan(), OLD, NEW, [], [f"planned but not done: {RESTART}"]),
        (to_plan(), OLD, NEW, [RESTART, RESTART], [f"done but not planned: {RESTART}"]),
        (to_plan(diff="-old"), OLD, NEW, [RESTART], [f"wrong diff of {CONF}: '-old'"]),
        (to_plan("remove"), OLD, {}, [RESTART], []),
        (to_plan("add", unknown="a new path"), {}, NEW, [], []),
        (to_plan(unknown="no reason"), OLD, NEW, [], [f"planned but not done: {RESTART}"]),
        ({"changes": []}, OLD, {CONF: (b"old\n", 0o600)}, [], [f"done but not planned: change {CONF}"]),
    ],
)
def test_a_plan_is_compared_with_the_host(plan, before, after, steps, errors):
    assert list_errors(plan, "w1", before, after, steps) == errors


def test_nothing_may_be_claimed_for_a_host_that_is_off():
    errors = list_errors_of_silent_host(to_plan(), "w1", "unchanged", is_affected=True)
    assert errors == ["web is planned as certain", "apply calls the host unchanged"]


def test_a_host_catches_up_with_one_restart():
    plans = [to_plan(), to_plan()]
    assert list_errors_of_return(plans, "w1", [RESTART]) == []
    assert list_errors_of_return(plans, "w1", [RESTART, RESTART]) == [f"done but not planned: {RESTART}"]
