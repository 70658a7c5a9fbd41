"""Rollouts while an instance of the service is down, with real hooks and announcers. Needs root."""

import json

from fixture.backends import Site
from fixture.fleet import request
from fixture.processes import TIMEOUT, wait_for

LAST_INSTANCE = "takes down the last healthy instance of /services/web"


def list_problems(site, check):
    findings = json.loads(site.member.diagnose())
    return [finding["finding"] for finding in findings if finding["check"] == check and finding["level"] == "problem"]


def test_the_peer_of_a_dead_host_restarts_only_after_an_override(programs, processes):
    site = Site(programs, processes, "v2", 2)
    last, dead = site.start_hooks()
    assert "w1" in site.ctl("rollout", "override", "w1", status=4), "a host that does not wait cannot be overridden"
    dead.switch_off()
    site.wait_for_health("silent", dead)

    job = site.start_apply("second")
    site.wait_for_blocker(last, "last-instance", "second")
    wait_for(lambda: "rollout override" in processes.read_log("apply"), "the running wait prints the advice")
    wait_for(lambda: "w2: silent, not waited for" in processes.read_log("apply"), "it names the dead host")

    cause = "w1 waits: w2 is silent, and no other instance of /services/web"
    wait_for(lambda: cause in site.ctl("host", "show", "w1"), "the host shows its wait", interval=0.5)
    doctor = site.attempt("doctor")
    status = site.ctl("rollout", "status")
    _, timed_out = site.ctl("rollout", "wait", "/config/app", "--timeout", "0.1", status=5).split("not complete after 0.1 s")
    for text in processes.read_log("apply"), doctor.stdout, status, timed_out, site.ctl("host", "show", "w1"):
        assert text.count(cause) == 1 and LAST_INSTANCE in text, text
    assert doctor.returncode == 5 and cause in list_problems(site, "rollouts")[0]
    assert not [problem for problem in list_problems(site, "hosts") if problem.startswith("w1")], "the wait is one finding"

    alerting = 'oxetcd_hosts_failing{check="rollout"} 1'
    wait_for(lambda: alerting in request(site.member.as_root(), "GET", "/metrics")[1], alerting, interval=0.5)

    assert site.list_restarts("second") == []
    assert LAST_INSTANCE in site.run_advice(status, "rollout override")
    assert job.wait(TIMEOUT) == 0
    printed = processes.read_log("apply-output")
    assert "\nw1: applied\nw2: silent, not waited for\nChange " in printed and printed.endswith(" in force on 1 of 2 hosts.\n")
    assert last.read_served() == "second"

    # The override was for one change.
    site.wait_for_health("healthy", last)
    site.apply({"value": "third"})
    site.wait_for_blocker(last, "last-instance", "third")


def test_the_peer_of_a_failing_instance_waits_until_that_is_released(programs, processes):
    site = Site(programs, processes, "v3", 2)
    last, retired = site.backends
    last.configure().start()
    site.wait_for_phase("applied", last)
    retired.flag("down")
    site.wait_for_health("failed", retired)

    job = site.start_apply("second")
    site.wait_for_blocker(last, "last-instance", "second")
    retired.announcer.terminate()
    retired.announcer.wait(TIMEOUT)

    # Without systemd, the cluster cannot tell this stop from a crash. The host is in no rollout.
    status = site.ctl("rollout", "status")
    assert "the instance /services/web/w2 on w2 is down" in status and site.list_restarts("second") == [], status
    assert "/services/web/w2" in site.run_advice(status, "rollout release w2")
    assert job.wait(TIMEOUT) == 0 and last.read_served() == "second"
    assert "w2" not in site.ctl("rollout", "status")


def test_a_down_host_goes_first_although_it_asks_last(programs, processes):
    site = Site(programs, processes, "v3", 2)
    healthy, down = site.start_hooks()
    down.kill()
    down.flag("hung")
    site.wait_for_health("failed", down)

    # Hold the second turn, because one poll could otherwise find both hosts finished.
    hold = healthy.flag("hold-second")
    job = site.start_apply("second")
    wait_for(lambda: site.read_host(healthy)["waitsFor"] or site.list_restarts("second"), "the healthy host asks")
    down.start()
    wait_for(lambda: "[1/2] w2: applied" in processes.read_log("apply"), "the wait shows the first host")
    hold.unlink()

    assert job.wait(TIMEOUT) == 0
    assert site.list_restarts("second") == ["w2", "w1"]
    printed = processes.read_log("apply-output")
    assert "1 changed\nw1, w2: applied\nChange " in printed and printed.endswith(" in force on both hosts.\n")
    progress = processes.read_log("apply").splitlines()
    assert progress[-1].startswith("[2/2] "), progress


def test_a_failed_unrelated_hook_does_not_expose_the_last_instance(programs, processes):
    site = Site(programs, processes, "v2", 2)
    drained, last = site.backends
    site.put("/config/motd", "good")
    motd = {
        "key": "/config/motd",
        "templates": [{"dest": str(last.folder / "motd"), "inline": "{{ get('/config/motd') }}"}],
        "command": "grep -q good motd",
        "on-failure": "continue",
        "rollout": {"at-once": 1},
    }
    last.hook_file.with_name("motd.yaml").write_text(json.dumps(motd))
    site.start_hooks()
    site.wait_for_phase("applied", last, hook="motd")
    site.put("/config/motd", "bad")
    site.wait_for_phase("failed", last, hook="motd")
    site.ctl("host", "drain", drained.name)

    site.apply({"value": "second"})
    site.wait_for_blocker(last, "last-instance", "second")

    # Nor does that hook block the rollout.
    site.ctl("host", "resume", drained.name)
    site.ctl("rollout", "wait", "/config/app")
    assert site.list_restarts("second") == ["w1", "w2"]


def test_a_host_that_stays_down_fails_the_wait_last_and_undoes_nothing(programs, processes):
    site = Site(programs, processes, "v2", 3)
    down, *_ = site.start_hooks(verify=None)
    down.flag("down")
    site.wait_for_health("failed", down)

    assert site.start_apply("second").wait(2 * TIMEOUT) == 5
    said = processes.read_log("apply")
    assert "was down before the change" in said and "the change is not blamed" in said and "was not undone" in said, said
    assert site.list_served() == [None, "second", "second"] and site.diff() == ""

    site.run_advice(said, "host drain w1")
    assert "applied on 2 hosts" in site.ctl("rollout", "wait", "/config/app")
