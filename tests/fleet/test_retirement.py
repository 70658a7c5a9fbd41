"""Removed hooks: what is pruned, what stays, and who says so. Needs root."""

import json

import pytest
from fixture.backends import QUICK_ANNOUNCER, Site
from fixture.fleet import write_private
from fixture.hook_group import HOOKS, OTHER_HOOKS, HookGroup
from fixture.processes import wait_for

# A reload that logs the files which it has loaded. It waits while `hold` exists.
RELOAD = 'echo "$HOST reload $(echo *.conf)" >>"$JOURNAL"; while [ -e hold ]; do sleep 0.05; done'


@pytest.fixture
def group(programs, processes):
    return HookGroup(programs, processes, "v2")


def commit(group, **hooks):
    return group.write({"value": "1"}, others={HOOKS: hooks})


def to_pruning_hook(group, *names, **settings):
    templates = [group.to_template(name=name) for name in names]
    hook = json.loads(group.to_hook(templates=templates, prune=True, **settings))
    return json.dumps(hook | {"command": RELOAD})


def list_files(host):
    return sorted(path.name for path in host.folder.glob("*.conf"))


@pytest.mark.parametrize("api", ["v2", "v3"])
def test_a_split_hook_keeps_its_files_and_a_removed_one_only_the_older_ones(programs, processes, api):
    group = HookGroup(programs, processes, api)
    [host] = group.hosts
    older = host.flag("older.conf")
    group.change(to_pruning_hook(group, "cert.conf", "site.conf", "older.conf"))

    tls = to_pruning_hook(group, "cert.conf", "older.conf")
    site = to_pruning_hook(group, "site.conf", after=["tls"], verify="test -e site.conf")
    group.ctl("apply", commit(group, tls=tls, site=site), "--wait")
    assert len(group.read_steps()) == 1

    done = group.attempt("apply", commit(group), "--wait")
    assert done.returncode == 0, done
    assert [files for _, _, files in group.read_steps()[1:]] == ["cert.conf older.conf", "older.conf"]
    assert f"removes {group.shared}/site.conf, except what the hook is not known to have created" in done.stdout

    warning = f"the removed hook tls has left {group.shared}/older.conf;"
    assert warning in done.stderr
    assert warning in group.member.diagnose()
    older.unlink()
    wait_for(lambda: warning not in group.member.diagnose(), "the warning ends", interval=1)


def test_a_failed_retirement_fails_the_change_and_goes_on_after_a_crash(group):
    [host] = group.hosts
    hook = to_pruning_hook(group, "app.conf", check="test -e app.conf -o ! -e needed")
    group.change(hook)
    needed = host.flag("needed")

    assert group.change(None, status=5) == []
    assert "not retired: the check" in group.processes.read_log("apply")
    host.wait_for("up to date", "A1")

    # The host misses the second removal, and then crashes in the reload.
    host.kill()
    needed.unlink()
    gate = host.flag("hold")
    group.ctl("apply", group.commit(None))
    host.start().wait_for_count("reload", "*.conf")
    host.kill()
    gate.unlink()
    host.start().wait_for_count("reload", "*.conf", 2)


def test_a_hook_that_is_removed_while_its_service_is_dead_leaves_the_report(group):
    [host] = group.hosts

    def is_reported():
        return '"name":"brief"' in group.ctl("-o", "json", "host", "show", host.name)

    # Repeat, because the removal races with the first report of the new process.
    for _ in range(5):
        group.ctl("apply", commit(group, brief=group.to_hook()), "--wait")
        assert is_reported()

        host.kill()
        group.ctl("apply", commit(group))
        host.start()
        wait_for(lambda: not is_reported(), "the report drops the hook", interval=0.5)


