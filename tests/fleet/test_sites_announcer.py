"""The announcer follows the installed service and the host's present address. Needs root."""

import socket

import pytest
from fixture import fleet
from fixture.namespaces import enter_private_network
from fixture.processes import run, wait_for
from fixture.sites import FAILED, SiteFleet

UNIT = "/etc/systemd/system/etcd-announce@production.shop.service"
NEW_ADDRESS = "127.0.0.2"
# The worker's address is the source of its route to the member.
MOVE = f"ip route replace local 127.0.0.1 dev lo table local src {NEW_ADDRESS}"


@pytest.fixture
def site(programs, processes, monkeypatch):
    """w1 runs `shop`, in a network in which every port is free."""
    ports = iter(range(4000, 5000))
    monkeypatch.setattr(fleet, "free_ports", lambda count: [next(ports) for _ in range(count)])

    with enter_private_network(), socket.create_server(("", 80), backlog=4096):
        site = SiteFleet(programs, processes)
        [site.host] = site.start_site(["w1"])
        site.write_groups({"web": {"hosts": ["w1"], "services": ["shop"]}})
        yield site


def write_shop(site, page, verb="restart", **settings):
    site.write_service("shop", {"/srv/shop": page}, **{verb: "shop", "port": 80, **settings})


def is_announced_at(site, address):
    _, body = fleet.request(site.member.as_root(), "GET", "/v2/keys/services/production.shop/w1")
    return f'"{address}:80"' in body


def halt_with_health(site, command):
    """Replace the stored health check `exit 0` by hand, because `apply` would undo the failure."""
    key = "/sites/production/hooks/shop"
    site.member.ctl("set", key, site.member.ctl("get", key).replace("exit 0", command))
    wait_for(lambda: "halted" in site.attempt("rollout", "status").stdout, "the rollout halts", interval=1)


def test_a_host_moves_during_a_halt_with_the_installed_settings(site):
    write_shop(site, "good", health="exit 0", **{"health-timeout": 8})
    site.apply()
    write_shop(site, "bad", port=81, **{"health-timeout": 3})
    site.ctl("apply", ".", status=FAILED)
    wait_for(lambda: is_announced_at(site, "127.0.0.1"), "the announcer has rolled back")
    halt_with_health(site, "exit 1")
    site.host.take_steps()

    run(*MOVE.split())
    site.fleet.restart_worker(site.daemons["w1"], token=None)
    wait_for(lambda: is_announced_at(site, NEW_ADDRESS), "the instance has its new address")
    assert site.host.take_steps() == []


@pytest.mark.parametrize(("page", "steps"), [("two", ["shop restart"]), ("one", [])], ids=["restart", "only checks"])
def test_a_move_during_the_checks_fails_no_change(site, page, steps):
    write_shop(site, "one")
    site.apply()
    site.host.take_steps()

    write_shop(site, page, health=f"{MOVE}; test $ETCD_HOST_ADDRESS = {NEW_ADDRESS}", **{"health-timeout": 8})
    site.apply()
    assert is_announced_at(site, NEW_ADDRESS)
    assert site.host.take_steps() == steps


def test_a_check_that_fails_only_in_the_announcer_is_rolled_back(site):
    write_shop(site, "one", health="exit 0", **{"health-timeout": 8})
    site.apply()

    halt_with_health(site, "test -z $ETCD_ANNOUNCE_KEY")
    wait_for(lambda: is_announced_at(site, "127.0.0.1"), "the announcer has its old check")


def test_the_unit_is_repaired_and_leaves_with_the_setting(site):
    write_shop(site, "one")
    site.apply()
    text = site.host.read(UNIT)
    assert "STOP_DELAY=+3\n" in text, "only this default ends with the balancers' confirmation"
    site.host.run("rm", UNIT)
    wait_for(lambda: site.host.read(UNIT) == text, "the unit is back")

    site.write("services/shop/service.yaml", {"check": "true"})
    (site.path / "services/shop/files/etc/systemd/system/shop.service").unlink()
    site.apply()
    assert site.host.read(UNIT) is None
    assert site.list_instances() == set()


def test_a_failed_reload_of_the_repaired_unit_is_retried(site):
    write_shop(site, "one")
    site.apply()
    site.host.take_steps()

    # The second failure outlasts the rendering that the repair itself causes.
    site.host.run("sh", "-c", f"mkdir /run/failing-reloads; touch /run/failing-reloads/1 /run/failing-reloads/2; rm {UNIT}")
    wait_for(lambda: site.host.read("/run/reloaded") is not None, "systemd has read the unit")
    assert site.host.take_steps() == []


def test_a_health_timeout_of_30_applies_to_a_reload(site):
    settings = {"health": "grep -q one /srv/shop || test $(($(date +%s) - $(stat -c %Y /srv/shop))) -gt 14", "health-timeout": 30}
    for page in "one", "slow":
        write_shop(site, page, "reload", **settings)
        site.apply()
