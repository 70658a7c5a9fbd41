"""The cause of a failure, as a client reads it, and the failures that must not be blamed on a change. Needs root."""

import json
import os

import pytest
from fixture.backends import RESTART, Site
from fixture.fleet import Fleet, request
from fixture.hooks import COMMAND, HookHost
from fixture.journal import LOG, install_journal
from fixture.keys_file import Checkout
from fixture.processes import TIMEOUT, wait_for

ROLLOUTS = pytest.mark.parametrize("rollout", [None, {"at-once": 1}], ids=["alone", "rollout"])


@pytest.fixture
def member(programs, processes):
    """A member without access control."""
    return Fleet(programs, processes, 1).members[0].start().wait_until_served()


@pytest.fixture
def host(programs, processes, member):
    host = HookHost(programs, processes, member.label, f"unix://{member.socket}")
    install_journal(host)
    host.put("one")
    return host


@pytest.fixture
def client(programs, processes, host):
    return Checkout(programs, processes.folder, options=host.etcdctl[1:])


def wait_for_failure(member, name, step):
    def find():
        failures = json.loads(request(member.as_root(), "GET", f"/v2/fleet/failures?host={name}")[1])
        return next((failure for failure in failures if failure["step"] == step), None)

    return wait_for(find, f"{name} reports a failure in the step {step}", interval=0.2)


def wait_for_report(member, condition):
    """Wait until the member's own hook meets a condition in its report."""

    def is_met():
        hooks = json.loads(request(member.as_root(), "GET", "/v2/local/report")[1])["hooks"]
        return hooks and condition(hooks[0])

    wait_for(is_met, "the hook is reported as expected", interval=0.2)


@ROLLOUTS
def test_the_journal_from_before_the_rollback_outlasts_the_repair(member, host, rollout):
    log = f'seq -f "%0500g" 100 >>{LOG}; printf "\\033[2Jread $(cat app.conf)\\n" >>{LOG}'
    host.configure(command=f"echo restarting; {log}; {COMMAND}", services=["web"], rollout=rollout, show_output="readers")
    host.start().wait_until_settled("one")
    host.put("bad")
    host.wait_for("rolled back", "one")
    host.put("one")
    wait_for_report(member, lambda hook: hook["state"] == "up to date" and "failure" in hook)

    shown = host.ctl("host", "show", host.name)
    assert "in the step command: exit 3\n  | restarting\n  | -- journal of web --\n" in shown
    assert shown.endswith("| \\x1b[2Jread bad\n  That is over: the hook is up to date.\n")
    assert len(wait_for_failure(member, host.name, "command")["output"]) <= len("restarting\n") + 4096


def test_without_access_control_the_journal_needs_the_consent_of_the_hook(member, host):
    settings = {"command": f"echo restarting; echo private >>{LOG}; {COMMAND}", "services": ["web"], "rollout": {"at-once": 1}}
    host.configure(**settings).start().wait_until_settled("one")
    host.put("bad")
    host.wait_for("rolled back", "one")

    assert "only with `show-output: readers`" in wait_for_failure(member, host.name, "command")["output"]
    assert host.ctl("host", "show", host.name).count("| restarting") == 1
    for path in "/v2/fleet", "/v2/rollouts", f"/v2/fleet/failures?host={host.name}":
        assert "private" not in request(member.as_root(), "GET", path)[1], path

    host.put("one")
    host.configure(**settings, show_output="none")
    wait_for(lambda: not wait_for_failure(member, host.name, "command")["output"], "the output is withdrawn", interval=0.2)


@ROLLOUTS
def test_an_edited_verify_is_tried_without_the_command(member, host, rollout):
    host.configure(verify="true", rollout=rollout).start().wait_until_settled("one")

    wrong = {"verify": "echo wrong port; exit 7", "verify_timeout": 1, "rollout": rollout}
    host.configure(**wrong).wait_for("failing", "one", "verify: exit 7")
    assert wait_for_failure(member, host.name, "verify")["output"] == "wrong port"
    host.ctl("doctor", status=5)
    host.kill()
    host.start().wait_for("failing", "one", "verify: exit 7")

    # A correction also ends a run that hangs.
    host.configure(verify="touch hanging; sleep 1000", rollout=rollout)
    wait_for((host.folder / "hanging").exists, "verify hangs")
    host.configure(verify="echo >>tries", rollout=rollout)
    wait_for((host.folder / "tries").exists, "the correction is tried")
    host.wait_for("up to date", "one")
    if rollout:
        assert "applied on 1 host" in host.ctl("rollout", "wait", "/config/app")

    host.kill()
    host.start().wait_for("up to date", "one")
    assert (host.folder / "tries").read_text() == "\n"
    assert host.count("begins", "one") == 1


