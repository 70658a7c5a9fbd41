"""`after` orders the hooks of one change: a certificate, and the site that names it. Needs root."""

import contextlib
import json

import pytest
from fixture.fleet import write_private
from fixture.hook_group import HOOKS, HookGroup
from fixture.keys_file import PREFIX
from fixture.pipeline import Job
from fixture.processes import wait_for

VALUE = f"{{{{ get('{PREFIX}/value') }}}}"


def to_command(name):
    """Return a command that waits while hold-NAME exists, fails once if fail-NAME does, and logs the certificates."""
    return f"""while [ -e hold-{name} ]; do sleep 0.05; done
! rm fail-{name} 2>/dev/null && echo $HOST {name} *.pem >>"$JOURNAL" """


class Site(HookGroup):
    def __init__(self, programs, processes, api="v2", turns=(), size=2):
        """Only the hooks in `turns` have `rollout`."""
        super().__init__(programs, processes, api, size)
        self.turns = turns

    def to_hooks(self, label="A", file="a.pem", tls=(), site=()):
        """The site's file has the name and the content of its certificate."""
        files = {"tls": (file, label + VALUE), "site": ("site.conf", f"{file} {label}{VALUE}\n")}
        settings = {"tls": dict(tls), "site": {"after": ["tls"], "check": "read name _ <site.conf && test -e $name"} | dict(site)}
        hooks = {}
        for name, (dest, text) in files.items():
            hook = {"key": PREFIX, "templates": [{"dest": str(self.shared / dest), "inline": text}], "wait": {"min": 0}}
            hook |= {"command": to_command(name), "on-failure": "rollback"}
            hook |= {"rollout": {"at-once": 1}, "healthy-for": 0} if name in self.turns else {}
            hooks[name] = json.dumps(hook | settings[name])
        return hooks

    def start_job(self, hooks, value="1"):
        self.hosts[0].journal.write_text("")
        return Job(self, self.write({"value": value}, others={HOOKS: hooks}))

    def deploy(self, hooks, value="1", status=0):
        self.start_job(hooks, value).finish(status)
        return self.list_runs()

    def undo(self):
        self.hosts[0].journal.write_text("")
        changes = json.loads(self.ctl("-o", "json", "history"))["changes"]
        self.ctl("undo", str(next(change["id"] for change in changes if change.get("keys"))), "--wait")
        return self.list_runs()

    def list_runs(self):
        return [f"{hook} {files}" for _, hook, files in self.read_steps()]


def on_both(*runs):
    return [run for run in runs for _ in range(2)]


