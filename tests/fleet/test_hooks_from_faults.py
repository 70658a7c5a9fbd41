"""A host keeps its last good hooks while their keys are unusable. Needs root."""

import json
import shutil
from pathlib import Path

import pytest
from fixture.fleet import write_private
from fixture.hook_group import HOOKS, OTHER_HOOKS, HookGroup
from fixture.hooks import HookHost
from fixture.keys_file import PREFIX
from fixture.processes import run, wait_for

KEY = f"{HOOKS}/app.yaml"
VALUE = f"{PREFIX}/value"


@pytest.fixture(params=["v2", "v3"])
def group(programs, processes, request):
    group = HookGroup(programs, processes, request.param)
    group.change(group.to_hook())
    return group


def wait_for_source(host, text):
    path = host.state / "hooks-from.status"
    wait_for(lambda: path.exists() and text in path.read_text(), f"hooks-from shows {text!r}")


def list_sources(host):
    listed = host.hook("list", "--dir", host.hook_file.parent, "-o", "json")
    return {hook["name"]: hook.get("source") for hook in json.loads(listed)}


def test_an_invalid_hook_holds_back_the_values_until_it_is_corrected(group):
    [host] = group.hosts
    group.put(KEY, "key: /config/app\ncommand: x\nverfy: x\n")
    group.put(VALUE, "2")
    host.wait_for("held", "A1", "line 3")

    host.kill()
    host.start().wait_for("held", "A1", "line 3")
    wait_for_source(host, "line 3")
    assert f"{KEY}: invalid hook: line 3" in host.hook("check", "--dir", host.hook_file.parent, status=1)

    group.change(group.to_hook("B"), "2")
    assert group.read_steps() == [("w1", "start", "A1"), ("w1", "start", "B2")]


def test_a_local_hook_wins_and_a_namesake_does_not(group):
    [host] = group.hosts
    host.configure().wait_for("up to date", "1")
    wait_for_source(host, "shadowed")
    assert list_sources(host) == {"app": None}

    host.hook_file.unlink()
    host.wait_for("up to date", "A1")
    assert list_sources(host)["app"].endswith(KEY)

    group.ctl("apply", group.write({"value": "1"}, others={OTHER_HOOKS: {"log": "{key: /config/x, command: 'true'}"}}))
    group.put(f"{OTHER_HOOKS}/app", group.to_hook("B"))
    wait_for_source(host, "duplicate")
    group.put(VALUE, "2")
    host.wait_for("up to date", "A2")

    (host.folder / "hooks.d/hooks-from").unlink()
    wait_for(lambda: not list(host.state.glob("*.status")), "all hooks end")
    assert list_sources(host) == {}
    assert host.read() == "A2"


def test_a_host_that_may_not_read_its_hooks_keeps_running_them(group):
    [host] = group.hosts
    group.ctl("role", "revoke", "worker", "--path", "/hooks/*", "--read")
    group.put(VALUE, "2")
    host.wait_for("up to date", "A2")
    wait_for_source(host, "permission denied")

    host.kill()
    group.put(VALUE, "3")
    host.start().wait_for("up to date", "A3")

    group.ctl("role", "grant", "worker", "--path", "/hooks/*", "--read")
    group.ctl("apply", group.commit(group.to_hook("B"), "4"))
    host.wait_for("up to date", "B4")
    assert [content for _, _, content in group.read_steps()] == ["A1", "A2", "A3", "B4"]


@pytest.mark.parametrize(("api", "accepts"), [("v2", True), ("v3", False)])
def test_hooks_outlast_a_boot_without_a_cluster_and_an_empty_new_one(programs, processes, api, accepts):
    group = HookGroup(programs, processes, api, size=0)
    host = group.add_host("n1", group.member)
    hook = group.to_hook(templates=[group.to_template() | {"dest": str(host.file)}])
    group.ctl("apply", group.commit(hook))
    host.wait_for("up to date", "A1")

    host.kill()
    group.member.stop()
    host.file.unlink()
    host.hook("write", "app", "--dir", host.hook_file.parent)
    host.start().wait_for("waiting for the cluster", "A1")

    shutil.rmtree(group.member.data)
    group.fleet.start_member(group.member).wait_until_served()
    wait_for_source(host, '"held"')
    host.wait_for("held", "A1")

    if accepts:
        host.hook("accept", "hooks-from")
        wait_for(lambda: not (host.state / "hooks-from.json").exists(), "the hook is removed")
        assert host.read() == "A1"
    else:
        group.ctl("apply", group.commit(hook, "2"))
        host.wait_for("up to date", "A2")


