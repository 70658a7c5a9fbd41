"""Hooks from keys between two versions: renamed, halted or interrupted. Needs root."""

import stat

import pytest
from fixture.fleet import Host, request
from fixture.hook_group import HOOKS, HookGroup
from fixture.keys_file import PREFIX
from fixture.processes import wait_for


@pytest.fixture
def group(programs, processes):
    group = HookGroup(programs, processes, "v2")
    group.change(group.to_hook())
    return group


@pytest.fixture
def pair(programs, processes):
    pair = HookGroup(programs, processes, "v2", size=2)
    pair.change(pair.to_hook())
    return pair


def test_the_undo_of_a_failed_rename_runs_the_old_command_on_the_failed_host(pair):
    pair.flag("fail-wrong")
    renamed = pair.write({"value": "2"}, others={HOOKS: {"site.yaml": pair.to_hook("B", "wrong")}})
    pair.ctl("apply", renamed, "--undo-on-failure", status=5)

    steps = pair.read_steps()[2:]
    [failed] = {host for host, _, _ in steps}
    assert steps[-1] == (failed, "start", "A1")


def test_a_renamed_hook_keeps_the_pending_command_across_a_restart(group):
    [host] = group.hosts
    unguarded = group.to_hook(rollout=None, healthy_for=None, on_failure="continue")
    group.change(unguarded)
    fault = host.flag("fail-start")
    group.ctl("apply", group.commit(unguarded, "2"))
    host.wait_for_count("start", "A2")

    # Without its value, the renamed hook claims the file but cannot begin.
    renamed = {HOOKS: {"site.yaml": group.to_hook(command="repair")}}
    group.ctl("apply", group.write({"other": "1"}, others=renamed))
    wait_for(lambda: "site" in [claim.read_text() for claim in host.state.glob(".*.claim")], "the renamed hook claims the file")
    host.kill()
    fault.unlink()

    group.ctl("apply", group.write({"value": "2"}, others=renamed))
    host.start()
    host.wait_for_count("repair", "A2")


def test_a_renamed_hook_waits_for_the_running_command_of_the_old_one(group):
    [host] = group.hosts
    gate = host.flag("hold-start")
    group.ctl("apply", group.commit(group.to_hook(), "2"))
    host.wait_for_count("start", "A2")

    renamed = group.write({"value": "2"}, others={HOOKS: {"site.yaml": group.to_hook()}})
    group.ctl("apply", renamed)
    wait_for(lambda: "was removed" in host.read_log(), "the host sees the rename")
    assert "site.yaml is new" not in host.read_log()

    gate.unlink()
    group.ctl("apply", renamed, "--wait")
    assert group.read_steps() == [("w1", "start", "A1"), ("w1", "start", "A2")]


def test_a_version_that_stops_on_failure_still_rolls_back(group):
    group.flag("fail-wrong")
    wrong = group.to_hook("B", "wrong", rollout=None, healthy_for=None, on_failure="stop")

    group.ctl("apply", group.commit(wrong))
    group.hosts[0].wait_for_count("start", "A1", 2)


def test_an_interrupted_change_rolls_back_while_the_key_is_invalid(group):
    [host] = group.hosts
    gate = host.flag("hold-wrong")
    group.ctl("apply", group.commit(group.to_hook("B", "wrong")))
    host.wait_for_count("wrong", "B1")
    host.kill()
    gate.unlink()

    group.put(f"{HOOKS}/app.yaml", "comand: x")
    host.start().wait_for_count("start", "A1", 2)

    group.ctl("apply", group.write({"value": "2"}), "--wait", status=5)
    assert host.read() == "A1"


def test_a_halted_version_stays_halted_when_the_hosts_may_no_longer_read_it(pair):
    pair.flag("fail-wrong")
    pair.ctl("apply", pair.commit(pair.to_hook("B", "wrong")), "--wait", status=5)
    steps = pair.read_steps()

    pair.ctl("role", "revoke", "worker", "--path", "/hooks/*", "--read")
    pair.ctl("apply", pair.commit(pair.to_hook()))
    for host in pair.hosts:
        wait_for(lambda host=host: "must read all keys" in host.read_log(), f"{host.name} is refused")

    pair.ctl("apply", pair.commit(pair.to_hook(), "2"), "--wait", status=5)
    assert pair.read_steps() == steps

    pair.ctl("role", "grant", "worker", "--path", "/hooks/*", "--read")
    for host in pair.hosts:
        host.wait_for("up to date", "A2")


def test_a_failed_version_leaves_modes_and_foreign_files_as_they_were(pair):
    pair.flag("fail-wrong")
    for host in pair.hosts:
        (host.folder / "other.conf").write_text("packaged")

    templates = [pair.to_template() | {"mode": "0600"}, pair.to_template(name="other.conf")]
    pair.ctl("apply", pair.commit(pair.to_hook(command="wrong", templates=templates)), "--wait", status=5)
    for host in pair.hosts:
        assert stat.S_IMODE(host.file.stat().st_mode) == 0o644
        assert (host.folder / "other.conf").read_text() == "packaged"
    assert [step for _, step, _ in pair.read_steps()[2:]] == ["wrong", "start"]


def test_a_standby_adopts_a_service_and_follows_its_hook(programs, processes):
    group = HookGroup(programs, processes, "v3", size=0)
    fleet = group.fleet
    assert request(group.member.as_root(), "PUT", "/v2/admin/config", {"activeSize": 3})[0] == 200
    *_, standby = (fleet.start_member(Host(fleet, name), "-peers", fleet.peers).wait_until_served() for name in ("n2", "n3", "s1"))
    wait_for(lambda: "standby" in group.ctl("host", "list"), "the standby reports", interval=0.3)

    host = group.add_host("s1", standby)
    group.hosts.append(host)
    wait_for(lambda: group.has_read_hooks(host), "it reports hooks-from", interval=0.3)

    host.file.write_text("A1")
    assert group.change(group.to_hook(templates=[group.to_template() | {"mode": "0640"}])) == []
    assert group.change(group.to_hook("B"), "2") == [("s1", "start", "B2")]


def test_hook_write_accepts_the_previous_files_while_a_version_with_other_paths_waits(programs, processes):
    group = HookGroup(programs, processes, "v2")
    [host] = group.hosts
    old, new = (group.to_template() | {"dest": str(host.folder / name)} for name in ("app.conf", "moved.conf"))
    group.change(group.to_hook(templates=[old]))

    group.ctl("rollout", "pause", PREFIX)
    group.ctl("apply", group.commit(group.to_hook(templates=[new])))
    wait_for(lambda: "moved.conf" in (host.state / "hooks-from.json").read_text(), "the host stores the new version")

    host.kill()
    group.member.stop()
    host.hook("write", "app", "--dir", host.hook_file.parent)
    assert host.read() == "A1"
    assert not (host.folder / "moved.conf").exists()
