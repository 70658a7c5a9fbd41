"""A site beside its hosts' own units and disks. Needs root."""

import contextlib
import os
import signal
import subprocess

import pytest
from fixture.balanced import BalancedSite
from fixture.processes import wait_for
from fixture.sites import FAILED, REFUSED, SiteFleet

HOSTS = ["w1", "w2"]

# The unit of a package, which takes the port of `shop` once it has a configuration.
PACKAGED = """[Service]
ExecStart=/bin/sh -c 'test -e /srv/packaged.conf || exec sleep infinity; exec nginx -e stderr -c /srv/shop.conf'
[Install]
WantedBy=multi-user.target
"""

# A server to which other services can add routes.
SHARED = "server { listen 127.0.0.1:{{ edge_port }}; include /srv/*.route; return 200 original; }"


@pytest.fixture
def site(programs, processes):
    site = BalancedSite(programs, processes, HOSTS)
    site.place(shop=HOSTS)
    return site


def switch_to_package(site, **settings):
    """Start `shop` with its own unit, and then edit it to use the unit of a package."""
    site.write_shop()
    site.apply()
    for host in site.hosts.values():
        (host.root / "etc/systemd/system/packaged.service").write_text(PACKAGED)

    (site.path / "services/shop/files/etc/systemd/system/shop.service").unlink()
    site.write("services/shop/files/srv/packaged.conf", "")
    site.write("services/shop/service.yaml", {"restart": "packaged", "port": "{{ shop_port }}", "healthy-for": 0, **settings})


def wait_for_page(site, page):
    def has_page():
        with contextlib.suppress(ConnectionError):
            return site.fetch("w1") == (200, page)
        return False

    wait_for(has_page, f"w1 serves {page}")


@pytest.mark.parametrize("was_running", [False, True])
def test_a_failed_switch_returns_the_port_to_the_old_unit(site, was_running):
    switch_to_package(site, health="test {{ inventory_hostname }} = w1", **{"health-timeout": 8})
    w1, w2 = site.hosts.values()
    w1.run("systemctl", "enable", "packaged")
    if was_running:
        for host in (w1, w2):
            host.run("systemctl", "enable", "--now", "packaged")

    # The undo reverses the switch on w1, and the rollback on w2.
    printed = site.ctl("apply", ".", "--first", "w1", status=FAILED)
    assert "(site production): w2: rolled back (" in printed and "was undone" in printed

    for host in (w1, w2):
        assert ("packaged" in host.list_units()) == was_running
        assert int(host.read("/run/shop.pid")) == host.list_units()["shop"]
    assert (w1.root / "run/enabled.packaged.service").exists()
    assert (w2.root / "run/enabled.packaged.service").exists() == was_running


@pytest.mark.parametrize(("verb", "was_running"), [("reload", True), ("restart", True), ("restart", False)])
def test_a_shared_unit_drops_the_files_of_a_failed_switch(site, verb, was_running):
    w1 = site.hosts["w1"]
    site.place(shop=["w1"], edge=["w1"])
    site.write_service("shop", {"/srv/page": "one"})
    site.write_nginx("edge", SHARED, restart="edge")
    site.apply()
    old_pid = w1.list_units()["edge"]
    if not was_running:
        w1.run("systemctl", "stop", "edge")

    # The check fails only after the test has seen the new route.
    site.write("services/shop/files/srv/shop.route", "return 200 switched;\n")
    site.write("services/shop/service.yaml", {verb: "edge", "health": "test ! -e /run/broken", "health-timeout": 5, "healthy-for": 60})
    output = site.start_apply(status=FAILED)
    wait_for_page(site, "switched")
    (w1.root / "run/broken").touch()

    assert "was undone" in output.result()
    wait_for_page(site, "original")
    assert (w1.list_units()["edge"] == old_pid) == (verb == "reload")


