"""What `apply` and `history` print about a site's faults and long paths. Needs root."""

import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from fixture.balanced import to_gate
from fixture.processes import wait_for
from fixture.sites import FAILED, UNIT, SiteFleet


@pytest.fixture
def site(programs, processes):
    """The service `web` on w1, with a unit that w2 lacks."""
    site = SiteFleet(programs, processes)
    site.start_site(["w1", "w2"])
    (site.hosts["w1"].root / "etc/systemd/system/web.service").write_text(UNIT)

    site.write_groups({"web": {"hosts": ["w1"], "services": ["web"]}})
    # The hold puts a later fault into another second than the change, as in real use.
    site.write_service("web", {"/srv/web.conf": "one\n"}, restart="web", **{"healthy-for": 1})
    (site.path / "services/web/files/etc/systemd/system/web.service").unlink()
    site.apply()
    return site


def test_a_unit_that_fails_on_a_new_host_has_its_setting(site):
    site.write_groups({"web": {"hosts": ["w1", "w2"], "services": ["web"]}})
    printed = site.ctl("apply", ".", status=FAILED)

    assert "error: `restart` failed on w2" in printed
    assert "web (site production): [" in printed and "\n[" not in printed


def test_a_unit_that_cannot_start_is_refused_before_the_restart(site):
    host = site.hosts["w1"]
    host.take_steps()
    drop_in = "/etc/systemd/system/web.service.d/options.conf"
    site.write(f"services/web/files{drop_in}", "[Service]\nEnvironmentFile=/srv/web.env\n")
    site.write("services/web/files/srv/web.conf", "two\n")
    printed = site.ctl("apply", ".", status=FAILED)

    assert "the unit cannot start" in printed and "was undone" in printed
    assert f"services/web/files{drop_in}:2: error" in printed
    assert host.read(drop_in) is None and host.read("/srv/web.conf") == "one\n"
    assert host.take_steps() == []

    site.write("services/web/files/srv/web.env", "PORT=8000\n")
    site.apply()
    assert host.take_steps() == ["web restart"]


def test_a_stopped_instance_fails_an_apply_but_blocks_no_change(site):
    site.hosts["w1"].run("systemctl", "stop", "web", "etcd-announce@production.web")
    wait_for(lambda: site.attempt("status", ".").returncode == FAILED, "the status has the fault", interval=0.5)

    site.write_groups({"web": {"hosts": ["w1"], "services": ["web"]}, "other": {"hosts": ["w2"], "services": ["motd"]}})
    site.write_service("motd", {"/srv/motd": "hello\n"})
    printed = site.ctl("apply", ".", status=FAILED)
    assert "the site is applied, but web is down on w1" in printed and "etcdctl restart web\n" in printed
    assert site.hosts["w2"].read("/srv/motd") == "hello\n"

    assert not site.read_json("apply", ".", "--timeout", "3s", statuses=(FAILED,))["wait"]["complete"]
    site.ctl("host", "drain", "w1")
    assert "warning: not confirmed on w1 (drained): web" in site.ctl("apply", ".")
    assert site.read_json("apply", ".")["healthWarnings"] == ["not confirmed on w1 (drained): web"]


def test_a_crash_loop_fails_an_apply_while_the_instance_is_up(site):
    host = site.hosts["w1"]

    def start(restarts):
        properties = f"NRestarts={restarts}\nActiveEnterTimestampMonotonic={time.monotonic_ns() // 1000}\n"
        (host.root / "run/web.service.properties").write_text(properties)
        host.run("systemctl", "restart", "etcd-announce@production.web")
        wait_for(site.list_instances, "the instance is announced")

    start(restarts=0)
    site.ctl("apply", ".", "--timeout", "15s")

    start(restarts=3)
    assert "web is down on w1" in site.ctl("apply", ".", "--timeout", "3s", status=FAILED)
    assert "restarted it after a crash" in site.ctl("status", ".", status=FAILED)

    # The instance stays up from now on.
    assert site.apply() == {"w1": "unchanged"}


def apply_past_gate(site, gate):
    """Start an apply while w2 waits at `gate`, and open the gate at the first line of progress about w2."""
    reached = gate.with_suffix(".reached")
    reached.unlink(missing_ok=True)
    wait_for(reached.exists, "w2 waits at the gate")

    opener = f'"$@" 2>&1 | while read -r line; do echo "$line"; case $line in *w2:*) rm -f {gate};; esac; done'
    return site.ctl("apply", ".", wrapper=["bash", "-o", "pipefail", "-c", opener, "bash"])


