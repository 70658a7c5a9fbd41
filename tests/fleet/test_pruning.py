"""What leaves a hook leaves its hosts. Needs root."""

import json
import os
import re
from pathlib import Path

import pytest
from fixture.hook_group import HOOKS, HookGroup
from fixture.hooks import HookHost
from fixture.processes import wait_for


def list_files(host):
    return sorted(path.stem for path in host.folder.glob("*.conf"))


def to_templates(group, *names):
    return [group.to_template(name=f"{name}.conf") for name in names]


def test_a_file_is_renamed_restored_moved_and_removed(programs, processes):
    group = HookGroup(programs, processes, "v2")
    [host] = group.hosts
    (host.folder / "packaged.conf").write_text("packaged")

    def to_hook(*names, **settings):
        return group.to_hook(templates=to_templates(group, *names), prune=True, **settings)

    group.change(to_hook("app", "shop", "admin", "packaged"))
    assert group.change(to_hook("app", "store", "admin")) == group.on_each("start", "A1")
    assert list_files(host) == ["admin", "app", "packaged", "store"]
    assert Path(f"{host.state}/removed{group.shared}/shop.conf~").read_text() == "A1"

    assert group.change(to_hook("app", "store", check="test -e admin.conf"), status=5) == []
    assert list_files(host) == ["admin", "app", "packaged", "store"]

    for other, expected in [(["admin"], ["admin", "app", "packaged"]), ([], ["app", "packaged"])]:
        assert not Path(f"{host.state}/removed{group.shared}/admin.conf~").exists()
        hooks = {"app.yaml": to_hook("app"), "other.yaml": group.to_hook(templates=None, files=to_templates(group, *other), prune=True)}
        group.ctl("apply", group.write({"value": "1"}, others={HOOKS: hooks}), "--wait")
        assert list_files(host) == expected


def test_an_undo_removes_a_new_file_where_it_had_passed(programs, processes):
    pair = HookGroup(programs, processes, "v2", size=2)
    # Only the first host passes with the new file.
    check = f"test ! -e beta.conf || mkdir {processes.folder}/passed"
    pair.change(pair.to_hook(check=check))

    steps = pair.change(pair.to_hook(check=check, templates=to_templates(pair, "app", "beta")), status=5)
    assert [list_files(host) for host in pair.hosts] == [["app"], ["app"]]
    assert steps == [steps[0]] * 2


def plant_packaged_paths(group):
    """Give each host a file and a link, and return the items that displace them."""
    for host in group.hosts:
        (host.folder / "default").symlink_to("cron")
        (host.folder / "cron").write_text("packaged")
        (host.folder / "cron").chmod(0o640)
        os.chown(host.folder / "cron", 1, 2)
    return [group.to_template(name="cron") | {"mode": "0600", "owner": "root"}, {"dest": str(group.shared / "default"), "absent": True}]


def assert_packaged_paths(group):
    for host in group.hosts:
        assert (host.folder / "cron").read_text() == "packaged"
        found = (host.folder / "cron").stat()
        assert (found.st_mode & 0o777, found.st_uid, found.st_gid) == (0o640, 1, 2)
        assert os.readlink(host.folder / "default") == "cron"


@pytest.mark.parametrize("prune", [None, True])
def test_the_undo_of_an_edit_restores_displaced_paths(programs, processes, prune):
    pair = HookGroup(programs, processes, "v2", size=2)
    files = plant_packaged_paths(pair)
    # Only the first host passes without the link. The command logs the file that it finds.
    settings = {"check": f"test -L default || mkdir {processes.folder}/passed", "command": "$(cat cron)", "prune": prune}
    pair.change(pair.to_hook(**settings))

    steps = pair.change(pair.to_hook(files=files, **settings), status=5)
    assert_packaged_paths(pair)
    assert [step[1] for step in steps] == ["A1", "packaged"]

    [untouched] = [host for host in pair.hosts if host.name != steps[0][0]]
    assert "has left" not in untouched.read_log()


@pytest.mark.parametrize("name", ["app.yaml", "added.yaml"])
def test_a_manual_undo_restores_displaced_paths_or_names_what_it_leaves(programs, processes, name):
    group = HookGroup(programs, processes, "v2")
    [host] = group.hosts
    files = plant_packaged_paths(group)

    def apply_and_undo(items, **settings):
        """Add the items to the hook `app` or as a hook of their own, and return the warnings of the undo."""
        group.change(group.to_hook(**settings))
        templates = None if name == "added.yaml" else [group.to_template()]
        hooks = {"app.yaml": group.to_hook(**settings), name: group.to_hook(templates=templates, files=items, **settings)}
        applied = group.attempt("-o", "json", "apply", group.write({"value": "1"}, others={HOOKS: hooks}), "--wait")
        undone = group.attempt("undo", str(json.loads(applied.stdout)["change"]["id"]), "--wait")
        assert applied.returncode == undone.returncode == 0, (applied, undone)
        return undone.stderr

    new = group.to_template(name="new.conf")
    for items, prune in (files, None), ([*files, new], True):
        assert "the undo has" not in apply_and_undo(items, prune=prune)
        assert_packaged_paths(group)
        assert list_files(host) == ["app"]

    # Without `prune` the new file stays, and the originals might conflict with it.
    printed = apply_and_undo([*files, new])
    assert f"the undo has left {group.shared}/new.conf on w1\n" in printed
    copies = dict(re.findall(rf"not restored {group.shared}/(\w+) on w1; the original is saved there as (\S+)", printed))
    assert (host.folder / copies["cron"]).read_text() == "packaged"
    assert os.readlink(host.folder / copies["default"]) == "cron"


