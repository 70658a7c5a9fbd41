"""The facts that an announcer reports, and the lease files with which hooks withhold its service. Needs root."""

import json
import os
import time
from pathlib import Path

import pytest
from fixture.fleet import Fleet
from fixture.processes import TIMEOUT, run, wait_for
from test_announce_followers import assert_waits, read_service, start_announcer, wait_until_settled
from test_reboot import Machine, is_announced

KEY = "/services/web/n1"
WITHDRAWN = "withdrawn for a turn"
NOBODY = 65534


@pytest.fixture
def machine(programs, processes):
    fleet = Fleet(programs, processes, 1, logging=())
    return Machine(fleet.members[0].start().wait_until_served(), processes)


def write_lease(machine, keys=(), names=(), seconds=600, owner=0, **selection):
    lease = {
        "format": 1,
        "hook": "app",
        "selection": {"keys": keys, "names": names} | selection,
        "expiresAt": int(time.monotonic()) + seconds,
    }
    draft = Path(f"{machine.host.socket}.withhold/draft")
    draft.parent.mkdir(0o755, exist_ok=True)
    draft.write_text(json.dumps(lease))
    draft.chmod(0o644)
    os.chown(draft, owner, 0)
    return draft.rename(draft.with_name("app.lease"))


def test_a_lease_withdraws_a_service_until_it_is_removed_or_expires(machine):
    start_announcer(machine, ttl=600)
    wait_until_settled(machine)

    for end in (Path.unlink, lambda _: write_lease(machine, keys=[KEY], seconds=2)):
        lease = write_lease(machine, keys=[KEY])
        wait_until_settled(machine, WITHDRAWN)
        assert not is_announced(machine, KEY)

        end(lease)
        wait_until_settled(machine)
        assert is_announced(machine, KEY)


def test_a_new_announcer_obeys_a_lease_and_stops_without_a_delay(machine):
    write_lease(machine, names=["nginx"])
    announcer = start_announcer(machine, "--unit", "nginx.service", "--stop-delay", "10m")
    wait_until_settled(machine, WITHDRAWN)
    assert not is_announced(machine, "/services"), "a write would have created the directory"

    announcer.terminate()
    assert announcer.wait(TIMEOUT) == 0


@pytest.mark.parametrize("is_interrupted", [False, True])
def test_a_withheld_announcer_removes_the_key_of_another_only_after_an_interrupted_turn(machine, is_interrupted):
    earlier = start_announcer(machine, ttl=600)
    wait_until_settled(machine)
    earlier.kill()
    earlier.wait(TIMEOUT)

    write_lease(machine, names=["web"], leftovers=[KEY] if is_interrupted else [])
    start_announcer(machine)
    wait_until_settled(machine, WITHDRAWN)
    assert is_announced(machine, KEY) != is_interrupted


def test_no_turn_or_drain_withdraws_a_fact_or_waits_for_it(machine):
    write_lease(machine, keys=[KEY], names=["web"])
    announcer = start_announcer(machine, "--ignore-drain", "--stop-delay", "10m")
    announcer.says("announcing")
    wait_for(lambda: KEY in run(*machine.command("host", "show", machine.label)), "the host reports the fact")
    assert not read_service(machine)

    assert KEY not in run(*machine.command("host", "drain", machine.label))
    other = machine.start("announce", "/services/db/n1", "up")
    other.says("this host is drained")
    assert is_announced(machine, KEY)

    announcer.terminate()
    assert announcer.wait(TIMEOUT) == 0
    assert not is_announced(machine, KEY)


def test_the_lease_of_another_user_has_no_effect(machine):
    write_lease(machine, keys=[KEY], owner=NOBODY)
    start_announcer(machine)
    wait_for(lambda: is_announced(machine, KEY), "the service is announced")


def test_a_lease_from_before_the_boot_has_no_effect(machine):
    os.utime(write_lease(machine, keys=[KEY]), (0, 0))
    start_announcer(machine)
    wait_for(lambda: is_announced(machine, KEY), "the service is announced")


def test_a_stop_during_a_turn_outlasts_an_outage(machine):
    in_turn = start_announcer(machine, ttl=3)
    ordinary = machine.start("announce", "/services/db/n1", "up", "--ttl", "600")
    in_turn.says("announcing")
    ordinary.says("announcing")
    machine.host.process.kill()
    machine.host.process.wait(TIMEOUT)

    # Without a turn, the announcer with the shorter TTL would give up first.
    ordinary.terminate()
    ordinary.says("waiting for the cluster")
    write_lease(machine)
    in_turn.terminate()
    ordinary.says("cannot remove")
    assert_waits(in_turn, "waiting for the cluster")

    machine.host.start().wait_until_served()
    assert in_turn.wait(TIMEOUT) == 0
    assert f"withdrew {KEY}" in in_turn.log()


def test_the_settings_and_a_failure_below_the_threshold_are_reported(machine):
    announcer = start_announcer(machine, "--redundant=false", "--ephemeral", "--unit", "a.service", "--check-failures", "999")
    wait_until_settled(machine)
    facts = read_service(machine)["announcer"]
    assert facts.pop("run")
    assert facts == {"unit": "a.service", "checkPeriodMs": 7000, "redundant": False, "isEphemeral": True}

    (machine.root / "down").touch()
    wait_for(lambda: read_service(machine)["announcer"].get("hasFailedCheck"), "the failed check is reported")
    assert is_announced(machine, KEY)

    announcer.terminate()
    wait_until_settled(machine, "not running")
    assert read_service(machine)["announcer"]["stop"] == "other"
