"""Hooks in keys: whom hosts trust, what `diff` and `doctor` say, and the outcomes of their changes. Needs root."""

import json
from pathlib import Path

import pytest
from fixture.fleet import Fleet, Host, request
from fixture.hooks import HookHost
from fixture.keys_file import PREFIX, Checkout
from fixture.processes import wait_for

HOOKS = "/hooks/web"
KEY = f"{HOOKS}/app"
IN_TURNS = {"rollout": {"at-once": 1}}
JSON = {"Content-Type": "application/json"}


class Site(Checkout):
    """A member, and the checkout of its root. Each hook service has a folder of its own at the path `etc`."""

    def __init__(self, programs, processes, api="v2", is_managed=True):
        self.fleet = Fleet(programs, processes, 1, logging=())
        [self.member] = self.fleet.members
        self.workers = {}
        self.etc = processes.folder / "etc"
        self.etc.mkdir()
        super().__init__(programs, processes.folder, api, options=["-C", f"unix://{self.member.socket}"])

        if is_managed:
            self.fleet.start_member(self.member).wait_until_served()
            self.ctl("role", "grant", "worker", "--path", "/hooks/*", "--read")
        else:
            self.member.start().wait_until_served()

    def create_host(self, name, endpoint):
        host = HookHost(self.fleet.programs, self.fleet.processes, name, endpoint, self.api)
        host.wrapper = ["unshare", "--mount", "sh", "-c", f'mount --bind {host.folder} {self.etc} && exec "$@"', "sh"]

        opt_in = host.hook_file.with_name("hooks-from")
        opt_in.write_text(json.dumps({"api": self.api, "prefixes": ["/hooks/all", HOOKS]}))
        opt_in.chmod(0o644)
        return host

    def add_host(self, name, has_local_hook=False):
        worker = self.fleet.start_worker(name, self.fleet.make_token()).wait_until_served()
        self.workers[name] = worker

        host = self.create_host(name, f"unix://{worker.socket}")
        if has_local_hook:
            host.configure()
        self.wait_for_report(host.start(), HOOKS)
        return host

    def make_hook(self, **settings):
        template = {"dest": f"{self.etc}/app.conf", "inline": f"{{{{ get('{PREFIX}/value') }}}}"}
        hook = {"key": PREFIX, "templates": [template], "command": "true", "wait": {"min": 0}}
        if "rollout" in settings:
            hook |= {"healthy-for": 0, "on-failure": "rollback"}
        return json.dumps(hook | settings)

    def commit(self, hook, value="first", **keys):
        return self.write({"value": value} | keys, others={HOOKS: {"app": hook} if hook else {}})

    def wait_for_report(self, host, text):
        wait_for(
            lambda: text in self.attempt("host", "show", host.name).stdout,
            f"{host.name} reports {text!r}",
            interval=0.2,
        )

    def list_findings(self, level):
        return "\n".join(found["finding"] for found in json.loads(self.member.diagnose()) if found["level"] == level)

    def read_outcome(self, change):
        changes = json.loads(self.ctl("-o", "json", "history", HOOKS))["changes"]
        return next(entry for entry in changes if entry["id"] == change).get("outcome", {"kind": "in-progress"})

    def check_undone(self, file):
        done = self.attempt("-o", "json", "apply", file, "--undo-on-failure")
        assert done.returncode == 5, done

        printed = json.loads(done.stdout)
        change = printed["change"]["id"]
        assert self.read_outcome(change) == to_undone(change), done.stderr
        assert self.read_outcome(printed["undo"]["id"]) == {"kind": "succeeded"}, done.stderr
        return printed


def to_undone(change):
    return {"kind": "failed", "suspects": [{"kind": "change", "id": change}], "undo": {"kind": "done"}}


@pytest.fixture
def site(programs, processes):
    return Site(programs, processes)


