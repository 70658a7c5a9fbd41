"""A rendered file changes nothing but its content."""

import contextlib
import json
import os
import re
import tempfile
import urllib.request
from pathlib import Path

import pytest
from fixture.hooks import HookHost
from fixture.ports import free_ports
from fixture.processes import TIMEOUT, run, wait_for

VALUE = "{{ get('/config/app/value') }}"


@pytest.fixture
def host(programs, processes, start_cluster):
    host = HookHost(programs, processes, "h", start_cluster(size=1, election_ms=None).members[0].client_url)
    (host.folder / "conf.d").mkdir()
    return host


def start(host, *templates, **settings):
    """Start the hook with further templates, and the value `one`."""
    host.put("one")
    templates = [{"inline": VALUE, **one, "dest": str(one["dest"])} for one in (*templates, {"dest": host.file})]
    host.configure(templates=templates, **settings).start()


def change(host, value):
    host.put(value)
    host.wait_for_count("serves", value)


def to_backup(host, dest):
    return Path(f"{host.state}/backups{dest}~")


def read_attributes(path):
    found, flags = path.stat(), run("lsattr", path).split()[0]
    return found.st_mode, found.st_uid, found.st_gid, flags, {name: os.getxattr(path, name) for name in os.listxattr(path)}


def test_prometheus_has_only_the_present_target(host, processes):
    dest, [port] = host.folder / "conf.d/web.json", free_ports(1)
    job = {"job_name": "web", "file_sd_configs": [{"files": [f"{dest.parent}/*.json"]}]}
    (processes.folder / "prometheus.yml").write_text(json.dumps({"scrape_configs": [job]}))
    options = ["--config.file=prometheus.yml", "--storage.tsdb.path=tsdb", f"--web.listen-address=127.0.0.1:{port}"]
    processes.start("prometheus", "prometheus", *options, "--scrape.discovery-reload-interval=100ms")

    def list_releases():
        with contextlib.suppress(OSError), urllib.request.urlopen(f"http://127.0.0.1:{port}/api/v1/targets", timeout=TIMEOUT) as response:
            return [target["labels"]["release"] for target in json.load(response)["data"]["activeTargets"]]
        return None

    start(host, {"dest": dest, "inline": json.dumps([{"targets": [f"127.0.0.1:{port}"], "labels": {"release": VALUE}}])}, on_failure=None)
    wait_for(lambda: list_releases() == ["one"], "Prometheus has the target")
    change(host, "two")
    wait_for(lambda: list_releases() == ["two"], "Prometheus has only the new target")


def test_only_a_check_sees_another_file_with_the_extension(host, processes):
    directory, aside = host.folder / "conf.d", host.folder / "run/check"
    processes.start("names", "inotifywait", "-m", "-e", "create,moved_to", "--format", "name %f", directory)
    wait_for(lambda: "established" in processes.read_log("names"), "the directory is watched")
    check = "test -s {{path}} && echo {{path}} $(ls -A conf.d | grep 'etcd.*yml') >>checks"
    moved = {"dest": directory / "b.yml", "check": check, "check-dir": str(aside), "create-dirs": True}
    start(host, {"dest": directory / "a.yml", "check": check}, moved, {"dest": directory / "c.yml"})
    host.wait_until_settled("one")
    change(host, "two")
    assert to_backup(host, directory / "a.yml").read_text() == "one"
    assert (host.state / "backups").stat().st_mode & 0o777 == 0o700
    files = ["a.yml", "b.yml", "c.yml"]
    hold = host.flag("hold-bad")
    host.put("bad")
    host.wait_for_count("begins", "bad")
    assert sorted(os.listdir(directory)) == files
    hold.unlink()
    host.wait_for_count("serves", "two", 2)
    assert (sorted(os.listdir(directory)), os.listdir(aside)) == (files, [])
    checks = rf"({directory}/\.etcd-new-a\.yml \.etcd-new-a\.yml\n{aside}/\S+b\.yml\n){{3}}"
    assert re.fullmatch(checks, (host.folder / "checks").read_text())
    (directory / "last").touch()
    wait_for(lambda: "name last" in processes.read_log("names"), "all names are logged")
    names = re.findall("name (.*)", processes.read_log("names"))
    assert {name for name in names if not re.fullmatch(r"\.[^.]+~", name)} == {*files, ".etcd-new-a.yml", "last"}


def test_a_start_clears_what_a_crash_or_an_earlier_release_has_left(host):
    directory = host.folder / "conf.d"
    check = "test $(cat {{path}}) = one || { touch checking; sleep infinity; }"
    start(host, {"dest": directory / "a.yml", "check": check}, {"dest": directory / "b.yml"}, on_failure=None)
    host.wait_for_count("serves", "one")
    host.put("two")
    wait_for((host.folder / "checking").exists, "the check runs")
    host.kill()
    for name in ("old-a", "old-dropped", "undo-a", "new-b"):
        (directory / f".etcd-{name}.yml").write_text(name)
    host.put("one")
    host.start().wait_for("up to date", "one")
    assert sorted(os.listdir(directory)) == ["a.yml", "b.yml"]
    assert [to_backup(host, directory / name).read_text() for name in ("a.yml", "dropped.yml")] == ["old-a", "old-dropped"]
    assert host.count("begins", "one") == 1


