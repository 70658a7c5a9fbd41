"""Hosts that change side by side, and hosts that were already broken. Needs root."""

import re

import pytest
from fixture.balanced import BalancedSite, to_gate
from fixture.processes import wait_for
from fixture.sites import FAILED, MISTAKE

HOSTS = ["w1", "w2", "w3", "w4"]

# The unit logs each start, and ends at once on a broken host.
SOURCES = {
    "/srv/job.j2": "{{ version }} {{ inventory_hostname }}",
    "/srv/job.sh": "cat /srv/job >>/run/starts; echo >>/run/starts; test ! -e /run/broken && exec sleep infinity",
    "/etc/systemd/system/job.service": "[Service]\nExecStart=/bin/sh /srv/job.sh\n[Install]\n",
}


@pytest.fixture
def site(programs, processes):
    site = BalancedSite(programs, processes, HOSTS)
    site.place(job=HOSTS)
    return site


def list_waiting(site, gate):
    return [name for name, host in site.hosts.items() if host.read(f"/run/{gate}.reached") is not None]


def pass_gate(site, gate, *batches):
    """Require that batches of these sizes wait at a closed gate, one batch after the other."""
    passed = []
    for size in batches:
        total = len(passed) + size
        wait_for(lambda total=total: len(list_waiting(site, gate)) >= total, f"{total} hosts reach {gate}")
        batch = [name for name in list_waiting(site, gate) if name not in passed]
        assert len(batch) == size
        for name in batch:
            site.hosts[name].open_gate(gate)
        passed += batch


def test_hosts_change_in_batches_after_the_canary(site, tmp_path):
    for host in site.hosts.values():
        host.close_gate("first")
        host.close_gate("second")

    # `mkdir` fails if another host is in this step.
    settings = {"restart": "job", "before-start": f"mkdir {tmp_path}/lock; sleep 0.3; rmdir {tmp_path}/lock"}
    site.write_service("job", SOURCES, prepare=to_gate("first"), **settings)
    assert "wait: job begins on one host, and then on all others at once" in site.attempt("plan", ".").stdout
    output = site.start_apply()
    pass_gate(site, "first", 1, 3)
    output.result()

    settings |= {"at-once": "50%", "min-healthy": 2, "canary-healthy-for": 1}
    site.write_service("job", SOURCES, prepare=to_gate("first"), **settings)
    assert site.plan()["changes"] == []
    assert set(site.apply().values()) == {"unchanged"}

    site.write_service("job", SOURCES, prepare=to_gate("second"), **settings)
    assert "wait: job changes on one host first, and then on up to 2 at a time" in site.attempt("plan", ".").stdout
    output = site.start_apply()
    pass_gate(site, "second", 1, 2, 1)
    output.result()
    assert [host.read("/run/starts").count("one") for host in site.hosts.values()] == [2] * 4

    for name, value, message in [("at-once", "0%", "a percentage from 1%"), ("min-healthy", 4, "no host could restart")]:
        site.write_service("job", SOURCES, **settings | {name: value})
        assert message in site.ctl("render", ".", status=MISTAKE)


def test_broken_hosts_try_once_beside_the_others_and_recover(site):
    # Without `health`, a broken host could pass a check in the moment before its unit ends.
    settings = {"restart": "job", "health": "test ! -e /run/broken", "health-timeout": 5}
    site.write_service("job", SOURCES, **settings)
    site.apply()

    broken = [site.hosts["w3"], site.hosts["w4"]]
    for host in broken:
        host.run("touch", "/run/broken")
        host.run("kill", str(host.list_units()["job"]))
        host.close_gate("try")
    wait_for(lambda: site.attempt("status", ".").stdout.count("is down") >= 2, "the status has the faults", interval=0.5)

    # Both broken hosts stay in their turns until the healthy ones have the change.
    site.place("two", job=HOSTS)
    site.write_service("job", SOURCES, prepare=to_gate("try"), **settings)
    output = site.start_apply(status=FAILED)
    for name in ("w1", "w2"):
        wait_for(lambda name=name: f"two {name}" in site.hosts[name].read("/run/starts"), f"{name} restarts")
    for host in broken:
        host.wait_at_gate("try")
    for host in broken:
        host.open_gate("try")

    assert "was undone" not in output.result()
    for host in broken:
        assert host.read("/run/starts").splitlines() == [f"one {host.name}", f"two {host.name}"]
        host.run("rm", "/run/broken")
        host.run("systemctl", "start", "job")

    wait_for(lambda: site.attempt("status", ".").returncode == 0, "the repaired hosts return", interval=0.5)


def test_a_bad_change_beside_a_broken_host_is_located_on_its_canary(site):
    settings = {"restart": "job", "health": "! grep -q bad /srv/job", "health-timeout": 5}
    site.write_service("job", SOURCES, **settings)
    site.apply()

    broken = site.hosts["w1"]
    broken.run("touch", "/run/broken")
    broken.run("kill", str(broken.list_units()["job"]))
    wait_for(lambda: "is down" in site.attempt("status", ".").stdout, "the status has the fault", interval=0.5)

    # The canary waits in `health` while the broken host fails in `check`.
    site.place("bad", job=HOSTS)
    site.write_service("job", SOURCES, check="test ! -e /run/broken", **settings)
    printed = site.ctl("apply", ".", status=FAILED)
    assert re.search(r"service\.yaml:\d+: error: `health` failed on w[234]", printed), printed


def test_a_host_after_the_canary_must_outlast_its_first_second(site):
    health = "! grep -q 'two w2' /srv/job || find /srv/job -newermt '1 second ago' | grep -q job"
    site.place(job=["w1", "w2"])
    site.write_service("job", SOURCES)
    site.write("services/job/service.yaml", {"restart": "job", "health": health, "health-timeout": 5, "canary-healthy-for": 0})
    site.apply()

    site.place("two", job=["w1", "w2"])
    assert "was undone" in site.ctl("apply", ".", "--first", "w1", status=FAILED)


def test_the_first_host_with_other_files_is_held_like_the_canary(site):
    health = "! grep -q 'two w2' /srv/job || find /srv/job -newermt '4 seconds ago' | grep -q job"
    site.place(job=["w1", "w2"])
    site.write_service("job", SOURCES, restart="job")
    site.apply()

    site.place("two", job=["w1", "w2"])
    site.write("services/job/service.yaml", {"restart": "job", "health": health, "health-timeout": 5})
    assert "was undone" in site.ctl("apply", ".", "--first", "w1", status=FAILED)


def test_the_short_hold_is_shown_as_a_hold(site):
    site.place(job=["w1", "w2"])
    site.write_service("job", SOURCES)
    site.write("services/job/service.yaml", {"restart": "job", "canary-healthy-for": 0})
    site.apply()

    site.place("two", job=["w1", "w2"])
    printed = site.ctl("apply", ".")
    assert "job: hold" in printed and "job: return" not in printed


def test_a_service_of_only_files_has_no_hold(site):
    site.write("services/job/service.yaml", {})
    site.write("services/job/files/srv/job.j2", "{{ version }}")
    site.apply()

    site.place("two", job=HOSTS)
    printed = site.ctl("apply", ".")
    assert "job: hold" not in printed and "job: return" not in printed
    assert [host.read("/srv/job") for host in site.hosts.values()] == ["two"] * 4
