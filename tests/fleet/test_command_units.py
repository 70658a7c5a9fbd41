"""The guards of a unit, whether `restart`, `reload` or a command names it. Needs root.

The case `hooks` of tests/system checks them on real systemd.
"""

import json
import time

import pytest
from fixture.fleet import write_private
from fixture.processes import wait_for
from fixture.sites import FAILED, UNIT, SiteFleet

KEY = "/units/app"
FILE = "/run/app.conf"
UNIT_FILE = "/etc/systemd/system/app.service"
TEMPLATE = {"dest": FILE, "inline": f"{{{{ get('{KEY}') }}}}"}

RESTARTS = [{"restart": "app"}, {"command": "systemctl restart app"}]
RELOADS = [{"reload": "app"}, {"command": "true && systemctl reload app"}]


class Units(SiteFleet):
    """Workers on which the unit `app` crashes if it loads the value `bad`."""

    def __init__(self, programs, processes, names=("w1",)):
        super().__init__(programs, processes)
        self.workers = self.start_site(list(names))
        self.member.ctl("role", "grant", "production.host", "--path", "/units/*", "--read")
        self.put("one")
        for host in self.workers:
            (host.root / "run/crashes.app.service").write_text(f"grep -qs bad {FILE}\n")

    def put(self, value, *options, status=0):
        return self.member.ctl("set", KEY, value, *options, status=status)

    def start_unit(self, unit="app"):
        for host in self.workers:
            write_private(host.root / f"etc/systemd/system/{unit}.service", UNIT)
            host.run("systemctl", "start", unit)
            host.take_steps()

    def add_hook(self, state="up to date", **settings):
        for host in self.workers:
            write_private(host.root / "etc/etcd/hooks.d/app.yaml", json.dumps({"key": KEY, **settings}))
        for host in self.workers:
            wait_for(lambda host=host: has_state(host, state), f"the hook is {state} on {host.name}", interval=0.2)


def has_state(host, state):
    return state in host.run("sh", "-c", "etcdctl hook status | grep '^app ' || true")


def read_unit(host):
    """Return whether the unit is active, and whether it is enabled."""
    return host.read("/run/units/app.service") is not None, host.read("/run/enabled.app.service") is not None


@pytest.mark.parametrize("action", RESTARTS + RELOADS, ids=str)
def test_a_value_that_kills_the_unit_fails_and_the_unit_runs_again(programs, processes, action):
    site = Units(programs, processes)
    [host] = site.workers
    site.start_unit()
    site.add_hook(templates=[TEMPLATE], **action, **{"healthy-for": 0})

    site.put("bad", "--undo-on-failure", status=FAILED)
    assert site.member.ctl("get", KEY) == "one\n"
    assert (host.read(FILE), read_unit(host)) == ("one", (True, False))


@pytest.mark.parametrize("action", RESTARTS, ids=str)
def test_a_crash_during_the_hold_reaches_only_the_first_host(programs, processes, action):
    site = Units(programs, processes, ["w1", "w2"])
    site.start_unit()
    site.add_hook(templates=[TEMPLATE], **action)

    # The unit outlives the second for which a hook watches it right after the command.
    crash = "sleep 3; rm /run/units/app.service; touch /run/failed.app.service /run/has-crashed"
    for host in site.workers:
        (host.root / "run/crashes.app.service").write_text(f"grep -q late {FILE} && setsid -f sh -c '{crash}' >/dev/null 2>&1; false\n")

    site.put("late", "--undo-on-failure", status=FAILED)
    assert [host.read("/run/has-crashed") for host in site.workers].count(None) == 1
    assert [(host.read(FILE), read_unit(host)[0]) for host in site.workers] == [("one", True)] * 2


@pytest.mark.parametrize(
    "command",
    [
        f"if grep -q two {FILE}; then systemctl stop app; else systemctl restart app; fi",
        f"systemctl try-restart app; ! grep -q two {FILE} || systemctl stop app",
    ],
)
def test_a_command_may_leave_its_unit_stopped(programs, processes, command):
    site = Units(programs, processes)
    site.start_unit()
    site.add_hook(templates=[TEMPLATE], command=f"{command}; systemctl try-restart missing", **{"healthy-for": 0})

    site.put("two", "--wait")
    assert (site.workers[0].read(FILE), read_unit(site.workers[0])) == ("two", (False, False))