@pytest.mark.parametrize(("api", "settings"), [("v2", {}), ("v3", IN_TURNS)], ids=["plain", "rollout"])
def test_each_change_of_a_hook_has_an_outcome(programs, processes, api, settings):
    site = Site(programs, processes, api)
    hosts = [site.add_host("w1"), site.add_host("w2")]
    bad = site.make_hook(command="false", **settings)
    good = site.make_hook(command=f"sleep 0.3; touch {site.etc}/ran", **settings)

    # The second attempt must not inherit the failure of the first.
    site.check_undone(site.commit(bad))
    site.check_undone(site.commit(bad))

    assert f"hook {KEY} will run on w1, w2" in site.ctl("apply", site.commit(good), "--wait")
    assert all((host.folder / "ran").exists() for host in hosts)
    assert KEY in site.ctl("host", "show", "w1")
    assert "no change" in site.ctl("apply", site.file, "--wait")

    site.check_undone(site.commit(bad))
    site.check_undone(site.commit(bad, "second"))

    assert "will be removed from w1, w2" in site.ctl("apply", site.commit(None), "--wait")
    assert [host.read() for host in hosts] == ["first", "first"]


def test_a_hook_that_gets_another_first_key_is_listed_once(site):
    host = site.add_host("w1")
    site.ctl("apply", site.commit(site.make_hook(**IN_TURNS)), "--wait")
    moved = {"key": f"{PREFIX}/value"} | IN_TURNS

    printed = site.check_undone(site.commit(site.make_hook(command="false", **moved)))
    assert [hook["key"] for hook in printed["wait"]["hooks"] if hook["hook"] == "app"] == [PREFIX]

    site.ctl("apply", site.commit(site.make_hook(**moved), "second"), "--wait")
    assert host.read() == "second"


def test_an_invalid_hook_is_refused_by_apply_and_undone_by_the_cluster(site):
    host = site.add_host("w1")
    site.ctl("apply", site.commit(site.make_hook()), "--wait")
    invalid = f"key: {PREFIX}\ncommand: 'true'\nhunter2: 1\n"

    for verb in "diff", "apply":
        assert f"{KEY}: invalid hook: line 3" in site.ctl(verb, site.commit(invalid), status=4)
    assert "hunter2" not in site.ctl("diff", site.file, "--no-values", status=4)

    # A client of the API skips that check.
    body = {"wanted": {"prefixes": [HOOKS], "keys": [[KEY, invalid]]}, "undoOnFailure": True}
    _, response = request(site.member.as_root(), "POST", "/v2/history/apply", body, JSON)
    change = json.loads(response)["id"]
    wait_for(lambda: site.read_outcome(change)["kind"] != "in-progress", "the change ends", interval=0.2)
    assert site.read_outcome(change) == to_undone(change)

    _, progress = request(site.member.as_root(), "POST", "/v2/rollouts/progress", {"change": change}, JSON)
    assert any(hook["key"] == KEY and "line 3" in hook["reason"] for hook in json.loads(progress)["hooks"])
    assert host.read() == "first"


def test_a_hook_that_only_its_host_finds_invalid_fails_each_wait(site):
    site.add_host("w1")
    file = site.commit(site.make_hook(user="no-such-user"))

    # The first job writes the change, and the second finds the keys unchanged.
    for failure in "w1: failed (invalid hook", "failed on w1: invalid hook":
        assert f"{KEY} (hook hooks-from): {failure}" in site.ctl("apply", file, "--wait", status=5)
    assert f"w1: hook {KEY}: invalid hook" in site.list_findings("problem")


def test_diff_checks_templates_with_the_new_hook_and_uses_nothing_local(site, monkeypatch):
    site.add_host("w1")
    marker = site.etc / "marker"
    template = {"dest": f"{site.etc}/app.conf", "source-key": f"{PREFIX}/conf", "check": f"touch {marker} {{{{path}}}}"}
    hook = site.make_hook(templates=[template])

    mistake = f"{{{{ get('{PREFIX}/value') + 1 }}}}"
    assert f"{PREFIX}/conf" in site.ctl("diff", site.commit(hook, "1", conf=mistake), status=4)

    monkeypatch.setenv("CI_TOKEN", "hunter2")
    done = site.attempt("diff", site.commit(hook, conf="{{ get('/config/app/' ~ env.CI_TOKEN) }}"))
    assert f"hook {KEY} will run on w1" in done.stdout
    assert "hunter2" not in done.stdout + done.stderr
    assert not marker.exists()


