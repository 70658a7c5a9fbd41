"""The last lines of a wait, and the words for the states of hosts. Needs root."""

import fcntl
import json
import os
import pty
import re
import struct
import subprocess
import termios
from contextlib import suppress

import pytest
from fixture.fleet import request, write_private
from fixture.keys_file import PREFIX
from fixture.pipeline import Pipeline
from fixture.processes import TIMEOUT, run, wait_for
from fixture.sites import SiteFleet

KEY = f"{PREFIX}/value"
GUARD = "--undo-on-failure"
FAILED = 5
VERIFY = "grep -q oops app.conf || exit 0; echo 'the port is not a number'; exit 1"
RED = "\x1b[31m"


def find_last_change(ci):
    return ci.list_changes()[0]["id"]


def run_on_terminal(*command, **variables):
    """Run a command on a terminal of 80 columns, and return all that it has written."""
    screen, device = pty.openpty()
    fcntl.ioctl(device, termios.TIOCSWINSZ, struct.pack("4H", 24, 80, 0, 0))
    job = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=device, stderr=device, env={"TERM": "xterm", **variables})
    os.close(device)

    shown = b""
    with suppress(OSError):
        while chunk := os.read(screen, 1 << 16):
            shown += chunk
    os.close(screen)
    job.wait(TIMEOUT)
    return shown.decode().replace("\r\n", "\n")


def test_a_wait_ends_with_what_is_in_force(programs, processes):
    ci = Pipeline(programs, processes)
    hosts = [ci.add_host(name, verify=VERIFY, verify_timeout=1, show_output="readers") for name in ("w1", "w2", "w3")]

    printed = ci.ctl("set", KEY, "9090", GUARD)
    assert printed.endswith(f"w1, w2, w3: applied\nChange {find_last_change(ci)} succeeded. {KEY} is 9090 on all 3 hosts.\n")
    assert ci.ctl("set", KEY, "9090", GUARD).endswith(f"\n{KEY} is 9090 on all 3 hosts.\n")

    said = ci.ctl("set", KEY, "oops", GUARD, status=FAILED)
    [canary] = [host.name for host in hosts if host.count("begins", "oops")]
    others = ", ".join(host.name for host in hosts if host.name != canary)
    assert [line for line in said.splitlines() if not line.startswith("[")] == [
        f"{canary}: rolled back (verify: exit 1)",
        "  | the port is not a number",
        f"{others}: not changed",
        f"Change {ci.list_undone()[0]} failed and was undone. {KEY} is 9090 again on all 3 hosts.",
    ]

    printed = ci.ctl("set", f"{PREFIX}/misspelt", "1", GUARD)
    misspelt = find_last_change(ci)
    assert printed.endswith(f"w1, w2, w3: applied (no file changed)\nChange {misspelt} is stored, but no file has changed.\n")
    assert ci.ctl("undo", str(misspelt), "--wait").endswith(f"{PREFIX}/misspelt is unset again on all 3 hosts.\n")


def test_all_views_of_a_halt_use_the_same_words(programs, processes):
    ci = Pipeline(programs, processes)
    hosts = [ci.add_host(name) for name in ("w1", "w2")]

    said = ci.ctl("set", KEY, "bad", "--wait", status=FAILED)
    change = find_last_change(ci)
    verdict = f"Change {change} failed, and the rollout is halted. It was not undone. {KEY} is bad in the store, and applied on no host."
    assert said.splitlines()[-1] == verdict

    other, canary = sorted(hosts, key=lambda host: host.count("begins", "bad"))
    ci.wait_for_report(other, "halted")
    status = ci.member.ctl("rollout", "status")
    assert f"halted, since change {change} failed on {canary.name}" in status and "index" not in status.lower()

    ci.wait_for_report(canary, "rolled back")
    for host, word, state in (canary, "rolled back", "failed"), (other, "not changed", "waiting"):
        assert f"\n{host.name}: {word}" in said
        assert re.search(rf"^{host.name} +{word} ", status, re.MULTILINE), status
        assert re.search(rf"^{host.name} .* app: {word}", ci.member.ctl("host", "list"), re.MULTILINE)
        assert host.hook("status").startswith(f"1 {word} (")
        [service] = ci.fetch("/v2/fleet/services")["services"]
        assert {entry["name"]: (entry["label"], entry["state"]) for entry in service["hosts"]}[host.name] == (word, state)

    # Programs still read the documented names.
    assert other.read_status()["status"] == "halted"


@pytest.mark.parametrize(("api", "write"), [("v2", ["set"]), ("v3", ["v3", "put"])])
def test_a_hook_without_turns_has_the_same_verdicts(programs, processes, api, write):
    ci = Pipeline(programs, processes, api)
    ci.add_host("w1", rollout=None)

    said = ci.ctl(*write, KEY, "bad", GUARD, status=FAILED)
    assert "(hook app): w1: rolled back (exit 3)\n" in said and said.endswith(f"{KEY} is first again on w1.\n"), said
    assert ci.ctl(*write, f"{PREFIX}/misspelt", "1", "--wait").endswith(" is stored, but no file has changed.\n")
    assert ci.ctl(*write, KEY, "x" * 41, "--wait").endswith(f"{KEY} has the new value on w1.\n")
    assert ci.ctl(*write, KEY, "bad", GUARD, status=FAILED).endswith(f"{KEY} has its earlier value again on w1.\n")


