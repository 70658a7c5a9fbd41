"""A site's balancer does not list an instance that has left its host, or is about to restart. Needs root."""

import json
import shutil
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from fixture.balanced import SHOP, BalancedSite, SupervisedHost, to_gate
from fixture.ports import free_ports
from fixture.processes import wait_for


def test_a_member_announces_in_a_rebuilt_cluster_but_not_after_it_has_lost_the_service(programs, processes):
    site = BalancedSite(programs, processes, ["w1", "w2"])
    w2 = site.hosts["w2"]
    n1 = SupervisedHost(processes, programs, "n1", site.member.socket, "production")
    site.ports["n1"] = {"shop_port": free_ports(1)[0]}
    site.place(shop=["n1", "w1"], edge=["w2"])
    site.write_shop(prepare=to_gate("shop"))
    site.write_edge()
    site.apply()

    # The gate delays the retirement, so the unit can start as it would in a boot.
    w2.close_gate("shop")
    site.place(shop=["w1", "w2"], edge=["w2"])
    output = site.start_apply()
    w2.wait_at_gate("shop")
    w2.wait_for_backends("n1", "w1")
    n1.run("systemctl", "restart", "shop")

    def is_refused():
        assert ("shop", "n1") not in site.list_instances()
        return "the site production no longer assigns shop to this host" in processes.read_log("n1-units")

    wait_for(is_refused, "the announcer gives up", interval=0.2)
    w2.open_gate("shop")
    output.result()
    assert n1.list_units() == {}

    site.place(shop=["n1", "w1", "w2"], edge=["w2"])
    site.apply()
    site.member.stop()
    shutil.rmtree(site.member.data)
    site.fleet.start_member(site.member).wait_until_served()
    wait_for(lambda: ("shop", "n1") in site.list_instances(), "n1 announces before any apply", interval=0.2)


def test_a_backup_from_before_a_move_does_not_bring_the_old_instance_back(programs, processes):
    site = BalancedSite(programs, processes, ["w1", "w2"])
    site.place(shop=["w1"], edge=["w2"])
    site.write_shop(prepare=to_gate("shop"))
    site.write_edge()
    site.apply()
    site.member.ctl("snapshot", "save", site.home / "backup")
    site.place(shop=["w2"], edge=["w2"])
    site.apply()

    # The restored site gives the service back to w1, where the gate keeps it from starting.
    site.hosts["w1"].close_gate("shop")
    with site.under_traffic("w2"):
        site.fleet.restore(site.home / "backup")
        wait_for(lambda: ("shop", "w1") not in site.list_instances(), "the announcement expires", interval=0.2)
        site.hosts["w1"].open_gate("shop")
        wait_for(lambda: "one w1" in site.list_pages("w2"), "the new instance gets requests", interval=0.2)


def test_a_service_that_usually_reloads_is_withdrawn_again_after_a_power_cut_in_its_rollback(programs, processes):
    site = BalancedSite(programs, processes, ["w1", "w2", "lb"])
    w1, _, balancer = site.hosts.values()

    def write_version(value):
        site.place(value, shop=["w1", "w2"], edge=["lb"])
        site.write_nginx("shop", SHOP, reload="shop", health="! grep -q bad /srv/shop.conf", **{"health-timeout": 8})
        # A changed unit needs a restart.
        site.replace("services/shop/files/etc/systemd/system/shop.service", "[Service]\n", f"[Service]\nEnvironment=V={value}\n")

    write_version("one")
    site.write_edge(check=to_gate("edge"))
    site.apply()

    # The rollback lasts until the balancer lists the instance again.
    write_version("bad")
    first = w1.list_units()["shop"]
    with ThreadPoolExecutor() as pool:
        applying = pool.submit(site.attempt, "apply", ".", "--first", "w1")
        wait_for(lambda: w1.list_units().get("shop", first) != first, "the change restarts the service")
        balancer.close_gate("edge")
        wait_for(lambda: ("shop", "w1") in site.list_instances(), "the rollback announces w1")
        site.power_off("w1")
        for unit in w1.root.glob("run/units/*"):
            unit.unlink()
        balancer.open_gate("edge")

        # In this boot, the hook is up before the service, and the daemon comes last.
        w1.start_services()
        leases = Path(f"{site.daemons['w1'].socket}.withhold")
        wait_for(lambda: any(json.loads(lease.read_text())["selection"]["keys"] for lease in leases.glob("*.lease")), "w1 withdraws")
        w1.run("systemctl", "start", "shop")
        booted = w1.list_units()["shop"]
        site.fleet.restart_worker(site.daemons["w1"], token=None)

        balancer.wait_for_backends("w2")
        wait_for(lambda: w1.list_units().get("shop", booted) != booted, "the rollback restarts the service")
        balancer.wait_for_backends("w1", "w2")
        assert applying.result().returncode == 5
