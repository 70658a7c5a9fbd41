"""The waits of drains and reboots: stop delays, other hosts, windows and inhibitors. Needs root.

The hosts are those of test_reboot.py, whose `systemctl` only writes a log.
"""

import json
import shlex
import time
from datetime import UTC, datetime, timedelta, timezone

import pytest
from fixture.fleet import Fleet, write_private
from fixture.processes import TIMEOUT, wait_for
from test_reboot import ROLES, Machine, announce, is_announced
from test_records import list_records, take_step


@pytest.fixture
def machines(programs, processes):
    fleet = Fleet(programs, processes, 1, logging=())
    write_private(fleet.roles_file, ROLES)
    member = fleet.start_member(fleet.members[0]).wait_until_served()
    workers = [fleet.start_worker(name, fleet.make_token()) for name in ("w1", "w2")]
    return [Machine(host.wait_until_served(), processes) for host in (member, *workers)]


def serve(machine, *options):
    announcer = announce(machine, f"/services/web/{machine.label}", *options)
    member = machine.host.fleet.members[0]
    wait_for(lambda: machine.label in member.ctl("host", "list"), "the host is listed")
    wait_for(lambda: "announced" in member.ctl("host", "show", machine.label), "the service is reported")
    return announcer


def is_untouched(machine):
    is_free = "Available: 1" in machine.host.ctl("reboot", "--status")
    return is_free and (machine.list_drains(), machine.count_reboots()) == ([], 0)


def measure(process):
    start = time.monotonic()
    assert process().wait(TIMEOUT) == 0
    return time.monotonic() - start


def set_inhibitors(machine, *inhibitors):
    """Respond as logind does. tests/system has the real one."""
    response = {"type": "a(ssssuu)", "data": [[[what, "backup", "nightly", mode, 0, 77] for what, mode in inhibitors]]}
    new = machine.root / "bin/new"
    new.write_text(f"#!/bin/sh\necho '{json.dumps(response)}'\n")
    new.chmod(0o755)
    new.rename(machine.root / "bin/busctl")


def test_a_stopped_announcer_outlasts_its_key_until_a_second_signal(machines):
    n1, w1, _ = machines
    announcer = serve(w1, "--stop-delay", "10m")
    announcer.terminate()
    w1.wait_for_report("services", "web", "stopping")
    assert not is_announced(n1, "/services/web/w1") and announcer.poll() is None
    announcer.terminate()
    assert announcer.wait(TIMEOUT) == 0


def test_an_announcer_without_a_key_stops_at_once(machines):
    announcer = announce(machines[1], "/services/web/w1", "--stop-delay", "10m", "--check", "false")
    announcer.says("check failed")
    announcer.terminate()
    assert announcer.wait(TIMEOUT) == 0


def test_a_reboot_its_end_and_a_drain_each_take_the_stop_delay(machines):
    n1, w1, _ = machines
    serve(w1, "--stop-delay", "2")
    assert measure(lambda: w1.start("reboot")) >= 2
    w1.boot()
    assert measure(lambda: w1.start("reboot", "--finish")) >= 2
    assert measure(lambda: n1.start("host", "drain", "w1")) >= 2
    assert not is_announced(n1, "/services/web/w1")


@pytest.mark.parametrize("api", ["v2", "v3"])
def test_a_drain_fails_while_a_key_is_left_by_another_announcer(machines, api):
    n1, w1, _ = machines
    serve(w1, "--api", api)
    if api == "v2":
        n1.host.ctl("set", "/services/web/w1", "up", "--ttl", "600")
    else:
        n1.host.ctl("v3", "put", "/services/web/w1", "up", "--lease", n1.host.ctl("v3", "lease", "grant", "600").split()[1])
    drain = ("--total-timeout", "4s", "host", "drain", "w1")
    wait_for(lambda: "/services/web/w1: still set" in n1.host.ctl(*drain, status=4), "the drain names the key")


def test_a_host_that_is_switched_off_is_drained_before_its_key_expires(machines):
    n1, w1, _ = machines
    for process in (serve(w1), w1.host.process):
        process.kill()
    wait_for(lambda: "last reported" in n1.host.ctl("host", "show", "w1"), "w1 is silent")
    output = n1.host.ctl("--total-timeout", "8s", "host", "drain", "w1")
    assert "does not report now" in output and output.count("/services/web/w1: still set") == 1


def test_a_reboot_waits_without_the_lock_for_the_turn_of_another_host(machines):
    _, w1, w2 = machines
    assert (take_step(w1.host, "applied", 1), take_step(w2.host, "ask", 1)) == ("accepted", "accepted")
    rebooting = w1.start("reboot")
    wait_for(lambda: "waiting for room: w2 " in rebooting.log() or w1.count_reboots(), "it has asked")
    assert is_untouched(w1)
    assert take_step(w2.host, "applied", 1) == "accepted"
    assert (rebooting.wait(TIMEOUT), w1.count_reboots()) == (0, 1)
    assert take_step(w2.host, "ask", 2)["wait"]["host"] == "w1"
    w1.finish()
    wait_for(lambda: take_step(w2.host, "ask", 2) == "accepted", "w1 is back")