def test_a_failure_without_turns_has_the_result_of_a_slower_host_and_shows_in_the_status(programs, processes):
    ci = Pipeline(programs, processes, "v2")
    strict = ci.add_host("w1", rollout=None)
    ci.add_host("w2", rollout=None, command="sleep 1")

    said = ci.ctl("set", KEY, "bad", "--wait", status=FAILED)
    assert "w2: applied" in said and said.endswith("applied on 1 of 2 hosts.\n"), said

    ci.wait_for_report(strict, "rolled back")
    command = [programs / "etcdctl", "-C", f"unix://{ci.member.socket}", "status"]
    assert "hook app on w1: rolled back" in subprocess.run(command, capture_output=True, text=True, check=True).stderr


def test_a_slow_host_without_turns_is_not_shown_as_changing_after_the_undo(programs, processes):
    ci = Pipeline(programs, processes)
    _, slow = [ci.add_host(name, rollout=None) for name in ("w1", "w2")]
    hold = slow.flag("hold-bad")

    job = ci.start_job(value="bad")
    slow.wait_for_count("begins", "bad")
    wait_for(ci.list_undone, "the change is undone")
    hold.unlink()

    lines = job.finish(FAILED).splitlines()
    assert lines[-1].endswith("again on both hosts."), lines
    assert [line for line in lines if "w2: " in line and "[" not in line] == []


def test_a_failed_change_has_the_present_state_of_a_host_without_turns(programs, processes):
    ci = Pipeline(programs, processes)
    _, slow = [ci.add_host(name, rollout=None) for name in ("w1", "w2")]
    hold = slow.flag("hold-bad")
    ci.ctl("set", KEY, "bad", "--wait", status=FAILED)
    query = {"api": "v2", "prefixes": [PREFIX], "change": find_last_change(ci)}

    def list_stages():
        progress = json.loads(request(ci.member.as_root(), "POST", "/v2/rollouts/progress", query)[1])
        return [hook["stage"] for hook in progress["hooks"]]

    hold.unlink()
    wait_for(lambda: list_stages() == ["failed", "failed"], "both hosts have failed")


def test_a_verdict_has_no_secret(programs, processes):
    ci = Pipeline(programs, processes)
    ci.add_host("w1", template={"mode": "0600"})
    run(programs / "etcdctl", "-C", f"unix://{ci.member.socket}", "set", "--secret", KEY, stdin="s3cret-old")
    ci.ctl("rollout", "wait", PREFIX)

    good = ci.attempt("set", KEY, "s3cret-new", GUARD)
    change = str(find_last_change(ci))
    undone = ci.attempt("undo", change, "--wait")
    bad = ci.attempt("set", KEY, "bad-s3cret", GUARD)
    halted = ci.attempt("set", KEY, "bad-s3cret", "--wait")

    assert good.stdout.endswith(f"{KEY} has the new value on w1.\n"), good
    assert undone.stdout.endswith(f"{KEY} has its earlier value again on w1.\n"), undone
    assert bad.stderr.endswith(f"{KEY} has its earlier value again on w1.\n"), bad
    assert halted.stderr.endswith(f"{KEY} has the new value in the store, and applied on no host.\n"), halted
    for done in good, undone, bad, halted:
        assert "s3cret" not in done.stdout + done.stderr, done


def test_a_wait_names_a_stopped_unit_and_fails_for_a_crashed_one(programs, processes):
    site = SiteFleet(programs, processes)
    [host] = site.start_site(["w1"])
    ctl = site.member.ctl
    ctl("role", "grant", "production.host", "--path", "/units/*", "--read")

    actions = {"stopped": {"restart": "stopped"}, "crashed": {"command": "systemctl start --no-block crashed"}}
    (host.root / "run/crashed.service.properties").write_text("ActiveState=failed\nSubState=failed\nResult=exit-code\n")
    for name, action in actions.items():
        write_private(host.root / f"etc/systemd/system/{name}.service", "[Service]\nExecStart=/bin/true\n")
        template = {"dest": f"/run/{name}.conf", "inline": f"{{{{ get('/units/{name}', 'first') }}}}"}
        hook = {"key": f"/units/{name}", "templates": [template], **action}
        write_private(host.root / f"etc/etcd/hooks.d/{name}.yaml", json.dumps(hook))
    wait_for(lambda: all(host.read(f"/run/{name}.conf") for name in actions), "the hooks run")

    printed = ctl("set", "/units/stopped", "second", GUARD)
    assert "w1: applied (stopped.service is stopped)\n" in printed and printed.endswith("but no running unit has tried it.\n"), printed

    said = ctl("set", "/units/crashed", "second", "--wait", status=FAILED)
    assert "w1: failed (crashed.service has crashed)\n" in said and "a unit has crashed on w1. It was not undone." in said, said


def test_a_terminal_gets_colour_no_log_and_tables_that_fit(programs, processes):
    ci = Pipeline(programs, processes)
    ci.add_host("w1")
    etcdctl = [programs / "etcdctl", "-C", f"unix://{ci.member.socket}"]

    message = "Try a value that is known to be bad, in order to see the automatic undo"
    shown = run_on_terminal(*etcdctl, "set", KEY, "bad", GUARD, "-m", message)
    assert RED in shown.splitlines()[-1] and "failed and was undone" in shown.splitlines()[-1], shown
    assert "[0/1]" not in shown and "undo of" not in shown, shown

    assert f"{RED}Error:" in run_on_terminal(*etcdctl, "get", "/missing")
    assert run_on_terminal(*etcdctl, "get", "/missing", NO_COLOR="1").startswith("Error:")
    assert ci.member.ctl("get", "/missing", status=4).startswith("Error:")

    for command in "status", "history /config", "host list", "member list", "rollout status":
        table = run_on_terminal(*etcdctl, *command.split())
        assert max(map(len, table.splitlines())) <= 80, table
    assert message in " ".join(run_on_terminal(*etcdctl, "history", "/config").split())
    assert message in ci.member.ctl("history", "/config")
