"""What `apply`, `undo` and `restart` show of the hosts' work, and who may read a command's output. Needs root."""

import json
import os
import pty
import re
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress

import pytest
from fixture.balanced import to_gate
from fixture.fleet import connect, request
from fixture.processes import wait_for
from fixture.sites import FAILED, SiteFleet

SECRET = 'hunter\'s "2/b" key'
FORMS = {"/srv/db.env.j2": "A={{ password | quote }} B={{ password | to_json }} C={{ password | urlencode }}\n"}
GROUPS = {"all-hosts": {"hosts": ["w1"], "services": ["web", "db"]}}


@pytest.fixture(scope="module")
def fleet(programs, shared_processes):
    fleet = SiteFleet(programs, shared_processes)
    fleet.start_site(["w1"])
    fleet.write_groups(GROUPS)
    return fleet


@pytest.fixture(scope="module")
def ci(fleet):
    return fleet.add_client("ci", "production.apply")


@pytest.fixture
def site(fleet):
    """The service `web`, which has a unit, and `db`, which has a secret."""
    fleet.write_service("web", {"/srv/web.conf": "one\n"}, restart="web")
    fleet.write_service("db", FORMS, secrets=["password"])
    fleet.apply(secrets={"password": SECRET})
    return fleet


@contextmanager
def closed_gate(site):
    gate = site.hosts["w1"].root / "run/step.closed"
    gate.touch()
    try:
        yield
    finally:
        gate.unlink()


def read_as(client, path, **headers):
    """Return the member's response to a client with a site's certificate."""
    stream = connect(client.member.port, client.home / ".config/etcdctl/sites/production")
    status, body = request(stream, "GET", path, headers=headers)
    assert status == 200, body
    return json.loads(body)


class Terminal:
    """An etcdctl whose standard error is a terminal."""

    def __init__(self, site, *arguments):
        self.screen, self.device = pty.openpty()
        os.set_blocking(self.screen, False)
        self.shown = bytearray()

        environment = {"PATH": os.environ["PATH"], "HOME": str(site.home), "TERM": "xterm"}
        streams = {"stdin": subprocess.DEVNULL, "stdout": subprocess.DEVNULL, "stderr": self.device}
        self.job = subprocess.Popen([site.etcdctl, *arguments], cwd=site.path, env=environment, **streams)

    def has_shown(self, pattern):
        with suppress(BlockingIOError):
            while chunk := os.read(self.screen, 1 << 16):
                self.shown.extend(chunk)
        return re.search(pattern, self.shown)

    def finish(self):
        """Wait for the command's success, and return all that it has written."""
        wait_for(lambda: self.has_shown(rb"") and self.job.poll() is not None, "the command ends")
        self.has_shown(rb"")
        os.close(self.screen)
        os.close(self.device)
        assert self.job.returncode == 0, self.shown
        return self.shown


def test_a_terminal_shows_the_step_its_clock_and_its_last_line(site):
    prepare = r"printf 'first\n\033]0;title\007\033[31mfetching\033[0m 1.2\n'; " + to_gate("step")
    site.write_service("web", {"/srv/web.conf": "two\n"}, restart="web", prepare=prepare)

    with closed_gate(site):
        terminal = Terminal(site, "apply", ".", "--yes")
        wait_for(lambda: terminal.has_shown(rb"w1: web: prepare, [1-9]\d* s \| .*fetching 1\.2"), "the terminal shows the step")

    shown = terminal.finish()
    assert b"\x1b]" not in shown and b"\x1b[31m" not in shown and b"\x07" not in shown


def test_states_scroll_by_only_in_a_log(programs, processes, tmp_path):
    site = SiteFleet(programs, processes)
    site.start_site(["w1", "w2"])
    site.write_groups({"web": {"hosts": ["w1", "w2"], "services": ["web"]}})
    site.write_service("web", {"/srv/web.conf": "one\n"}, restart="web", **{"before-start": to_gate("step")})
    site.apply()
    site.write("services/web/files/srv/web.conf", "two\n")
    logged_wait = rb"\[\d/2\] w2: waiting"
    log = tmp_path / "log"
    log.touch()

    with ThreadPoolExecutor() as pool, closed_gate(site):
        applying = Terminal(site, "apply", ".", "--yes", "--first", "w1")
        wait_for(lambda: applying.has_shown(rb"w1: web: before-start"), "w1 has the turn")
        wait_for(lambda: applying.has_shown(rb"before-start, \d+ s[^\x1b]*w2: waiting \("), "the wait is below the step")
        logging = pool.submit(site.ctl, "rollout", "wait", "web", wrapper=["sh", "-c", f'"$@" 2>{log}', "sh"])
        wait_for(lambda: re.search(logged_wait, log.read_bytes()), "a log has the wait")

        watching = Terminal(site, "rollout", "wait", "web")
        wait_for(lambda: watching.has_shown(rb"w2: waiting \("), "a terminal without steps shows the reason")

    logging.result()
    for shown in applying.finish(), watching.finish():
        assert not re.search(rb"\[\d/2\]", shown)