def test_a_host_that_catches_up_during_an_apply_has_changed(site):
    site.write_groups({"web": {"hosts": ["w1"], "services": ["web"]}, "all-hosts": {"hosts": ["w1", "w2"], "services": ["motd"]}})
    site.write_service("motd", {"/srv/motd": "one\n"}, check=to_gate("motd"))
    site.apply()
    site.ctl("host", "drain", "w2")
    site.write("services/motd/files/srv/motd", "two\n")
    site.apply()

    gate = site.hosts["w2"].root / "run/motd.closed"
    gate.touch()
    site.ctl("host", "resume", "w2")
    assert "w1  unchanged\nw2  changed    motd\n" in apply_past_gate(site, gate)

    # After a boot, the host only checks its files again.
    site.power_off("w2")
    site.power_on("w2")
    assert site.apply() == {"w1": "unchanged", "w2": "unchanged"}


def add_slow_and_motd(site):
    site.write_groups({"web": {"hosts": ["w1"], "services": ["web", "slow"]}, "all-hosts": {"hosts": ["w1", "w2"], "services": ["motd"]}})
    site.write_service("slow", {"/srv/slow": "one\n"}, check=to_gate("slow"))
    site.write_service("motd", {"/srv/motd": "one\n"})
    site.apply()


def change_w2_during_apply(site, verb, apply):
    """Run `etcdctl host VERB w2` while `apply` waits for the service slow on w1. Return the result of `apply`."""
    gate = site.hosts["w1"].root / "run/slow.closed"
    gate.touch()
    with ThreadPoolExecutor() as pool:
        applying = pool.submit(apply)
        wait_for(gate.with_suffix(".reached").exists, "w1 waits at the gate")
        site.ctl("host", verb, "w2")
        gate.unlink()
    return applying.result()


def apply_while_w2_returns(site, status):
    """Let w2 miss a change of motd, and resume it during the next apply. Its check fails if it has /run/broken."""
    add_slow_and_motd(site)
    site.ctl("host", "drain", "w2")
    site.write_service("motd", {"/srv/motd": "two\n"}, check="test ! -e /run/broken")
    site.apply()

    # This change does not concern w2, which still lacks the previous one.
    site.write("services/slow/files/srv/slow", "two\n")
    return change_w2_during_apply(site, "resume", lambda: site.ctl("apply", ".", status=status))


def test_a_host_that_returns_during_an_apply_has_changed(site):
    assert "w1  changed    slow\nw2  changed    motd\n" in apply_while_w2_returns(site, status=0)
    assert site.hosts["w2"].read("/srv/motd") == "two\n"


def test_a_host_that_returns_and_cannot_catch_up_fails_the_apply(site):
    (site.hosts["w2"].root / "run/broken").touch()
    assert "motd (site production): failed on w2: check: exit 1" in apply_while_w2_returns(site, status=FAILED)

    # Each retry puts the new file in place while its check runs.
    wait_for(lambda: site.hosts["w2"].read("/srv/motd") == "one\n", "w2 has restored its file")


def test_a_dead_host_is_left_out_after_a_members_restart_and_when_it_is_forgotten(site):
    add_slow_and_motd(site)

    # The only member loses the last report of w2, and never sees that host fall silent.
    site.member.stop()
    site.power_off("w2")
    site.fleet.start_member(site.member).wait_until_served()
    wait_for(lambda: "w1" in site.list_joined("production"), "w1 reports again")
    site.write("services/motd/files/srv/motd", "two\n")
    assert site.apply() == {"w1": "changed", "w2": "unknown"}
    site.write("services/slow/files/srv/slow", "two\n")
    assert site.apply() == {"w1": "changed", "w2": "unchanged"}

    site.write("services/slow/files/srv/slow", "three\n")
    assert change_w2_during_apply(site, "forget", site.apply) == {"w1": "changed", "w2": "unchanged"}


def test_the_history_counts_paths_that_are_too_wide(site):
    for name in "abc":
        site.write(f"services/web/files/srv/{name * 30}", "one\n")
    site.apply()

    history = site.ctl("history", "web")
    assert f"web/files/srv/{'a' * 30} and " in history and "b" * 30 not in history
