"""`etcdctl rollout pause` and `unpause`. Needs root."""

import json

import pytest
from fixture.keys_file import PREFIX
from fixture.pipeline import Pipeline
from fixture.processes import wait_for


def wait_until_paused(ci, host):
    def is_paused():
        listed = next(listed for listed in ci.read_rollout()["hosts"] if listed["name"] == host.name)
        return listed.get("blocker", {}).get("kind") == "paused"

    wait_for(is_paused, f"{host.name} waits for the end of the pause", interval=0.2)


@pytest.mark.parametrize("api", ["v2", "v3"])
def test_a_pause_lets_only_the_running_turn_and_an_undo_pass(programs, processes, api):
    ci = Pipeline(programs, processes, api)
    hosts = [ci.add_host("w1"), ci.add_host("w2")]
    for host in hosts:
        host.flag("hold-doubtful")
    doubtful = ci.start_job(value="doubtful")
    wait_for(lambda: any(host.count("begins", "doubtful") for host in hosts), "a host has its turn")
    other, canary = sorted(hosts, key=lambda host: host.count("begins", "doubtful"))

    ci.ctl("rollout", "pause", PREFIX)
    (canary.folder / "hold-doubtful").unlink()
    canary.wait_until_settled("doubtful")
    wait_until_paused(ci, other)

    ci.ctl("undo", str(doubtful.change), "--wait")
    doubtful.finish(5)
    assert canary.read() == "first"
    assert other.count("begins", "doubtful") == 0

    good = ci.start_job(value="good")
    for host in hosts:
        wait_until_paused(ci, host)
    good.wait_for_text("paused")
    ci.ctl("rollout", "unpause", PREFIX)
    good.finish(0)
    assert [host.read() for host in hosts] == ["good", "good"]


def test_a_pause_needs_the_right_to_write_is_recorded_and_clears_no_halt(programs, processes):
    ci = Pipeline(programs, processes)
    host = ci.add_host("w1")
    as_reader = ci.member.to_client_options(ci.fleet.add_client("viewer", "reader"))
    ci.ctl("apply", ci.commit(value="bad"), "--wait", status=5)

    for command, is_paused in ("pause", True), ("unpause", False):
        assert "credentials" in ci.fleet.ctl(*as_reader, "rollout", command, PREFIX, status=4)
        assert bool(ci.read_rollout().get("pausedAt")) != is_paused

        ci.ctl("rollout", command, PREFIX)
        assert bool(ci.read_rollout().get("pausedAt")) == is_paused
        entry = json.loads(ci.member.ctl("-o", "json", "history"))["changes"][0]
        assert (entry["action"], entry["by"]) == (f"rollout {command}", "ci")

    assert "halted" in ci.ctl("rollout", "wait", PREFIX, status=5)
    assert host.count("begins", "bad") == 1


def test_only_root_ends_a_pause_that_root_has_begun_or_joined(programs, processes):
    ci = Pipeline(programs, processes)
    ci.add_host("w1")

    for callers in (ci.member, ci), (ci, ci.member):
        for caller in callers:
            caller.ctl("rollout", "pause", PREFIX)
        assert "only root" in ci.ctl("rollout", "unpause", PREFIX, status=4)
        assert ci.read_rollout().get("pausedAt")

        ci.member.ctl("rollout", "unpause", PREFIX)
        assert not ci.read_rollout().get("pausedAt")