def test_a_log_has_one_line_for_each_step(site):
    gate = site.hosts["w1"].root / "run/step.closed"

    def list_steps(*arguments):
        """Run etcdctl, and let the host pass `check` once that step has its line."""
        gate.touch()
        opener = f'"$@" 2>&1 | while read -r line; do echo "$line"; case $line in "w1: web: check,"*) rm -f {gate};; esac; done'
        printed = site.ctl(*arguments, wrapper=["bash", "-o", "pipefail", "-c", opener, "bash"])

        assert not re.search(r"[\x00-\x09\x0b-\x1f]", printed)
        return [step for step in re.findall(r"^w1: web: ([a-z-]+) took ", printed, re.MULTILINE) if step != "return"]

    commands = {"check": to_gate("step"), "before-start": "true", "after-start": "true"}
    site.write_service("web", {"/srv/web.conf": "three\n"}, restart="web", **commands)
    site.apply()

    site.write("services/web/files/srv/web.conf", "five\n")
    assert list_steps("apply", ".") == ["check", "files", "before-start", "restart", "after-start", "health"]
    change = site.read_json("history", "web")["changes"][0]["id"]
    assert list_steps("undo", str(change), "--wait") == ["check", "files", "restart", "after-start", "health"]
    assert list_steps("restart", "web") == ["check", "before-start", "restart", "after-start", "health"]
    assert site.attempt("-o", "json", "restart", "web").stderr == ""


def test_only_the_apply_role_reads_a_running_command_and_asks_for_one_with_secrets(site, ci):
    site.write_service("db", FORMS, secrets=["password"], prepare=f"cat /srv/db.env; {to_gate('step')}")
    reviewer = site.add_client("reviewer", "production.plan")
    site.start_site(["s1"], "staging")
    stranger = site.add_client("stranger", "staging.apply")

    def list_outputs(client, **headers):
        hooks = read_as(client, "/v2/fleet/activity", **headers)
        return [hook.get("output") for hook in hooks if hook["hook"] == "db" and hook["steps"][-1].get("isRunning")]

    asking = {"X-Oxetcd-Show-Output": "true"}
    with ThreadPoolExecutor() as pool:
        with closed_gate(site):
            job = pool.submit(ci.ctl, "apply", ".")
            wait_for(lambda: any(list_outputs(ci, **asking)), "the host reports the output", interval=0.3)

            assert list_outputs(ci, **asking) == ["A='***' B=\"***\" C=***"]
            assert list_outputs(ci) == list_outputs(reviewer, **asking) == [None]
            assert list_outputs(stranger, **asking) == []
            assert "A=" not in request(site.member.as_root(), "GET", "/v2/fleet")[1]
        assert "A='" not in job.result()


def test_a_failure_has_its_type_and_its_masked_output(site, ci):
    site.write_service("web", {"/srv/web.conf": "four\n"}, restart="web", check="echo bad $((40 + 2)); exit 1")
    assert "| bad 42\n" in ci.ctl("apply", ".", status=FAILED)

    auditor = site.add_client("auditor", "production.plan")
    [failure] = [failure for failure in read_as(auditor, "/v2/fleet/failures?host=w1") if failure["hook"] == "web"]
    assert failure["cause"] == {"kind": "other", "step": "check"}
    assert failure["isOutputWithheld"] and failure["output"] is None

    site.write_service("web", {"/srv/web.conf": "one\n"}, restart="web")
    site.write_service("db", FORMS, secrets=["password"], check="cat /srv/db.env; exit 1")
    withheld = ci.ctl("apply", ".", status=FAILED)
    assert "--show-output" in withheld and "| A=" not in withheld

    # Only the host knows the new secret once the change is undone.
    masked = "| A='***' B=\"***\" C=***\n"
    shown = ci.ctl("apply", ".", "--show-output", secrets={"password": f"new {SECRET}"}, status=FAILED)
    assert masked in shown, shown
    assert masked in site.ctl("host", "show", "w1")
    assert "hunter" not in site.attempt("status", ".").stdout


def test_an_undo_that_removes_a_secret_does_not_release_the_output(site, ci):
    site.write_service("web", {"/srv/key.j2": "{{ token }}"}, restart="web", secrets=["token"], check="echo bad $((40 + 3)); exit 1")
    assert "bad 43" not in ci.ctl("apply", ".", secrets={"token": "new-token"}, status=FAILED)
    assert "bad 43" not in json.dumps(read_as(ci, "/v2/rollouts"))
    (site.path / "services/web/files/srv/key.j2").unlink()


def test_a_plan_omits_a_service_on_which_the_change_has_no_effect(site):
    site.write("services/db/files/srv/db.env.j2", "{# A comment. #}" + FORMS["/srv/db.env.j2"])
    assert site.attempt("plan", ".").stdout == "the stored site changes, without an effect on any host\n"
    assert site.plan()["storedOnly"] == ["db"]