def test_an_undo_to_a_hook_without_files_removes_and_restores(programs, processes):
    pair = HookGroup(programs, processes, "v2", size=2)
    files = plant_packaged_paths(pair)
    pair.change(pair.to_hook(command="$(cat cron)", templates=None, once=True, on_failure=None))

    # Only the first host passes with the files.
    check = f"test -e passed || {{ mkdir {processes.folder}/passed && touch passed; }}"
    steps = pair.change(pair.to_hook(command="$(cat cron)", files=files, check=check), status=5)
    assert_packaged_paths(pair)
    assert [list_files(host) for host in pair.hosts] == [[], []]
    assert [step[1] for step in steps if step[0] == steps[0][0]] == ["A1", "packaged"]


def test_the_undo_of_an_added_hook_restores_displaced_paths(programs, processes):
    group = HookGroup(programs, processes, "v2")
    files = plant_packaged_paths(group)
    group.change(group.to_hook())

    # The added hook creates no path. It passes, and then the other hook fails the change.
    added = group.to_hook(templates=None, files=files, command="reload-$(cat cron)")
    hooks = {"added.yaml": added, "app.yaml": group.to_hook("B", after=["added"], check="false")}
    applied = group.attempt("apply", group.write({"value": "1"}, others={HOOKS: hooks}), "--undo-on-failure")
    assert applied.returncode == 5, applied.stderr
    assert_packaged_paths(group)
    assert [step[1] for step in group.read_steps()] == ["start", "reload-A1", "reload-packaged"]


def test_all_kinds_of_paths_are_rolled_back_and_repaired(programs, processes, start_cluster):
    host = HookHost(programs, processes, "h", start_cluster(size=1, election_ms=None).members[0].client_url)
    www, data, link, default = (host.folder / name for name in ("www", "data", "link", "default"))
    default.write_text("packaged")
    host.put("one")
    host.put("index", "www/index")
    host.put("style", "www/css/style")
    kinds = {www: {"copy-dir": "/config/app/www"}, data: {"directory": True, "owner": "daemon", "mode": "0750"}}
    kinds |= {link: {"link": "www"}, default: {"absent": True}}
    files = [{"dest": str(dest), **kind} for dest, kind in kinds.items()]
    host.configure(files=files, prune=True, command="test -e www/css/style").start()

    def is_right():
        has_link = link.is_symlink() and os.readlink(link) == "www"
        has_directory = (data.owner(), data.stat().st_mode & 0o777) == ("daemon", 0o750)
        return has_link and has_directory and not default.exists() and (www / "css/style").read_text() == "style"

    host.wait_until_settled("one")
    assert is_right()
    for damage in (link.unlink, default.touch, lambda: data.chmod(0o777), lambda: (www / "css/style").write_text("edited")):
        damage()
        wait_for(is_right, "the damage is repaired")
        host.wait_until_settled("one")

    host.ctl("rm", "--recursive", "/config/app/www/css")
    host.wait_for("rolled back", "one")
    assert is_right()

    (host.folder / "upgraded").write_text("upgraded")
    (host.folder / "upgraded").rename(default)
    wait_for(is_right, "the rollback is repaired")
    assert Path(f"{host.state}/removed{default}~").read_text() == "upgraded"


def test_a_file_that_stays_in_the_tree_of_another_hook_is_named(programs, processes, start_cluster):
    host = HookHost(programs, processes, "h", start_cluster(size=1, election_ms=None).members[0].client_url)
    www = host.folder / "www"
    www.mkdir()
    host.put("one")
    host.put("index", "www/index")
    host.configure(files=[{"dest": str(www / "extra"), "inline": "x"}], prune=True)
    tree = host.hook_file.with_name("tree.yaml")
    tree.write_text(f"key: /config/app\nfiles: [{{dest: {www}, copy-dir: /config/app/www}}]")
    tree.chmod(0o644)
    host.start().wait_until_settled("one")
    wait_for((www / "index").exists, "the tree is copied")

    host.configure(prune=True)
    wait_for(lambda: f"has left {www}/extra" in host.read_log(), "the hook warns")
