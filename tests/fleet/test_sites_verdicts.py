"""An operator cancels and reverts a change, or meets its fault after the apply has succeeded.

The tests share one fleet, and each leaves it healthy. Needs root.
"""

import os
import re
import shlex
import signal
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest
from fixture.processes import TIMEOUT, wait_for
from fixture.sites import FAILED, NOT_EMPTY, SiteFleet, to_step

HOSTS = ["w1", "w2", "w3"]

# A restart empties the unit's file.
HEALTH = "test ! -s /run/units/shop.service"


@pytest.fixture(scope="module")
def site(programs, shared_processes):
    site = SiteFleet(programs, shared_processes)
    site.start_site(HOSTS)
    site.write_groups({"web": {"hosts": HOSTS, "services": ["shop"]}})
    write_version(site, "one", "one")
    site.apply()
    return site


def write_version(site, release, text, gated=None):
    """Write `shop`. Its command `gated` notes its start, and then waits while the file `gate` exists."""
    settings = {"prepare": to_step("prepare", release), "check": "true"}
    if gated:
        settings[gated] += f"; touch {site.home}/reached; while test -e {site.home}/gate; do sleep 0.1; done"
    site.write_service("shop", {"/srv/shop": text}, restart="shop", health=HEALTH, **settings)


def find_last_change(site):
    return site.read_json("history")["changes"][0]


def read_outcome(site, change):
    return site.read_json("history", "--show", str(change))["outcome"]


def interrupt_apply(site, number):
    """Send a signal to an apply once the first host has reached the gate. Return the apply's stderr."""
    (site.home / "reached").unlink(missing_ok=True)
    environment = {"PATH": os.environ["PATH"], "HOME": str(site.home)}
    with subprocess.Popen(
        ["env", "--default-signal", site.etcdctl, "apply", "."], cwd=site.path, env=environment, text=True,
        stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE, start_new_session=True,
    ) as job:
        try:
            assert any(line.startswith("applying change") for line in job.stdout)
            wait_for((site.home / "reached").exists, "a host begins the change")
        finally:
            job.send_signal(number)
        assert job.wait(TIMEOUT) == -number
        return job.stderr.read()


@pytest.mark.parametrize(("number", "gated"), [(signal.SIGINT, "check"), (signal.SIGTERM, "prepare")])
def test_a_cancelled_and_reverted_change_reaches_no_further_host(site, number, gated):
    for host in site.hosts.values():
        host.take_steps()
    (site.home / "gate").touch()

    with ThreadPoolExecutor() as pool:
        try:
            write_version(site, "two", "two", gated)
            said = interrupt_apply(site, number)
            cancelled = find_last_change(site)["id"]
            assert f"change {cancelled} continues on the hosts" in said, said
            assert f"etcdctl undo {cancelled}" in said, said

            write_version(site, "one", "one")
            assert f"this reverts change {cancelled}" in site.ctl("plan", ".", status=NOT_EMPTY)
            revert = pool.submit(site.apply)
            wait_for(lambda: find_last_change(site)["id"] > cancelled, "the revert passes the queue")
            wait_for(lambda: read_outcome(site, cancelled).get("result") == "reverted", "the change ends")
        finally:
            (site.home / "gate").unlink()
        results = revert.result()

    steps = {name: host.take_steps() for name, host in site.hosts.items()}
    [canary] = [name for name in HOSTS if steps[name]]
    assert [step for step in steps[canary] if step.startswith("prepare")] == ["prepare two", "prepare one"]
    assert steps[canary][-1] == "shop restart"
    assert results == {name: "changed" if name == canary else "unchanged" for name in HOSTS}
    assert [host.read("/srv/shop") for host in site.hosts.values()] == ["one"] * 3


def test_a_revert_that_only_repeats_prepare_changes_the_host(programs, processes):
    site = SiteFleet(programs, processes)
    [host] = site.start_site(["w1"])
    site.write_groups({"web": {"hosts": ["w1"], "services": ["tools"]}})
    site.write_service("tools", {"/srv/tools": "one"}, prepare=to_step("prepare", "one"))
    site.apply()
    host.take_steps()
    (site.home / "gate").touch()

    with ThreadPoolExecutor() as pool:
        try:
            gated = f"touch {site.home}/reached; while test -e {site.home}/gate; do sleep 0.1; done"
            site.write_service("tools", {"/srv/tools": "one"}, prepare=gated)
            interrupt_apply(site, signal.SIGTERM)
            cancelled = find_last_change(site)["id"]

            site.write_service("tools", {"/srv/tools": "one"}, prepare=to_step("prepare", "one"))
            revert = pool.submit(site.apply)
            wait_for(lambda: read_outcome(site, cancelled).get("result") == "reverted", "the change ends")
        finally:
            (site.home / "gate").unlink()
        assert revert.result() == {"w1": "changed"}

    assert host.take_steps() == ["prepare one"]


def test_a_fault_after_a_success_names_the_change_and_its_undo(site):
    write_version(site, "one", "leaks")
    change = site.read_json("apply", ".")["change"]["id"]
    (site.hosts["w2"].root / "run/units/shop.service").write_text("hung")

    def read_suspicion():
        done = site.attempt("status", ".")
        pattern = rf"change {change} may be the cause: .* failed on w2\n  to take the change back: (.*)"
        return done.returncode == FAILED and re.search(pattern, done.stdout)

    command = wait_for(read_suspicion, "status names the change", interval=0.5)[1]
    last = find_last_change(site)
    assert (last["id"], last["outcome"]["kind"]) == (change, "succeeded")

    site.ctl(*shlex.split(command)[1:])
    assert [host.read("/srv/shop") for host in site.hosts.values()] == ["one"] * 3
    wait_for(lambda: site.attempt("status", ".").returncode == 0, "the service is healthy", interval=0.5)


def test_a_new_health_check_counts_as_a_change(site):
    site.replace("services/shop/service.yaml", HEALTH, f"true && {HEALTH}")
    assert site.apply() == dict.fromkeys(HOSTS, "changed")
    assert site.apply() == dict.fromkeys(HOSTS, "unchanged")


def test_status_names_a_failed_new_service_until_the_next_change(site):
    site.write_service("cache", {"/srv/cache": "one"}, restart="cache", check="false")
    site.write_groups({"web": {"hosts": HOSTS, "services": ["shop"]}, "cache": {"hosts": ["w1"], "services": ["cache"]}})
    change = re.search(r"Change (\d+) failed and was undone", site.ctl("apply", ".", status=FAILED))[1]
    assert f"cache: change {change} has added it, and was undone after it failed on w1: " in site.ctl("status", ".")

    site.write_service("cache", {"/srv/cache": "one"}, restart="cache")
    site.apply()
    assert "undone" not in site.ctl("status", ".")
