"""The choice, the hold and the approval of the first host, for hooks outside a site. Needs root."""

import signal
import time

import pytest
from fixture.hook_group import HOOKS, HookGroup
from fixture.keys_file import PREFIX
from fixture.pipeline import BALANCER, Pipeline
from fixture.processes import pause, wait_for
from test_pause import wait_until_paused

REFUSED = 4


def list_beginners(host, value):
    return [name for name, event, begun in host.read_journal() if (event, begun) == ("begins", value)]


@pytest.mark.parametrize("api", ["v2", "v3"])
def test_the_chosen_host_goes_first_although_it_asks_last(programs, processes, api):
    ci = Pipeline(programs, processes, api)
    early, late = ci.add_host("w1"), ci.add_host("w2")
    ci.add_host("w3", BALANCER)

    file = ci.commit(value="second")
    ci.member.ctl("host", "drain", "w1")
    for name in "w1", "w3", "unknown":
        assert f"--first: {name}" in ci.ctl("apply", file, "--first", name, status=REFUSED)
    assert ci.get() == "first"
    ci.member.ctl("host", "resume", "w1")
    ci.ctl("rollout", "wait", PREFIX)

    pause(late.process)
    job = ci.start_job("--first", "w2", value="second")
    wait_for(lambda: ci.read_rollout()["hosts"][0].get("blocker", {}).get("kind") == "chosen-first", "w1 waits for w2")
    late.process.send_signal(signal.SIGCONT)
    job.finish(0)
    assert list_beginners(early, "second") == ["w2", "w1"]


def test_the_chosen_host_goes_first_with_a_new_or_edited_hook_from_a_key(programs, processes):
    group = HookGroup(programs, processes, "v2", 2)

    for command, first in ("added", "w2"), ("edited", "w1"), ("again", "w2"):
        file = group.write({"value": "1"}, others={HOOKS: {"app.yaml": group.to_hook(label=command, command=command)}})
        group.ctl("apply", file, "--wait", "--first", first)
        hosts = [name for name, step, _ in group.hosts[0].read_journal() if step == command]
        assert len(hosts) == 2 and hosts[0] == first


def test_only_the_first_host_holds_for_the_time_of_the_canary(programs, processes):
    ci = Pipeline(programs, processes)
    settings = {"rollout": None, "verify": 'echo "$HOST verifies $(cat app.conf)" >>"$JOURNAL"', "canary_healthy_for": 4}
    hosts = [ci.add_host(name, **settings) for name in ("w1", "w2")]
    ci.ctl("rollout", "wait", PREFIX)

    started = time.monotonic()
    job = ci.start_job("--first", "w2", value="second")
    hosts[0].wait_for_count("begins", "second")
    assert time.monotonic() - started >= 4
    job.finish(0)
    assert hosts[0].count("verifies", "second") < hosts[1].count("verifies", "second")


def test_an_override_lets_one_host_pass_a_pause(programs, processes):
    ci = Pipeline(programs, processes)
    other, canary = ci.add_host("w1"), ci.add_host("w2")
    ci.ctl("rollout", "pause", PREFIX)

    ci.put(f"{PREFIX}/value", "second")
    wait_until_paused(ci, canary)
    ci.member.ctl("rollout", "override", "w2")
    canary.wait_until_settled("second")
    wait_until_paused(ci, other)

    # The override holds for one change only.
    ci.put(f"{PREFIX}/value", "third")
    wait_until_paused(ci, canary)
    assert [other.read(), canary.read()] == ["first", "second"]

    ci.ctl("rollout", "unpause", PREFIX)
    for host in other, canary:
        host.wait_until_settled("third")
