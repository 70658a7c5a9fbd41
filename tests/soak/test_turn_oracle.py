"""The oracle of turns accepts a correct change, and finds each kind of wrong one."""

from dataclasses import replace

import pytest

from .findings import Anomaly
from .plans.model import Service
from .plans.turns import Change, Step, judge_failure, judge_parallel_turns, judge_success

WEB = Service(["w1"], "restart", start_commands=1)
PROXY = Service(["w1"], "reload", is_ordered=True)
OLD = {"web": WEB, "proxy": PROXY, "cron": Service([], None)}
NEW = OLD | {"web": replace(WEB, value=1, package=2, user=3), "proxy": replace(PROXY, value=1)}
BAD = NEW | {"web": replace(NEW["web"], copies={"bad-after-start": b""})}

WEB_TURN = "web packages, web check, web before-start, web restart, web after-start"
PROXY_TURN = "proxy check, proxy reload"


def list_anomalies(judge, site, actions: str, **found) -> set[Anomaly]:
    """Judge the actions of w1. One that ends in `old` finds the old files, and `found` overrides what a command finds."""
    change = Change(OLD, site, {"w1": set()}, steps={"w1": []})
    for name, kind, *is_old in map(str.split, actions.split(", ")):
        change.steps["w1"].append(f"{name} {kind}")
        if kind not in ("restart", "reload"):
            files = f"heading 0 w1 value {0 if is_old else 1} s3cr3t-0".split()
            change.journal.append(Step("w1", name, kind, 1, False, files, ["web-3"], ["web-2"])._replace(**found))
    return {finding.kind for finding in judge(change)}


@pytest.mark.parametrize(("site", "actions", "found", "anomalies"), [
    (NEW, f"{WEB_TURN}, {PROXY_TURN}", {}, set()),
    (NEW, f"{PROXY_TURN}, {WEB_TURN}", {}, {Anomaly.WRONG_ORDER}),
    (NEW, WEB_TURN, {}, {Anomaly.FALSE_STATUS}),
    (NEW, f"{WEB_TURN} old, {PROXY_TURN}", {}, {Anomaly.WRONG_STEP}),
    (NEW, f"{WEB_TURN}, {PROXY_TURN}", {"users": []}, {Anomaly.WRONG_STEP}),
    (NEW, f"{WEB_TURN}, {PROXY_TURN}", {"packages": []}, {Anomaly.WRONG_STEP}),
    (NEW | {"proxy": PROXY}, f"{WEB_TURN}, {PROXY_TURN}", {}, {Anomaly.NEEDLESS_RESTART}),
])
def test_a_good_change(site, actions, found, anomalies):
    assert list_anomalies(judge_success, site, actions, **found) == anomalies


@pytest.mark.parametrize(("way_back", "anomalies"), [
    ("web restart, web after-start old", set()),
    ("web restart", {Anomaly.WRONG_STEP}),
    ("web before-start old, web restart, web after-start old", {Anomaly.WRONG_STEP}),
    ("web restart, web after-start old, proxy check", {Anomaly.WRONG_ORDER}),
])
def test_a_failed_change(way_back, anomalies):
    assert list_anomalies(judge_failure, BAD, f"{WEB_TURN}, {way_back}") == anomalies


@pytest.mark.parametrize(("at_once", "turns", "is_wrong"), [
    (2, "c1 b1 a1 c2 c3 b2 a2 b3 a3", False),
    (2, "c1 b1 a1 c2 c3 b2 b3 a2 a3", True),
    (2, "c1 c2 b1 a1 b2 a2 c3 b3 a3", True),
    ("50%", "c1 b1 a1 c2 c3 b2 a2 b3 a3", True),
])
def test_parallel_turns(at_once, turns, is_wrong):
    site = {"web": replace(WEB, hosts=["w1", "w2", "w3"], at_once=at_once)}
    kinds = {"c": "check", "b": "before-start", "a": "after-start"}
    journal = [Step(f"w{number}", "web", kinds[letter], 1, False, [], [], []) for letter, number in turns.split()]
    assert bool(list(judge_parallel_turns(Change(site, site, {}, journal)))) == is_wrong
