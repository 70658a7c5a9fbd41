"""A hook's `prepare` runs once, before a change touches its host. Needs root."""

import json
import shutil

import pytest
from fixture.hook_group import HookGroup, to_step
from fixture.pipeline import Pipeline
from fixture.processes import TIMEOUT, wait_for


def list_fetches(steps):
    return sorted(step for step in steps if step[1].startswith("fetch"))


@pytest.mark.parametrize("api", ["v2", "v3"])
def test_a_changed_text_runs_before_the_files_unless_an_undo_brings_it_back(programs, processes, api):
    group = HookGroup(programs, processes, api)
    first, second, third = (group.to_hook(prepare=to_step(f"fetch{number}")) for number in (1, 2, 3))

    assert group.change(first) == [("w1", "fetch1", ""), ("w1", "start", "A1")]
    assert group.change(first, "2") == [("w1", "start", "A2")]
    assert group.change(second, "2") == [("w1", "fetch2", "A2"), ("w1", "start", "A2")]

    before = list_fetches(group.read_steps())
    change = json.loads(group.ctl("-o", "json", "history", "/hooks"))["changes"][0]
    group.ctl("undo", str(change["id"]), "--wait")
    assert list_fetches(group.read_steps()) == before

    assert group.change(third, "3") == [("w1", "fetch3", "A2"), ("w1", "start", "A3")]
    assert group.change(first, "4") == [("w1", "fetch1", "A3"), ("w1", "start", "A4")]

    group.flag("fail-wrong")
    wrong = group.to_hook(command="wrong", prepare=to_step("fetch4"))
    assert group.change(wrong, "5", status=5) == [("w1", "fetch4", "A4"), ("w1", "wrong", "A5"), ("w1", "start", "A4")]


def test_an_undo_does_not_run_the_earlier_text_on_a_host_that_joined_later(programs, processes):
    group = HookGroup(programs, processes, "v2")
    for value in "12":
        group.change(group.to_hook(prepare=to_step(f"fetch{value}")), value)
    change = json.loads(group.ctl("-o", "json", "history", "/hooks"))["changes"][0]
    late = group.add_host("w2")
    late.wait_until_settled("A2")

    group.ctl("undo", str(change["id"]), "--wait")
    late.wait_until_settled("A1")
    assert [step for host, step, _ in group.read_steps() if host == "w2"] == ["fetch2", "start", "start"]


def test_it_does_not_run_again_after_the_cluster_has_lost_its_keys(programs, processes):
    group = HookGroup(programs, processes, "v2")
    [host] = group.hosts
    backup = processes.folder / "backup"
    group.ctl("snapshot", "save", backup)
    hook = group.to_hook(prepare=to_step("fetch"))
    group.change(hook)

    group.fleet.restore(backup)
    group.ctl("apply", group.commit(hook, "2"))
    host.wait_until_settled("A2")
    assert list_fetches(group.read_steps()) == [("w1", "fetch", "")]


def test_the_canary_prepares_alone_and_repeats_it_after_a_crash_and_a_failure_restarts_nothing(programs, processes):
    pair = HookGroup(programs, processes, "v2", size=2)
    wide = {"at-once": 2}
    gates = pair.flag("hold-fetch")

    job = pair.start_change(pair.to_hook(prepare=to_step("fetch"), rollout=wide))
    [canary] = wait_for(lambda: [host for host in pair.hosts if host.count("fetch", "")], "a host prepares")
    [other] = [host for host in pair.hosts if host is not canary]
    wait_for(lambda: "waiting for its turn" in other.read_log(), "the other host waits")
    assert pair.read_steps() == [(canary.name, "fetch", "")]

    canary.kill()
    for gate in gates:
        gate.unlink()
    canary.start()
    assert job.wait(2 * TIMEOUT) == 0, processes.read_log("apply")
    assert [host.count("fetch", "") for host in (canary, other)] == [2, 1]

    failing = to_step("fetch") + "; echo no such $((400 + 4)) release; exit 7"
    steps = pair.change(pair.to_hook(prepare=failing, rollout=wide), "2", status=5)
    assert set(steps) == {(steps[0][0], "fetch", "A1")}
    assert "prepare: exit 7" in processes.read_log("apply")
    assert "no such 404 release" in processes.read_log("apply")


def test_it_may_create_the_owner_the_directory_and_the_check(programs, processes):
    ci = Pipeline(programs, processes)
    host = ci.add_host("w1")
    host.kill()

    # The hook service gets a private copy of the user database.
    shutil.copy("/etc/passwd", host.folder)
    host.wrapper = ["unshare", "--mount", "sh", "-c", 'mount --bind passwd /etc/passwd && exec "$@"', "sh"]
    file = host.folder / "shop/shop.conf"
    settings = {"rollout": {"at-once": 1}, "check": "shop/check", "templates": [{"dest": str(file), "inline": "open", "owner": "shop"}]}

    host.configure(prepare="mkdir -p shop && ln -sf /bin/true shop/check", **settings).start()
    wait_for(lambda: 'user "shop" not found; create it before' in host.read_log(), "the hook names the missing owner")
    assert not file.exists()
    assert "create-dirs" not in host.read_log()

    host.configure(prepare="echo shop:x:4242:4242::/:/bin/false >>passwd", **settings)
    host.wait_for_count("serves", "first", 2)
    assert (file.read_text(), file.stat().st_uid) == ("open", 4242)
    assert (host.folder / "passwd").read_text().count("shop:x") == 1