@pytest.mark.parametrize("api", ["v2", "v3"])
def test_the_last_instance_reboots_only_after_the_advised_command(machines, api):
    n1, w1, w2 = machines
    for worker in (w1, w2):
        serve(worker, "--api", api)
    n1.host.ctl("host", "drain", "w2")
    rebooting = w1.start("reboot")
    rebooting.says("run etcdctl ")
    assert "w2 is drained" in rebooting.log() and is_untouched(w1)
    n1.host.ctl(*shlex.split(rebooting.log().rpartition("run etcdctl ")[2]))
    assert (rebooting.wait(TIMEOUT), w1.count_reboots()) == (0, 1)


def test_a_killed_reboot_leaves_the_queue(machines):
    n1, w1, w2 = machines
    assert (take_step(w1.host, "applied", 1), take_step(w2.host, "ask", 1)) == ("accepted", "accepted")
    rebooting = w1.start("reboot")
    rebooting.says("waiting for room")
    rebooting.kill()
    assert [waiter["host"] for waiter in list_records(n1.host)["reboots"]] == ["w1"]
    assert w1.start("reboot", "--finish").wait(TIMEOUT) == 0
    assert list_records(n1.host)["reboots"] == []


def test_a_broken_host_may_reboot(machines):
    w1 = machines[1]
    assert take_step(w1.host, "ask", 1) == "accepted"
    assert take_step(w1.host, "failed", 1, reason="verify failed", phase="failed") == "accepted"
    assert (w1.start("reboot").wait(TIMEOUT), w1.count_reboots()) == (0, 1)


def test_an_inhibitor_counts_before_the_lock_and_with_it(machines):
    w1 = machines[1]
    job = w1.start("lock", "--ignore-drain", "/locks/slow", "--", "sleep", "600")
    w1.wait_for_report("locks", "/locks/slow", "holding")
    set_inhibitors(w1, ("sleep:shutdown", "block"))
    rebooting = w1.start("reboot")
    rebooting.says("waiting for the inhibitor \"backup\" (nightly); to end it, run: kill 77")
    assert "took the reboot lock" not in rebooting.log()
    set_inhibitors(w1, ("sleep", "block"), ("shutdown", "delay"))
    rebooting.says("waiting for the drain of")
    set_inhibitors(w1, ("shutdown", "block-weak"))
    wait_for(lambda: is_untouched(w1), "the lock is given back")
    job.terminate()
    set_inhibitors(w1)
    assert (rebooting.wait(TIMEOUT), w1.count_reboots()) == (0, 1)


def test_a_closed_window_holds_nothing_up(machines):
    w1 = machines[1]
    w1.variables = ["TZ=XYZ-9"]
    now = datetime.now(timezone(timedelta(hours=9)))
    later = now + timedelta(hours=2)
    waiting = w1.start("reboot", "--window-start", f"{later:%a %H:%M}", "--window-length", "1h")
    waiting.says(f"the reboot window, which opens {later:%a %Y-%m-%d %H:%M} +09:00")
    assert is_untouched(w1)
    w1.variables += [f"REBOOT_WINDOW_START={now:%H:%M}"]
    refused = w1.start("reboot")
    assert refused.wait(TIMEOUT) == 1 and "needs both a start and a length" in refused.log()
    w1.variables += ["LOCKSMITHD_REBOOT_WINDOW_LENGTH=1h"]
    assert (w1.start("reboot").wait(TIMEOUT), w1.count_reboots()) == (0, 1)


def test_no_line_of_the_window_file_is_ignored(machines):
    w1 = machines[1]
    file, later = w1.root / "reboot.conf", datetime.now(UTC) + timedelta(hours=2)
    w1.variables = ["TZ=UTC", f"REBOOT_WINDOW_FILE={file}", "REBOOT_WINDOW_START=00:00", "REBOOT_WINDOW_LENGTH=24h"]
    file.write_text("# Nightly\nWINDOW_START=04:00\nWINDOW_LENGTH=1h\n")
    refused = w1.start("reboot")
    assert refused.wait(TIMEOUT) == 1 and f'{file}: line 2 is "WINDOW_START=04:00"' in refused.log()
    file.write_text(f"export REBOOT_WINDOW_START='{later:%H:%M}' # UTC\r\nexport REBOOT_WINDOW_LENGTH=1h", encoding="utf-16")
    w1.start("reboot").says(f"which opens {later:%a %Y-%m-%d %H:%M}")
    file.unlink()
    assert w1.start("reboot", "--window-file", file).wait(TIMEOUT) == 1 and is_untouched(w1)
    assert (w1.start("reboot").wait(TIMEOUT), w1.count_reboots()) == (0, 1)
