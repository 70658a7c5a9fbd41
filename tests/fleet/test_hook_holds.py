"""Hooks in a new cluster that lacks their keys."""

import json
import shutil
import subprocess

import pytest
from fixture.fleet import Fleet
from fixture.gateway import encode
from fixture.hooks import HookHost
from fixture.processes import TIMEOUT, wait_for

VALUES = "{% for key in ls('/config/app') %}{{ key.value }}{% else %}default{% endfor %}"


class Site:
    """A member, and a hook service with a hook with templates of each kind on the keys a and b. Each command logs its run."""

    def __init__(self, programs, processes, api):
        self.member = Fleet(programs, processes, 1, logging=()).members[0]
        self.replace_cluster()
        self.host = host = HookHost(programs, processes, "h", f"unix://{self.member.socket}", api)
        self.files = [host.folder / name for name in ("plain", "guarded", "rolling")]
        plain, guarded, rolling = ({"templates": [{"dest": str(path), "inline": VALUES}], "wait": {"min": 0}} for path in self.files)
        hooks = {
            "plain": plain | {"on-failure": "continue"},
            "guarded": guarded | {"on-failure": "rollback"},
            "rolling": rolling | {"on-failure": "rollback", "rollout": {"at-once": 1}},
        }
        common = {"api": api, "key": "/config/app", "command": "echo $ETCD_HOOK_NAME >>runs"}
        for name, hook in hooks.items():
            host.hook_file.with_stem(name).touch(0o644)
            host.hook_file.with_stem(name).write_text(json.dumps(common | hook))
        host.put("1", "a")
        host.put("2", "b")
        host.flag("runs")
        host.start()
        self.wait_for("up to date", "12")
        wait_for(lambda: self.read_runs() == sorted(hooks), "the commands have run")
        (host.folder / "runs").write_text("")

    def replace_cluster(self, backup=None):
        member = self.member
        if member.process:
            member.stop()
            shutil.rmtree(member.data)
        if backup:
            member.fleet.ctl("snapshot", "restore", backup, "--data-dir", member.data, "--name", member.label)
        member.start().wait_until_served()

    def announce(self, value, name):
        host, key = self.host, f"/config/app/{name}"
        if host.api == "v2":
            host.ctl("set", key, value, "--ttl", "900")
        else:
            host.ctl("v3", "put", key, value, "--lease", host.ctl("v3", "lease", "grant", "900").split()[1])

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
            return sum(f"  {condition}" in row and text in row for row in self.host.hook("status").splitlines()[3:]) == 3

        wait_for(has_all, f"all hooks are {condition} with {content} ({text})")


@pytest.fixture(params=["v2", "v3"])
def site(programs, processes, request):
    return Site(programs, processes, request.param)


def test_hooks_are_held_until_a_restore(site):
    host, backup = site.host, site.save("backup")
    site.replace_cluster()
    site.wait_for("held", "12")
    assert "plain: held: the new cluster" in host.read_log() and "first missing key: /config/app/a" in host.read_log()
    assert all(f'oxetcd_hook_{name}{{hook="plain"}} 1' in host.hook("metrics") for name in ("held", "failing"))
    wait_for(lambda: "plain: held" in host.ctl("host", "list"), "the member lists the hold")
    wait_for(lambda: " held " in host.ctl("rollout", "status"), "the rollout has the host")
    assert "n1: held" in host.ctl("rollout", "wait", "/config/app", "--timeout", "0.1", status=5)
    command = [*host.etcdctl, "hook", "run", "--once", "--dir", host.hook_file.parent, "--state-dir", host.state, "plain"]
    preview = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT, check=True)
    # The new cluster cannot tell which of the file's values were secret.
    assert "a diff could show a secret" in preview.stdout and "warning: held" in preview.stderr
    # The backup of the empty cluster does not help. One hook has only the state that 0.2.0 writes.
    host.kill()
    site.replace_cluster(site.save("empty"))
    (host.state / "plain.origin").unlink()
    host.start()
    site.wait_for("held", "12")
    assert site.read_runs() == []
    site.replace_cluster(backup)
    site.wait_for("up to date", "12")
    host.ctl("rollout", "wait", "/config/app")
    assert site.read_runs() == []


def test_hooks_wait_for_all_announcers_or_for_the_operator(site):
    host = site.host
    assert "no hook plain is held" in host.hook("accept", "plain", status=1)
    site.replace_cluster()
    site.announce("3", "a")
    site.wait_for("held", "12", "lacks 1 of the 2 keys")
    assert site.read_runs() == []
    site.announce("4", "b")
    site.wait_for("up to date", "34")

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
    assert not list(host.state.glob("*.accept"))


