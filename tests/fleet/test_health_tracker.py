"""An announcer checks a site's service in its own process, with the state from systemd's socket. Needs root."""

from pathlib import Path

import pytest
from fixture.processes import kill_tree, wait_for
from fixture.sites import SiteFleet, start_bus


@pytest.fixture(scope="module")
def site(programs, shared_processes):
    site = SiteFleet(programs, shared_processes)
    site.start_site(["w1"])
    site.write_service("app", {}, restart=["web", "worker"])
    site.write_groups({"app": {"hosts": ["w1"], "services": ["app"]}})
    site.apply()
    return site


def test_a_stopped_unit_is_noticed_without_a_process_or_a_thread(site):
    host = site.hosts["w1"]
    host.run("systemctl", "stop", "worker")
    wait_for(lambda: not site.list_instances(), "the instance is withdrawn")
    host.run("systemctl", "start", "worker")
    wait_for(site.list_instances, "the instance returns")

    runner = host.announcers.pid
    [announcer] = Path(f"/proc/{runner}/task/{runner}/children").read_text().split()
    stat = Path(f"/proc/{announcer}/stat").read_text().split()
    page_faults_of_children, threads = stat[10], stat[19]
    assert (page_faults_of_children, threads) == ("0", "1")


def test_a_lost_subscription_is_not_health(site):
    host = site.hosts["w1"]
    wait_for(site.list_instances, "the instance is announced")
    kill_tree(host.bus)
    wait_for(lambda: not site.list_instances(), "the instance is withdrawn")

    host.bus = start_bus(host, host.mock)
    wait_for(site.list_instances, "the instance returns")
