"""A site's balancer does not list an instance again that has left its host. Needs root."""

import shutil

from fixture.balanced import BalancedSite, SupervisedHost, to_gate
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