def test_without_prune_only_an_automatic_undo_removes_files(group):
    [host] = group.hosts
    group.change(group.to_hook())
    extended = group.to_hook(templates=[group.to_template(), group.to_template(name="extra.conf")])
    # The new hook fails only after the other one has passed with its new file.
    failing = group.to_hook(command="wrong", templates=[group.to_template(name="new.conf")], after=["app"])
    host.flag("fail-wrong")

    group.ctl("apply", commit(group, **{"app.yaml": extended, "new": failing}), "--undo-on-failure", status=5)
    assert list_files(host) == ["app.conf"]

    group.change(extended)
    done = group.attempt("apply", group.commit(group.to_hook()), "--wait")
    assert f"leaves {group.shared}/extra.conf" in done.stdout
    assert f"has left {group.shared}/extra.conf" in done.stderr

    assert group.change(None) == []
    assert list_files(host) == ["app.conf", "extra.conf"]


def test_the_files_that_an_event_hook_inherits_are_named(group):
    group.change(group.to_hook(prune=True))
    group.change(json.dumps({"key": "/config/app", "command": "true"}))

    warning = f"has left {group.shared}/app.conf"
    wait_for(lambda: warning in group.member.diagnose(), "doctor names the file", interval=0.5)


def test_the_announcer_that_a_move_without_prune_leaves_is_named(group):
    announcer = group.to_template(name="announce.d/shop.conf") | {"create-dirs": True}
    group.change(group.to_hook(templates=[announcer], rollout=None, healthy_for=None))

    write_private(group.hosts[0].folder / "hooks.d/hooks-from", f"prefixes: [{OTHER_HOOKS}]\n")
    wait_for(lambda: "(the announcer etcd-announce@shop)" in group.member.diagnose(), "doctor names the announcer", interval=0.5)


def test_a_move_to_a_hook_of_the_same_name_prunes_without_a_failure(group):
    [host] = group.hosts
    group.change(group.to_hook(prune=True, templates=[group.to_template(), group.to_template(name="production.conf")]))
    group.ctl("apply", group.write({"value": "1"}, others={"/hooks/staging": {"app": group.to_hook("B", prune=True)}}))

    write_private(host.folder / "hooks.d/hooks-from", "prefixes: [/hooks/staging]\n")
    host.wait_until_settled("B1")
    assert list_files(host) == ["app.conf"]
    assert "starting again" not in host.read_log()


def test_a_restore_and_an_invalid_successor_retire_nothing_but_a_move_does(group):
    [host] = group.hosts
    other = to_pruning_hook(group, "other.conf")
    group.ctl("apply", commit(group, other=other), "--wait")
    backup = group.processes.folder / "backup"
    group.ctl("snapshot", "save", backup)
    group.ctl("apply", commit(group, other=other, app=group.to_hook(prune=True)), "--wait")

    group.fleet.restore(backup)
    wait_for(lambda: "no record of its removal" in host.read_log(), "the host sees the restore")

    group.put(f"{OTHER_HOOKS}/renamed", other + "}")
    write_private(host.folder / "hooks.d/hooks-from", f"prefixes: [{OTHER_HOOKS}]\n")
    wait_for(lambda: "may take over its files" in group.ctl("host", "show", "w1"), "the retirement waits", interval=0.5)
    assert list_files(host) == ["app.conf", "other.conf"]

    group.ctl("rm", f"{OTHER_HOOKS}/renamed")
    host.wait_for_count("reload", "app.conf")


def test_a_deleted_hook_file_is_retired_without_its_restart(group):
    [host] = group.hosts
    group.put("/config/app/value", "1")
    host.configure(prune=True).wait_until_settled("1")

    aside = host.hook_file.rename(host.hook_file.with_suffix(".yaml.off"))
    wait_for(lambda: "removed hook app has left" in group.member.diagnose(), "the file stays", interval=0.5)
    aside.rename(host.hook_file)
    host.wait_for("up to date", "1")

    host.kill()
    host.hook_file.unlink()
    host.start()
    wait_for(lambda: "retired" in host.read_log(), "the hook is retired")
    assert host.read() is None
    assert host.read_journal() == [("w1", "begins", "1"), ("w1", "serves", "1")]