def test_a_wrong_verify_does_not_fail_the_rollback(host):
    host.configure(on_failure=None).start().wait_for("up to date", "one")
    host.configure(verify="exit 7", verify_timeout=1).wait_for("failing", "one", "verify")

    host.put("two")
    host.wait_for("rolled back", "one")
    assert [value for _, event, value in host.read_journal() if event == "begins"] == ["one", "two", "one"]


@ROLLOUTS
def test_an_edited_command_is_a_suspect_until_it_has_passed(member, host, client, rollout):
    client.apply({"value": "two"})
    host.configure(rollout=rollout).start().wait_for("up to date", "two")
    host.configure(rollout=rollout, check="no-such-program")
    wait_for_report(member, lambda hook: hook["state"] != "up to date" and hook["progress"].get("isEdited"))

    client.ctl("apply", client.write({"value": "three"}), "--undo-on-failure", status=5)
    outcome = client.list_changes()[0]["outcome"]
    assert {"kind": "hook-file", "host": host.name} in outcome["suspects"]
    assert outcome["undo"]["kind"] == "declined"

    host.configure(rollout=rollout, check="exit 0")
    wait_for(lambda: host.read_log().count("its file has changed") == 2, "the correction is read")
    client.apply({"value": "four"})
    wait_for_report(member, lambda hook: hook["state"] == "up to date" and not hook["progress"].get("isEdited"))


def test_after_a_restart_an_invalid_hook_still_counts_and_a_removed_one_does_not(member, host):
    other = host.hook_file.with_name("other.yaml")
    other.write_text("key: /other\ncommand: [/bin/true]")
    other.chmod(0o644)
    host.configure().start().wait_for("up to date", "one")

    host.kill()
    host.configure(no_such_setting=1).start()
    wait_for_report(member, lambda hook: "invalid file" in hook.get("progress", {}).get("inability", ""))

    host.process.terminate()
    host.process.wait(TIMEOUT)
    host.hook_file.unlink()
    host.start()
    wait_for_report(member, lambda hook: "progress" not in hook)


def test_doctor_warns_of_a_pause(member, host, client):
    host.configure(rollout={"at-once": 1}).start().wait_for("up to date", "one")
    request(member.as_root(), "POST", "/v2/rollouts/pause", {"api": "v2", "key": "/config/app", "hook": "app"})

    findings = json.loads(client.attempt("-o", "json", "doctor").stdout)
    [pause] = [finding for finding in findings if finding["finding"] == "/config/app (hook app): paused"]
    assert pause["level"] == "warning" and "etcdctl rollout unpause" in pause["advice"]


def test_a_template_warning_is_shown_everywhere_and_fails_nothing(member, host, client):
    status_before = client.attempt("doctor").returncode
    host.put("[4711]")
    host.configure(templates=[{"dest": str(host.file), "inline": "{{ get('/config/app/value') | to_json }}"}])
    host.start().wait_for("up to date", '"[4711]"')
    host.put("[4712]")
    host.wait_for("up to date", '"[4712]"')
    wait_for_report(member, lambda hook: hook.get("warnings") and hook["state"] == "up to date")

    [warning] = host.read_status()["warnings"]
    assert "/config/app/value" in warning
    assert "4712" not in warning.replace(os.fspath(host.file), "")

    doctor = client.attempt("doctor", "--state-dir", host.state)
    assert doctor.returncode == status_before, doctor
    for text in host.read_log(), host.hook("status"), host.ctl("host", "show", host.name), doctor.stdout:
        assert text.count(warning) == 1, text


@pytest.mark.parametrize("expected", ["second", "doubtful"], ids=["proven", "proven-fails"])
def test_a_rollback_skips_values_that_have_passed_only_on_this_host(programs, processes, expected):
    site = Site(programs, processes, "v2", 2)
    canary, other = site.backends
    install_journal(canary)
    command = f'[ ! -e "refuse-$(cut -d" " -f1 app.conf)" ] || exit 4\n{RESTART}'
    site.start_hooks(command=command, services=["web"], withdraw=False, show_output="readers")
    site.apply({"value": "second"}, "--wait")
    assert "the hook files differ: one on w1; another on w2" in site.attempt("doctor").stdout

    # Keep the rollout open with a host that is slow to see changes.
    other.kill()
    other.configure(command=command, services=["web"], withdraw=False, wait={"min": 600, "max": 600})
    other.start().wait_for("up to date", "second w2\n")
    site.apply({"value": "doubtful"})
    canary.wait_until_settled("doubtful w1\n")
    site.wait_for_phase("applied", canary)

    (canary.folder / LOG).write_text("out of memory\n")
    canary.flag("hung")
    assert wait_for_failure(site.member, "w1", "observation")["output"] == "-- journal of web --\nout of memory"

    canary.kill()
    if expected == "doubtful":
        canary.flag("refuse-second")
    site.apply({"value": "bad"})
    canary.start().wait_for("rolled back", f"{expected} w1\n")
    assert "returning to the files that last succeeded on the whole rollout" in canary.read_log()
