"""A change of a hook in a key takes turns and rolls back like a change of its values. Needs root."""

import pytest
from fixture.hook_group import HookGroup, to_step
from fixture.keys_file import PREFIX
from fixture.processes import TIMEOUT, wait_for


@pytest.fixture(params=["v2", "v3"])
def pair(programs, processes, request):
    return HookGroup(programs, processes, request.param, size=2)


def test_each_change_runs_only_the_steps_that_it_needs(pair):
    for host in pair.hosts:
        host.file.write_text("A1")
    assert pair.change(pair.to_hook()) == []

    assert sorted(pair.change(pair.to_hook("B"), "2")) == pair.on_each("start", "B2")
    assert sorted(pair.change(pair.to_hook("B", "restart"), "2")) == pair.on_each("restart", "B2")

    verified = pair.to_hook("B", "restart", verify=to_step("probe"))
    assert set(pair.change(verified, "2")) == set(pair.on_each("probe", "B2"))
    assert pair.change(verified + "\n# A comment.", "2") == []

    retiring = pair.to_hook(command="stop", templates=None, on_failure=None, once=True)
    assert sorted(pair.change(retiring, "2")) == pair.on_each("stop", "B2")
    assert pair.change(None, "3") == []
    assert [host.read() for host in pair.hosts] == ["B2", "B2"]
    wait_for(lambda: not pair.list_rollouts(), "both hosts leave the rollout", interval=0.3)


def test_a_wrong_hook_stops_at_one_host_even_if_it_drops_the_safeguards(pair):
    pair.change(pair.to_hook())
    pair.flag("fail-wrong")

    templates = [pair.to_template("B"), pair.to_template(name="added.conf")]
    steps = pair.change(pair.to_hook(command="wrong", templates=templates, rollout=None, on_failure=None), "2", status=5)
    first = steps[0][0]
    assert steps == [(first, "wrong", "B2"), (first, "start", "A1")]
    assert not any((host.folder / "added.conf").exists() for host in pair.hosts)

    for wrong in {"verify": to_step("wrong"), "verify_timeout": 3}, {"check": to_step("wrong")}:
        pair.change(pair.to_hook())
        steps = pair.change(pair.to_hook(**wrong), status=5)
        assert set(steps) == {(steps[0][0], "wrong", "A1")}


def test_the_undo_returns_an_updated_host_when_the_second_one_is_broken(pair):
    pair.change(pair.to_hook())
    gates = pair.flag("hold-restart")

    job = pair.start_change(pair.to_hook(command="restart"))
    [first] = wait_for(lambda: [host for host in pair.hosts if host.count("restart", "A1")], "one host begins")
    [second] = [host for host in pair.hosts if host is not first]
    second.flag("fail-restart")
    for gate in gates:
        gate.unlink()

    assert job.wait(2 * TIMEOUT) == 5
    first.wait_for_count("start", "A1", 2)
    expected = [(first, "restart"), (second, "restart"), (second, "start"), (first, "start")]
    assert pair.read_steps()[2:] == [(host.name, step, "A1") for host, step in expected]


def test_a_hook_with_another_key_moves_to_its_rollout_after_it_has_passed(pair):
    pair.change(pair.to_hook())
    pair.put("/config/new/value", "9")
    gates = pair.flag("hold-start")

    job = pair.start_change(pair.to_hook(key="/config/new", templates=[pair.to_template(key="/config/new")]))
    wait_for(lambda: any(host.count("start", "A9") for host in pair.hosts), "one host begins")
    assert pair.list_rollouts() == {PREFIX: 2}
    for gate in gates:
        gate.unlink()

    assert job.wait(2 * TIMEOUT) == 0
    wait_for(lambda: pair.list_rollouts() == {"/config/new": 2}, "both hosts move", interval=0.3)
    assert sorted(pair.read_steps()[2:]) == pair.on_each("start", "A9")


@pytest.mark.parametrize(("api", "crashes"), [("v2", True), ("v3", False)])
def test_a_removed_hook_first_rolls_back_with_the_previous_command(programs, processes, api, crashes):
    group = HookGroup(programs, processes, api)
    [host] = group.hosts
    group.change(group.to_hook())
    host.flag("fail-wrong")
    gate = host.flag("hold-wrong")

    group.ctl("apply", group.commit(group.to_hook("B", "wrong"), "2"))
    host.wait_for_count("wrong", "B2")
    if crashes:
        host.kill()
    group.ctl("apply", group.commit(None, "2"))
    if crashes:
        host.start()

    wait_for(lambda: "was removed" in host.read_log(), "the host sees the removal")
    gate.unlink()
    wait_for(lambda: not (host.state / "hooks-from.json").exists(), "the hook ends")
    assert group.read_steps() == [("w1", "start", "A1"), ("w1", "wrong", "B2"), ("w1", "start", "A1")]


def test_a_wrong_first_version_stops_at_one_host_and_can_be_corrected(pair):
    pair.ctl("apply", pair.commit(None))
    pair.flag("fail-wrong")
    pair.change(pair.to_hook(command="wrong"), status=5)

    for host in pair.hosts:
        wait_for(lambda host=host: not (host.state / "hooks-from.json").exists(), "the undo removes the hook")
    # The rollback removes the new file, and runs the command again.
    [(host, *first), second] = pair.read_steps()
    assert (first, second) == (["wrong", "A1"], (host, "wrong", ""))

    # That command has failed too, so the host first completes its rollback with the corrected one.
    assert sorted(pair.change(pair.to_hook())) == sorted([(host, "start", ""), *pair.on_each("start", "A1")])


def test_a_rollback_that_a_crash_has_interrupted_needs_no_cluster(programs, processes):
    group = HookGroup(programs, processes, "v3")
    [host] = group.hosts
    group.change(group.to_hook())
    host.flag("fail-wrong")
    gate = host.flag("hold-start")

    group.ctl("apply", group.commit(group.to_hook("B", "wrong"), "2"))
    host.wait_for_count("start", "A1", 2)
    host.kill()
    group.member.stop()
    gate.unlink()

    host.start().wait_for_count("start", "A1", 3)
    assert host.count("wrong", "A1") == 0