def test_one_name_has_one_source(site):
    site.apply({"value": "first"})
    site.add_host("w1")
    local = site.add_host("w2", has_local_hook=True)
    site.wait_for_report(local, " local ")

    output = site.ctl("apply", site.commit(site.make_hook()), "--wait")
    assert "will run on w1\n" in output
    assert "shadowed by a local hook on w2" in output
    assert f"w2: hook {KEY}: shadowed by a local hook" in site.list_findings("warning")

    other = site.write({"value": "first"}, "other.yaml", {"/hooks/all": {"app.yaml": site.make_hook()}})
    assert f"w1 also takes app from {KEY}" in site.ctl("apply", other, status=4)


@pytest.mark.parametrize("api", ["v2", "v3"])
def test_doctor_fails_if_workers_may_write_hooks(programs, processes, api):
    site = Site(programs, processes, api)
    site.add_host("w1")
    assert "may write" not in site.list_findings("problem")

    site.ctl("role", "grant", "worker", "--path", "/hooks/web/${host}", "--write")
    problems = site.list_findings("problem")
    assert "workers with the role worker may write" in problems
    assert "/hooks/all" not in problems


def test_the_hook_of_a_guest_stays_refused_until_root_applies_it(site):
    host = site.add_host("w1")
    site.ctl("apply", site.commit(None))
    site.ctl("role", "grant", "guest", "--path", "/hooks/*", "--readwrite")
    assert f"guests may write below {HOOKS}" in site.list_findings("problem")

    hook = site.make_hook()
    site.fleet.ctl("-C", f"127.0.0.1:{site.workers['w1'].port}", "set", KEY, hook)
    site.ctl("role", "revoke", "guest", "--path", "/hooks/*", "--readwrite")
    site.wait_for_report(host, f"{KEY}: refused")
    assert host.read() is None

    assert "written again so that hosts trust it" in site.ctl("apply", site.commit(hook), "--wait")
    assert host.read() == "first"
    assert site.diff() == ""


def test_a_restore_keeps_the_verdict_on_each_author(programs, processes):
    site = Site(programs, processes)
    site.put("/hooks/all/untracked", "text")
    site.ctl("apply", site.commit(site.make_hook()))

    backup = processes.folder / "backup"
    site.ctl("snapshot", "save", backup)
    site.fleet.restore(backup)

    _, body = request(site.member.as_root(), "GET", "/v2/history/hooks?prefix=/hooks")
    assert [key["distrust"] for key in json.loads(body)["keys"]] == ["untracked", None]


def test_each_connection_to_the_member_must_be_verified(programs, processes):
    site = Site(programs, processes, is_managed=False)
    site.ctl("user", "add", "root:secret")
    site.ctl("auth", "enable")
    site.ctl("role", "grant", "guest", "--path", "/*", "--read")
    site.ctl("role", "grant", "guest", "--path", "/_etcd/reports/*", "--write")
    site.ctl("apply", site.commit(site.make_hook()))
    worker = Host(site.fleet, "w1").start("-proxy", "on", "-peers", site.fleet.peers).wait_until_served()

    plain = site.create_host("plain", f"127.0.0.1:{site.member.port}").start()
    forwarded = site.create_host("w1", f"unix://{worker.socket}").start()
    direct = site.create_host("n1", f"unix://{site.member.socket}").start()

    wait_for(lambda: direct.read() == "first", "the host at the member's socket runs the hook")
    wait_for(lambda: "need a verified connection" in plain.read_log(), "the host at the plain port refuses")
    site.wait_for_report(forwarded, "without verified TLS")
    assert plain.read() is None
    assert forwarded.read() is None


def test_a_backup_with_proofs_opens(programs, processes):
    """In each keyspace, the backup has the hook `old` from before access control, and two later applies of `app`."""
    fleet = Fleet(programs, processes, 1, logging=())
    [member] = fleet.members
    backup = Path(__file__).parents[1] / "data/cluster-version-6/proofs.snap"
    fleet.ctl("snapshot", "restore", backup, "--data-dir", member.data, "--name", member.label)
    member.start().wait_until_served()

    def read_hooks(api):
        _, body = request(member.as_root(), "GET", f"/v2/history/hooks?api={api}&prefix={HOOKS}")
        return {key["value"]: key["distrust"] for key in json.loads(body)["keys"]}

    for api, last_change in ("v2", "8"), ("v3", "10"):
        assert read_hooks(api) == {"second": None, "old": "unproven"}
        member.ctl("undo", last_change)
        assert read_hooks(api) == {"first": None, "old": "unproven"}
