"""Hooks in a new cluster that lacks their keys."""

import json
import shutil
import subprocess

import pytest
from fixture.fleet import Fleet
from fixture.hooks import HookHost
from fixture.processes import TIMEOUT, wait_for

VALUES = "{% for key in ls('/config/app') %}{{ key.value }}{% else %}default{% endfor %}"


class Site:
    """A member, and a hook service with a hook of each kind on the keys a and b. Each command logs its run."""

    def __init__(self, programs, processes, api):
        self.member = Fleet(programs, processes, 1, logging=()).members[0]
        self.replace_cluster()
        self.host = host = HookHost(programs, processes, "h", f"unix://{self.member.socket}", api)
        self.files = [host.folder / name for name in ("plain", "guarded", "rolling")]
        plain, guarded, rolling = ({"templates": [{"dest": str(path), "inline": VALUES}], "wait": {"min": 0}} for path in self.files)
        hooks = {
            "plain": plain,
            "guarded": guarded | {"on-failure": "rollback"},
            "rolling": rolling | {"on-failure": "rollback", "rollout": {"at-once": 1}},
            "once": {"once": True, "wait": {"min": 0}},
            "events": {},
            "initial": {"initial": True},
        }
        common = {"api": api, "key": "/config/app", "recursive": True, "command": "echo $ETCD_HOOK_NAME $ETCD_WATCH_ACTION $ETCD_WATCH_KEY >>runs"}
        for name, hook in hooks.items():
            host.hook_file.with_stem(name).touch(0o644)
            host.hook_file.with_stem(name).write_text(json.dumps(common | hook))
        host.put("1", "a")
        host.put("2", "b")
        host.start()
        self.wait_for("up to date", "12")
        wait_for(lambda: "initial get /config/app/b" in self.read_runs(), "the existing keys are handled")
        (host.folder / "runs").write_text("")

    def replace_cluster(self, backup=None):
        member = self.member
        if member.process:
            member.stop()
            shutil.rmtree(member.data)
        if backup:
            member.fleet.ctl("snapshot", "restore", backup, "--data-dir", member.data, "--name", member.label)
        member.start().wait_until_served()

    def save(self, name):
        self.member.ctl("snapshot", "save", self.host.folder / name)
        return self.host.folder / name

    def read_files(self):
        return [path.read_text() if path.exists() else None for path in self.files]

    def read_runs(self):
        return sorted((self.host.folder / "runs").read_text().splitlines())

    def wait_for(self, condition, content=None, text=""):
        """Wait until all hooks have this condition, with the text in their status, and all files have this content."""

        def has_all():
            if content and self.read_files() != [content] * 3:
                return False
            return sum(f"  {condition}" in row and text in row for row in self.host.hook("status").splitlines()[3:]) == 6

        wait_for(has_all, f"all hooks are {condition} with {content} ({text})")


@pytest.fixture(params=["v2", "v3"])
def site(programs, processes, request):
    return Site(programs, processes, request.param)


def test_hooks_are_held_until_a_restore(site):
    host, backup = site.host, site.save("backup")
    site.replace_cluster()
    site.wait_for("held", "12")
    assert "plain: held: the new cluster" in host.read_log() and "first missing key: /config/app/a" in host.read_log()
    assert all(f'oxetcd_hook_{name}{{hook="events"}} 1' in host.hook("metrics") for name in ("held", "failing"))
    wait_for(lambda: "events: held" in host.ctl("host", "list"), "the member lists the hold")
    wait_for(lambda: " held " in host.ctl("rollout", "status"), "the rollout has the host")
    assert "n1: held" in host.ctl("rollout", "wait", "/config/app", "--timeout", "0.1", status=5)
    command = [*host.etcdctl, "hook", "run", "--once", "--dir", host.hook_file.parent, "--state-dir", host.state, "plain"]
    preview = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT, check=True)
    assert "+default" in preview.stdout and "warning: held" in preview.stderr
    # The backup of the empty cluster does not help. Two hooks have only the state that 0.2.0 writes.
    host.kill()
    site.replace_cluster(site.save("empty"))
    for name in ("plain", "once"):
        (host.state / f"{name}.origin").unlink()
    host.start()
    site.wait_for("held", "12")
    assert site.read_runs() == []
    site.replace_cluster(backup)
    site.wait_for("up to date", "12")
    host.ctl("rollout", "wait", "/config/app")
    assert [line for line in site.read_runs() if not line.startswith("initial get")] == []


def test_hooks_wait_for_all_keys_or_for_the_operator(site):
    host = site.host
    assert "no hook plain is held" in host.hook("accept", "plain", status=1)
    site.replace_cluster()
    host.put("3", "a")
    site.wait_for("held", "12", "lacks 1 of the 2 keys")
    assert site.read_runs() == []
    host.put("4", "b")
    site.wait_for("up to date", "34")
    assert not [line for line in site.read_runs() if "delete" in line]

    # As a reboot does to files in /run.
    host.process.terminate()
    host.process.wait(TIMEOUT)
    for path in site.files:
        path.unlink()
    (host.folder / "runs").write_text("")
    site.replace_cluster()
    host.start()
    site.wait_for("held")
    wait_for(lambda: site.read_runs() == ["guarded", "rolling"], "the hooks with good files run their commands")
    assert site.read_files() == [None, "34", "34"]
    host.hook("accept")
    site.wait_for("up to date", "default")
    wait_for(lambda: "events delete /config/app/a" in site.read_runs(), "the deletion is handled")
    assert not list(host.state.glob("*.accept"))