@pytest.mark.parametrize("api", ["v2", "v3"])
def test_only_a_keys_file_ends_the_hold_of_other_hooks_in_a_new_cluster(programs, processes, api):
    group = HookGroup(programs, processes, api, size=0)
    host = group.add_host("n1", group.member)
    group.ctl("apply", group.commit(group.to_hook()))
    host.wait_for("up to date", "A1")

    group.member.stop()
    shutil.rmtree(group.member.data)
    group.fleet.start_member(group.member).wait_until_served()
    wait_for_source(host, '"held"')

    def list_stored():
        return set(json.loads((host.state / "hooks-from.json").read_text())["hooks"])

    other = json.dumps({"key": "/config/other", "command": "true"})
    group.ctl("history", "--track", HOOKS, "--api", api)
    group.put(f"{HOOKS}/other.yaml", other)
    wait_for(lambda: (host.state / "other.status").exists(), "the other hook runs")
    assert '"held"' in (host.state / "hooks-from.status").read_text()
    assert list_stored() == {"app", "other"}

    group.ctl("apply", group.write({"value": "1"}, others={HOOKS: {"other.yaml": other + "\n"}}))
    wait_for(lambda: list_stored() == {"other"}, "the hook that the file lacks is removed")


def test_a_stored_hook_needs_a_verified_connection_and_the_opt_in(programs, processes):
    group = HookGroup(programs, processes, "v2")
    [host] = group.hosts
    group.change(group.to_hook())
    host.kill()
    group.put(VALUE, "2")

    verified = host.etcdctl
    host.etcdctl = [*verified[:-1], f"http://127.0.0.1:{group.member.port}"]
    host.start().wait_for("failing", "A1", "cannot start")
    wait_for_source(host, "need a verified connection")
    host.kill()

    host.etcdctl = verified
    (host.folder / "hooks.d/hooks-from").unlink()
    assert "no hook to run" in host.hook("run", "--all", "--dir", host.hook_file.parent, status=1)


def test_an_event_hook_can_move_to_another_key(programs, processes):
    group = HookGroup(programs, processes, "v2")
    [host] = group.hosts

    for name in "first", "second":
        group.put(f"/config/{name}", name)
        group.change(json.dumps({"key": f"/config/{name}", "initial": True, "command": "printf $ETCD_WATCH_VALUE >app.conf"}))
        host.wait_for("up to date", name)


def test_format_1_is_read_only_for_the_prefixes_of_the_opt_in(programs, processes):
    host = HookHost(programs, processes, "w1", f"unix://{processes.folder}/none.sock")
    host.state.mkdir(0o755)
    fixture = (Path(__file__).parents[1] / "data/hook-state/hooks-from.json").read_text()
    write_private(host.state / "hooks-from.json", fixture)

    for opt_in, expected in [
        ("{api: v2, prefixes: [/hooks/web]}", {}),
        ("{api: v3, prefixes: [/hooks/we]}", {}),
        ("{api: v3, prefixes: [/hooks/web/]}", {"app": "v3:/hooks/web/app.yaml"}),
    ]:
        write_private(host.folder / "hooks.d/hooks-from", opt_in)
        assert list_sources(host) == expected

    write_private(host.state / "hooks-from.json", fixture.replace('"format":1', '"format":2'))
    assert list_sources(host) == {}


@pytest.mark.parametrize("line", ["prefix: [/hooks]", "prefixes: []", "prefixes: [/]", "prefixes: [/h, /h/a]", "prefixes: [/h/*]"])
def test_a_wrong_opt_in_is_an_error_with_its_line(programs, processes, line):
    write_private(processes.folder / "hooks-from", f"api: v2\n{line}\n")
    options = ["-C", f"unix://{processes.folder}/none.sock", "--dir", processes.folder, "--state-dir", processes.folder]
    assert "hooks-from: error: line 2" in run(programs / "etcdctl", "hook", "check", *options, status=1)