def test_an_unwritable_file_is_reported_although_its_content_is_right(group):
    [host] = group.hosts
    host.kill()
    host.file.write_text("A1")
    host.wrapper += ["sh", "-c", 'mount -o remount,bind,ro "$0" && exec "$@"', group.shared]
    host.start()

    for value, status in [("1", 0), ("2", 5)]:
        done = group.attempt("apply", group.commit(group.to_hook(), value), "--wait")
        assert done.returncode == status, done
        assert f"cannot write {group.shared}/app.conf: Read-only file system" in done.stderr
        assert "ReadWritePaths=" in done.stderr


def test_an_opaque_command_needs_a_retire_command_or_causes_a_warning(group):
    warning = "the removed hook app has not reloaded its program"

    group.change(group.to_hook(prune=True, retire_command=RELOAD))
    assert group.change(None) == [("w1", "reload", "*.conf")]
    assert warning not in group.processes.read_log("apply")

    group.change(group.to_hook(prune=True))
    assert group.change(None) == []
    assert warning in group.processes.read_log("apply")
    assert warning in group.member.diagnose()


@pytest.mark.parametrize(("size", "settings"), [(2, {}), (3, {"min_healthy": "majority"})])
def test_a_host_keeps_an_instance_that_the_remaining_hosts_need(programs, processes, size, settings):
    site = Site(programs, processes, "v2", size)
    for backend in site.backends:
        backend.file.unlink()
    leaving, failed, *others = site.start_hooks(services=["web"], prune=True, **settings)
    fault = failed.flag("down")
    site.wait_for_health("failed", failed)

    leaving.hook_file.unlink()
    reason = f"/services/web needs {size - 1} healthy, and has {size - 2}"
    wait_for(lambda: reason in site.ctl("host", "show", "w1"), "the retirement waits", interval=0.5)
    assert leaving.file.exists()

    fault.unlink()
    wait_for(lambda: not leaving.file.exists(), "the repair lets the host leave")

    for backend in failed, *others:
        backend.hook_file.unlink()
    wait_for(lambda: not any(backend.file.exists() for backend in site.backends), "the hook leaves all hosts")


def test_a_manual_undo_that_restores_a_file_keeps_an_instance_that_the_other_host_needs(programs, processes):
    pair = HookGroup(programs, processes, "v2", size=2)
    leaving, keeper = pair.hosts
    leaving.file.write_text("packaged")
    for host in pair.hosts:
        announce = ["announce", *QUICK_ANNOUNCER, "--check", "test ! -e down", f"/services/web/{host.name}", host.name]
        processes.start(f"{host.name}-announcer", *host.etcdctl, *announce, cwd=host.folder)
    wait_for(lambda: pair.attempt("ls", "/services/web").stdout.count("/services/web/") == 2, "both are announced", interval=0.5)

    # The second host has the hook as a file, so the undo does not take it away there.
    hook = pair.to_hook(services=["web"], prune=True)
    pair.ctl("apply", pair.commit(None))
    keeper.kill()
    (keeper.folder / "hooks.d/hooks-from").unlink()
    write_private(keeper.hook_file, hook)
    keeper.start().wait_until_settled("A1")
    pair.ctl("apply", pair.commit(hook))
    leaving.wait_until_settled("A1")

    fault = keeper.flag("down")
    wait_for(lambda: "/services/web/w2" not in pair.ctl("ls", "/services/web"), "the instance fails", interval=0.5)
    change = json.loads(pair.ctl("-o", "json", "history", HOOKS))["changes"][0]
    pair.ctl("undo", str(change["id"]), "--force")
    wait_for(lambda: "needs 1 healthy, and has 0" in pair.ctl("host", "show", "w1"), "the retirement waits", interval=0.5)
    assert leaving.read() == "A1"

    fault.unlink()
    wait_for(lambda: leaving.read() == "packaged", "the repair lets the host restore its file")
