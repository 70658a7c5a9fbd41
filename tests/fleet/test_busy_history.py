"""A change with --undo-on-failure, beside many writes of other keys. Needs root."""

import json
from pathlib import Path

import pytest
from fixture.fleet import request
from fixture.keys_file import PREFIX
from fixture.pipeline import BALANCER, Pipeline
from fixture.processes import TIMEOUT, run, wait_for

KEY, OTHER = f"{PREFIX}/value", f"{BALANCER}/value"

# More than the number of applies whose outcome the cluster keeps.
BURST = 275

# A cluster that is restored from it has version 10.
OLD_BACKUP = Path(__file__).parents[1] / "data/cluster-version-4/empty.snap"


def start_bad_write(ci, host):
    """Start a guarded write, and wait until the host tries it. Return the process, and the file that holds the host."""
    gate = host.flag("hold-bad")
    job = ci.fleet.processes.start("job", *ci.etcdctl, "set", KEY, "bad", "--undo-on-failure")
    host.wait_for_count("begins", "bad")
    return job, gate


def apply_burst(ci):
    """Apply many values to the other key, each as `set -m` does."""
    for number in range(BURST):
        order = {"wanted": {"api": "v2", "prefixes": [], "keys": [[OTHER, str(number)]]}, "message": "why"}
        status, body = request(ci.member.as_root(), "POST", "/v2/history/apply", order, {"Content-Type": "application/json"})
        assert status == 200, body


@pytest.mark.parametrize("is_held", [True, False], ids=["open", "ended"])
def test_applies_of_another_hook_cancel_no_undo(programs, processes, is_held):
    ci = Pipeline(programs, processes)
    host, other = ci.add_host("w1"), ci.add_host("w2", BALANCER)
    job, gate = start_bad_write(ci, host)

    if is_held:
        other.flag("hold-slow")
        ci.ctl("set", OTHER, "slow")
        other.wait_for_count("begins", "slow")
    apply_burst(ci)
    if not is_held:
        ci.ctl("rollout", "wait", BALANCER)
    wait_for(lambda: ci.list_changes()[0].get("outcome"), "the leader has seen the last change")
    gate.unlink()

    assert job.wait(2 * TIMEOUT) == 5, processes.read_log("job")
    assert "was undone" in processes.read_log("job")
    assert host.read() == ci.get() == "first"


def fail_during_large_writes(ci):
    """Let a guarded write fail after other writes have filled the history. Return the job's output."""
    host = ci.add_host("w1")
    job, gate = start_bad_write(ci, host)

    # Each record has the old and the new value, so these exceed the 72 MiB of the history.
    for letter in "abcdefghi":
        run(*ci.etcdctl, "set", OTHER, stdin=letter * 5_000_000)
    gate.unlink()

    assert job.wait(2 * TIMEOUT) == 5, ci.fleet.processes.read_log("job")
    assert host.read() == "first"
    return ci.fleet.processes.read_log("job")


@pytest.mark.parametrize("backup", [None, OLD_BACKUP], ids=["new", "raised"])
def test_writes_that_fill_the_history_cancel_no_undo(programs, processes, backup):
    ci = Pipeline(programs, processes, backup=backup)
    if backup:
        assert ci.member.ctl("cluster-version", "raise") == "11\n"

    assert "was undone" in fail_during_large_writes(ci)
    assert ci.get() == "first"

    undo, change = json.loads(ci.member.ctl("-o", "json", "history", KEY))["changes"][:2]
    assert undo["undoes"] == change["id"]