@pytest.mark.parametrize("command", ["systemctl reload app", "systemctl try-restart app", "true || systemctl restart app"])
def test_a_crashed_unit_is_started_by_the_next_change(programs, processes, command):
    site = Units(programs, processes)
    [host] = site.workers
    site.start_unit()
    site.add_hook(templates=[TEMPLATE], command=command, **{"healthy-for": 0})

    host.run("sh", "-c", "rm /run/units/app.service; touch /run/failed.app.service")
    site.put("two", "--wait")
    assert read_unit(host) == (True, False)


@pytest.mark.parametrize(
    ("action", "dest", "steps"),
    [
        ({"reload": "dnsmasq"}, "/etc/dnsmasq.conf", ["dnsmasq restart"]),
        ({"command": "systemctl reload dnsmasq"}, "/etc/dnsmasq.conf", ["dnsmasq reload", "dnsmasq restart"]),
        ({"reload": "dnsmasq"}, "/etc/dnsmasq.hosts", ["dnsmasq reload"]),
    ],
    ids=str,
)
def test_a_unit_that_would_ignore_a_reload_is_restarted(programs, processes, action, dest, steps):
    site = Units(programs, processes)
    [host] = site.workers
    site.start_unit("dnsmasq")
    site.add_hook(templates=[{**TEMPLATE, "dest": dest}], **action, **{"healthy-for": 0})
    host.take_steps()

    site.put("two", "--wait")
    assert host.take_steps() == steps


@pytest.mark.parametrize("settings", [{"restart": "app"}, {"reload": "app"}, {"restart": "app", "check": "true"}], ids=str)
def test_the_run_that_creates_a_unit_enables_and_starts_it(programs, processes, settings):
    site = Units(programs, processes)
    [host] = site.workers
    site.add_hook(templates=[TEMPLATE, {"dest": UNIT_FILE, "inline": UNIT}], **settings, **{"healthy-for": 0})
    assert read_unit(host) == (True, True)

    # From then on, the operator decides.
    host.run("systemctl", "disable", "--now", "app")
    site.put("two", "--wait")
    assert (host.read(FILE), read_unit(host)) == ("two", (False, False))


@pytest.mark.parametrize("action", [{"restart": "app"}, {"command": "systemctl enable app && systemctl restart app"}], ids=str)
def test_a_rollback_stops_and_disables_the_unit_that_it_removes(programs, processes, action):
    site = Units(programs, processes)
    [host] = site.workers
    site.put("unhealthy")
    checks = {"verify": f"! grep -q unhealthy {FILE}", "verify-timeout": 1, "healthy-for": 0}
    site.add_hook("rolled back", templates=[TEMPLATE, {"dest": UNIT_FILE, "inline": UNIT}], **action, **checks)

    # The first run of a hook is retried, so look between two attempts.
    is_removed = "! test -e /run/units/app.service && ! test -e /run/enabled.app.service && ! test -e " + UNIT_FILE
    wait_for(lambda: host.run("sh", "-c", f"{is_removed} && echo removed || true"), "the unit is gone")
    assert host.read("/run/steps").startswith("app restart\napp stop\n")

    site.put("two")
    wait_for(lambda: has_state(host, "up to date"), "the correction is applied", interval=0.2)
    assert (host.read(FILE), read_unit(host)) == ("two", (True, True))


def test_a_stopped_unit_gets_the_file_that_it_needs_although_its_reload_fails(programs, processes):
    site = Units(programs, processes)
    [host] = site.workers
    write_private(host.root / "etc/systemd/system/app.service", UNIT)
    (host.root / "run/broken.app.service").touch()
    site.add_hook("failing", templates=[TEMPLATE], command="echo >>/srv/runs; systemctl reload app")

    # The first attempt and its rollback are two runs.
    wait_for(lambda: len(host.read("/srv/runs")) >= 4, "the hook has tried again twice")
    for _ in range(20):
        assert host.read(FILE) == "one"
        time.sleep(0.1)


def test_an_event_hook_paces_its_restarts_and_notices_a_dead_unit(programs, processes):
    site = Units(programs, processes)
    [host] = site.workers
    site.start_unit()
    site.add_hook(command=f"date +%s.%N >>/run/times; echo $ETCD_WATCH_VALUE >{FILE}; systemctl restart app", retry=0)

    for value in "abcdef":
        site.put(value)
    site.put("bad", "--wait", status=FAILED)

    # By default, systemd refuses the sixth start within 10 s.
    times = [float(line) for line in host.read("/run/times").split()]
    assert len(times) == 7 and all(later - earlier > 10 for earlier, later in zip(times, times[5:], strict=False)), times