def test_a_unit_keeps_running_after_a_rejected_switch_and_after_a_deliberate_return(site):
    w1 = site.hosts["w1"]
    site.place(shop=["w1"])
    switch_to_package(site, check="false")
    assert "was undone" in site.ctl("apply", ".", status=FAILED)

    (site.path / "services/shop/files/srv/packaged.conf").unlink()
    w1.run("systemctl", "start", "packaged")
    site.write_shop()
    site.place("two", shop=["w1"])
    site.apply()
    assert "packaged" in w1.list_units()

    w1.run("systemctl", "stop", "packaged")
    kept = {"/etc/systemd/system/shop.service": {"mode": "0644"}}
    for unit in ("packaged", "shop"):
        site.write("services/shop/service.yaml", {"restart": unit, "healthy-for": 0, "files": kept})
        site.apply()
    assert "packaged" in w1.list_units()


def test_a_read_only_filesystem_fails_only_its_host(site):
    site.add_workers(["w3", "w4"])
    site.place(shop=list(site.hosts))
    site.write_service("shop", {"/srv/edited/page": "one", "/srv/pruned/page": "one", "/srv/releases/one": ""})
    site.apply()

    # Each of these hosts fails at another step.
    mounts = {"w1": "/srv/edited", "w2": "/srv/pruned", "w3": "/srv/releases"}
    for name, mount in mounts.items():
        site.hosts[name].run("mount", "-o", "bind,ro", mount, mount)
    site.write_service("shop", {"/srv/edited/page": "two"}, prepare="touch /srv/releases/two")
    (site.path / "services/shop/files/srv/pruned/page").unlink()

    printed = site.ctl("apply", ".", "--first", "w1", status=FAILED)
    assert "the change is not blamed" in printed
    assert site.hosts["w4"].read("/srv/edited/page") == "two"
    wait_for(lambda: "needsRepairAt" in site.ctl("-o", "json", "host", "show", "w1"), "w1 reports its lasting fault")
    for name, mount in mounts.items():
        assert f"{name}: cannot begin (file not written: cannot write {mount}/" in printed
        site.hosts[name].run("mount", "-o", "remount,bind,rw", mount)
        # Skip the delay of the next retry.
        site.hosts[name].crash_agent()

    for host in site.hosts.values():
        wait_for(lambda host=host: host.read("/srv/edited/page") == "two", f"{host.name} catches up")


def test_a_new_destination_that_is_read_only_everywhere_fails_the_change(site):
    site.write_service("shop", {"/srv/page": "one"})
    site.apply()
    for host in site.hosts.values():
        host.run("sh", "-ec", "mkdir /srv/sealed; mount -o bind,ro /srv/sealed /srv/sealed")

    site.write("services/shop/files/srv/sealed/page", "one")
    printed = site.ctl("apply", ".", status=FAILED)
    assert "cannot write /srv/sealed/page" in printed and "was undone" in printed


def test_the_first_host_may_be_silent_for_a_moment(programs, processes):
    site = SiteFleet(programs, processes)
    [host] = site.start_site(["w1"])
    site.write_groups({"web": {"hosts": ["w1"], "services": ["web"]}})
    site.write_service("web", {"/srv/page": "one\n"})
    site.apply()

    daemon = site.daemons["w1"].process
    daemon.send_signal(signal.SIGSTOP)
    wait_for(lambda: site.read_hosts()["w1"]["isSilent"], "w1 is silent", interval=0.5)
    site.write_service("web", {"/srv/page": "two\n"})
    assert "--first: w1 is silent" in site.ctl("apply", ".", "--first", "w1", "--timeout", "1s", status=REFUSED)

    command = [site.etcdctl, "apply", ".", "--first", "w1"]
    environment = {"PATH": os.environ["PATH"], "HOME": str(site.home)}
    with subprocess.Popen(command, cwd=site.path, env=environment, stderr=subprocess.PIPE, text=True, start_new_session=True) as applying:
        assert "waiting for w1 to report" in applying.stderr.readline()
        daemon.send_signal(signal.SIGCONT)
        printed = applying.stderr.read()
    assert applying.returncode == 0, printed
    assert host.read("/srv/page") == "two\n"