def test_attributes_outlive_changes_and_rollbacks(host):
    key, plain, narrowed, new = (host.folder / "conf.d" / name for name in ("key", "plain", "narrowed", "new"))
    for path in (key, plain, narrowed):
        path.touch(0o600)
    os.chown(key, 1, 2)
    run("setfacl", "-m", "u:nobody:rw", key, narrowed)
    run("setfacl", "-d", "-m", "u:daemon:r", key.parent)
    run("chattr", "+d", key)
    os.setxattr(key, "user.origin", b"\0\xff")
    os.setxattr(key, "security.selinux", b"system_u:object_r:cert_t:s0\0")
    before = [read_attributes(path) for path in (key, plain)]
    start(host, {"dest": key}, {"dest": plain}, {"dest": narrowed, "mode": "0640", "owner": "daemon"}, {"dest": new})
    host.wait_until_settled("one")
    assert [read_attributes(path) for path in (key, plain)] == before
    assert run("getfacl", "-cE", narrowed).split() == ["user::rw-", "user:nobody:rw-", "group::---", "mask::r--", "other::---"]
    assert narrowed.owner() == "daemon" and "user:daemon:r--" in run("getfacl", new)
    # A rollback keeps a later permission, and needs no file to copy from.
    run("setfacl", "-m", "u:bin:r", plain)
    before[1] = read_attributes(plain)
    hold = host.flag("hold-bad")
    host.put("bad")
    host.wait_for_count("begins", "bad")
    key.unlink()
    hold.unlink()
    host.wait_for_count("serves", "one", 2)
    assert [read_attributes(path) for path in (key, plain)] == before


def test_a_missing_directory_is_named_or_created(host):
    dest = host.folder / "a/b/file"
    start(host, {"dest": dest})
    host.wait_for("failing", None, f"the directory {dest.parent} does not exist")
    host.kill()
    start(host, {"dest": dest, "create-dirs": True})
    host.wait_until_settled("one")
    assert (dest.read_text(), dest.parent.stat().st_mode & 0o777) == ("one", 0o755)


def test_a_file_in_memory_is_not_copied_to_a_disk(host):
    with tempfile.TemporaryDirectory(dir="/dev/shm") as directory:
        start(host, {"dest": f"{directory}/secret"}, on_failure=None)
        host.wait_for_count("serves", "one")
        change(host, "two")
        assert os.listdir(directory) == ["secret"]
        assert to_backup(host, f"{directory}/secret").exists() == (run("stat", "-fc", "%T", host.state) == "tmpfs\n")
        host.kill()


def test_replacing_a_link_gives_nobody_more_access(host):
    # The mode and the group of the target's directory, the target's mode, and the expected mode. The target belongs to 0:2.
    cases = {
        "private": (0o755, 0, 0o600, 0o600),
        "group": (0o755, 0, 0o640, 0o640),
        "setuid": (0o755, 0, 0o4777, 0o755),
        "closed-directory": (0o700, 0, 0o644, 0o600),
        "directory-of-its-group": (0o710, 2, 0o644, 0o640),
        "directory-of-another-group": (0o750, 3, 0o644, 0o600),
        "dangling": (0o755, 0, None, 0o644),
        "dangling-in-closed-directory": (0o700, 0, None, 0o600),
        "acl": (0o755, 0, 0o600, 0o640),
    }
    links = host.folder / "conf.d"
    for name, (directory_mode, group, mode, _) in cases.items():
        target = host.folder / name / "target"
        target.parent.mkdir()
        target.parent.chmod(directory_mode)
        os.chown(target.parent, 0, group)
        if mode:
            target.write_text("old")
            os.chown(target, 0, 2)
            target.chmod(mode)
        (links / name).symlink_to(f"../{name}/target")
    run("setfacl", "-m", "u:nobody:r", host.folder / "acl/target")

    start(host, *({"dest": links / name} for name in cases))
    host.wait_for_count("serves", "one")

    for name, (*_, expected) in cases.items():
        assert (links / name).lstat().st_mode & 0o7777 == expected, name
        assert f"warning: {links / name} is a symbolic link" in host.read_log()
    assert (links / "group").stat().st_gid == 2
    assert {"user:nobody:r--", "group::---"} <= set(run("getfacl", "-c", links / "acl").split())
    assert (host.folder / "private/target").read_text() == "old"


def test_a_template_that_is_being_copied_is_not_deployed_empty(host):
    source = host.hook_file.with_name("app.j2")
    source.write_text("one")
    source.chmod(0o644)
    host.put("unused")
    host.configure(templates=[{"dest": str(host.file), "source": source.name}]).start().wait_for("up to date", "one")

    def has_warned():
        # Truncate it anew, so that a slow test does not use up the time to settle.
        source.write_text("")
        return "app.j2 has become empty" in host.read_log()

    wait_for(has_warned, "the hook warns")
    source.write_text("two")
    host.wait_for_count("serves", "two")
    assert host.count("begins", "") == 0

    source.write_text("")
    host.wait_for("failing", "two", "its source is empty")
    assert host.count("begins", "") == 0


def test_a_file_that_cannot_be_replaced_does_not_block_the_hook_after_a_revert(host):
    free, fixed = host.folder / "conf.d/free", host.folder / "conf.d/fixed"
    fixed.write_text("one")
    host.wrapper = ["unshare", "--mount", "sh", "-ec", 'mount --bind -o ro "$0" "$0"; exec "$@"', str(fixed)]
    start(host, {"dest": free}, {"dest": fixed}, on_failure=None)
    host.wait_for("up to date", "one")

    host.put("two")
    host.wait_for("failing", "one", "Read-only file system")

    host.put("one")
    host.wait_for("up to date", "one")
    assert (free.read_text(), sorted(os.listdir(free.parent))) == ("one", ["fixed", "free"])