def test_hooks_wait_for_each_permanent_key(site):
    host = site.host
    site.replace_cluster()
    host.put("5", "other")
    host.put("3", "a")
    site.wait_for("held", "12", "lacks 1 of the 2 keys")

    # Neither a restart nor the recorded write of a single key ends the hold.
    host.kill()
    holds = host.read_log().count("plain: held")
    host.ctl("history", "--track", "/config/app", "--api", host.api)
    host.ctl(*(["v3", "put"] if host.api == "v3" else ["set"]), "/config/app/a", "4", "-m", "one key")
    host.start()
    wait_for(lambda: host.read_log().count("plain: held") > holds, "the hook is held again")
    site.wait_for("held", "12", "lacks 1 of the 2 keys")
    assert site.read_runs() == []

    host.put("6", "b")
    site.wait_for("up to date", "465")


def test_an_apply_ends_the_hold(site):
    site.replace_cluster()
    site.wait_for("held", "12")

    file = site.host.folder / "keys.yaml"
    file.write_text(json.dumps({"api": site.host.api, "keys": {"/config/app": {"c": "7"}}}))
    site.host.ctl("apply", file)
    site.wait_for("up to date", "7")


def test_the_state_of_an_earlier_release_waits_for_each_key(site):
    host = site.host
    host.kill()
    for path in host.state.glob("*.origin"):
        origin = json.loads(path.read_text())
        path.write_text(json.dumps({name: origin[name] for name in ("format", "cluster", "is_oxetcd", "keys")}))

    site.replace_cluster()
    host.put("3", "a")
    host.start()
    site.wait_for("held", "12", "lacks 1 of the 2 keys")


def test_a_hook_waits_only_for_the_keys_that_it_has_used(site):
    host = site.host
    host.configure(templates=[{"dest": str(host.file), "inline": "{{ get('/config/app/a') }} {{ get('/config/app/allow', 'all') }}"}])
    host.put("admins", "allow")
    host.wait_for("up to date", "1 admins")

    site.replace_cluster()
    host.put("3", "a")
    host.wait_for("held", "1 admins", '"missing": 1')
    host.put("staff", "allow")
    host.wait_for("up to date", "3 staff")


def test_a_hook_without_files_is_held(site):
    host = site.host
    host.configure(templates=None, on_failure=None, once=True, command="echo >>app.conf")
    host.wait_for("up to date", "\n")

    site.replace_cluster()
    host.put("3", "a")
    host.wait_for("held", "\n", '"missing": 1')
    host.put("4", "b")
    host.wait_for("up to date", "\n\n")


@pytest.mark.parametrize("course", ["running", "stopped", "initial", "empty backup"])
def test_an_event_hook_deletes_nothing_for_an_empty_cluster(site, course):
    host = site.host
    command = 'echo "$ETCD_WATCH_ACTION $ETCD_WATCH_KEY" >>app.conf'
    host.configure(templates=None, on_failure=None, wait=None, recursive=True, initial=course == "initial" or None, command=command)
    host.wait_for("up to date", "get /config/app/a\nget /config/app/b\n" if course == "initial" else None)

    if course != "running":
        host.kill()
    site.replace_cluster()
    if course == "empty backup":
        site.replace_cluster(site.save("empty"))
    if course != "running":
        host.start()
    wait_for(lambda: "running no command" in host.read_log(), "the hook has seen the new cluster")

    # A real deletion in the new cluster still counts.
    host.put("3", "c")
    host.ctl(*(["v3", "del"] if host.api == "v3" else ["rm"]), "/config/app/c")
    wait_for(lambda: "delete /config/app/c" in (host.read() or ""), "the deletion is handled")
    assert host.read().count("delete") == 1


@pytest.mark.parametrize("version", ["3.5"])
def test_a_takeover_from_etcd_holds_no_hook(programs, processes, start_etcd):
    cluster = start_etcd(size=1)
    [member] = cluster.members
    host = HookHost(programs, processes, "h", member.client_url, "v3")
    member.gateway.call("lease/grant", {"ID": 7, "TTL": 900})
    for name in "ab":
        member.gateway.call("kv/put", {"key": encode(f"/config/app/{name}"), "value": encode(name), "lease": 7})
    host.configure(templates=[{"dest": str(host.file), "inline": VALUES}]).start().wait_until_settled("ab")
    host.kill()
    member.gateway.call("kv/deleterange", {"key": encode("/config/app/b")})
    member.stop()
    cluster.switch(member)
    host.start().wait_for("up to date", "a")