@pytest.mark.parametrize(("api", "turns"), [("v2", ["tls", "site"]), ("v3", [])])
def test_a_certificate_and_its_site_succeed_in_every_apply(programs, processes, api, turns):
    site = Site(programs, processes, api, turns)
    matches = {"check": "read name content <site.conf && grep -qx $content $name"}

    # The first apply adds the hooks. Then changed values and edited hooks alternate.
    for number in range(11):
        runs = site.deploy(site.to_hooks(f"{number // 2}-", site=matches), str((number + 1) // 2))
        assert runs == on_both("tls a.pem", "site a.pem"), number


@pytest.mark.parametrize(("api", "turns"), [("v2", ["site"]), ("v3", ["tls"])])
def test_a_renamed_certificate_stays_until_nothing_names_it(programs, processes, api, turns):
    site = Site(programs, processes, api, turns)
    prune = {"prune": True}
    site.deploy(site.to_hooks(tls=prune))

    switch = on_both("tls a.pem b.pem", "site a.pem b.pem")
    assert site.deploy(site.to_hooks(file="b.pem", tls=prune)) == switch + on_both("tls b.pem")
    assert site.undo() == switch + on_both("tls a.pem")

    # The site rejects the new name, so the automatic undo must leave only the old certificate.
    runs = site.deploy(site.to_hooks(file="c.pem", tls=prune, site={"check": "false"}), status=5)
    assert runs == on_both("tls a.pem c.pem", "tls a.pem")


@pytest.mark.parametrize("turns", [[], ["tls"]])
def test_a_failed_second_run_fails_the_change_and_keeps_the_old_file(programs, processes, turns):
    site = Site(programs, processes, turns=turns, size=1)
    tls = {"prune": True, "check": "test -e a.pem"}
    site.deploy(site.to_hooks(tls=tls))

    printed = site.start_job(site.to_hooks(file="b.pem", tls=tls)).finish(5)
    assert "only the removal of its old files has failed" in printed
    # Each retry takes the file away for as long as its check runs.
    def read_kept():
        with contextlib.suppress(FileNotFoundError):
            return (site.hosts[0].folder / "a.pem").read_text()

    assert wait_for(read_kept, "the old file is kept") == "A1"


def test_waits_failures_undos_and_a_new_host(programs, processes):
    site = Site(programs, processes, turns=["site"])
    first, second = site.hosts
    site.deploy(site.to_hooks())

    hold = second.flag("hold-tls")
    job = site.start_job(site.to_hooks(), "2")
    reason = "it comes after the hook tls, which has not yet passed on w2"
    job.wait_for_text("it comes after the hook tls")
    wait_for(lambda: reason in (first.state / "site.status").read_text(), "w1 explains its wait")
    wait_for(lambda: reason in site.attempt("rollout", "status").stdout, "the rollout explains its wait", interval=0.3)
    hold.unlink()
    job.finish(0)
    assert site.undo() == on_both("site a.pem", "tls a.pem")

    second.flag("fail-tls")
    assert set(site.deploy(site.to_hooks(), "3", status=5)) == {"tls a.pem"}
    assert [(host.folder / "a.pem").read_text() for host in site.hosts] == ["A1", "A1"]

    # The check holds the certificate of the new host.
    site.deploy(site.to_hooks(tls={"check": "until [ $HOST != w3 ] || [ -e go ]; do sleep 0.05; done"}))
    new = site.add_host("w3")
    wait_for(lambda: "it comes after the hook tls, which has not yet passed on w3" in new.read_log(), "the site waits on w3")
    new.flag("go")
    wait_for(lambda: site.list_runs() == ["tls a.pem", "site a.pem"], "w3 runs both hooks")


def test_a_cycle_and_an_unknown_name_are_refused(programs, processes):
    site = Site(programs, processes, size=1)
    (host,) = site.hosts
    site.deploy(site.to_hooks())

    for hooks, text in [
        (site.to_hooks(tls={"after": ["site"]}), "forms a cycle (tls after site after tls)"),
        (site.to_hooks(site={"after": ["tsl"]}), "`after` names tsl"),
        ({"site": site.to_hooks()["site"]}, "the hook site names it in `after`"),
    ]:
        assert text in site.start_job(hooks).finish(4)

    directory = host.hook_file.parent
    for name, after in ("one", "two"), ("two", "one"), ("typo", "tsl"):
        write_private(directory / f"{name}.yaml", json.dumps({"key": PREFIX, "templates": [site.to_template(name=name)], "after": [after]}))
    for text in "forms a cycle (one after two after one)", "`after` names tsl":
        wait_for(lambda text=text: text in host.read_log(), f"w1 logs {text}")
    assert not any((host.folder / name).exists() for name in ("one", "two", "typo"))
    assert "forms a cycle" in host.hook("check", "--dir", directory, status=1)


def test_an_unordered_hook_renames_its_file_in_one_run_while_another_edit_is_loading(programs, processes):
    site = Site(programs, processes, size=1)
    (host,) = site.hosts
    settings = {"tls": {"prune": True}, "site": {"after": [], "check": "true", "command": "touch begun; " + to_command("site")}}
    site.deploy(site.to_hooks(**settings))

    # The running command keeps the host from loading the edit of the site.
    begun = host.folder / "begun"
    begun.unlink()
    hold = host.flag("hold-site")
    site.ctl("set", f"{PREFIX}/value", "2")
    wait_for(begun.exists, "the command of the site runs")

    site.ctl("apply", site.write({"value": "2"}, others={HOOKS: site.to_hooks(file="b.pem", **settings)}))
    wait_for(lambda: "tls: waiting: its removals" in host.read_log(), "tls waits for the edit")
    hold.unlink()
    wait_for(lambda: "tls b.pem" in site.list_runs(), "tls has renamed its file")
    assert "tls a.pem b.pem" not in site.list_runs()
