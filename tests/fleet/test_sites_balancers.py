"""A site's nginx follows its backends through edits, moves and crashes. Needs root."""

import json
import shutil

from fixture.balanced import EDGE, BalancedSite, to_gate
from fixture.fleet import request
from fixture.processes import kill_tree, wait_for
from fixture.sites import FAILED, MISTAKE

PLACES = {"shop": ["w1", "w2"], "edge": ["w3"]}


def check_backends(site, version, names):
    """The balancer's file must be right at once. A reload only signals nginx, which switches its workers later."""
    assert site.hosts["w3"].list_backends() == names
    pages = {f"{version} {name}" for name in names}

    def reaches_all():
        served = site.list_pages("w3")
        assert served <= pages
        return served == pages

    wait_for(reaches_all, "each instance gets requests")


def start_shop(programs, processes, size=1):
    site = BalancedSite(programs, processes, ["w1", "w2", "w3"], size)
    site.place(**PLACES)
    site.write_shop(prepare=to_gate("shop"))
    site.write_edge()
    site.apply()
    check_backends(site, "one", ["w1", "w2"])
    return site, *site.hosts.values()


def test_a_balancer_follows_during_prepare_and_after_a_crash_in_a_failing_edit(programs, processes):
    site, w1, _, w3 = start_shop(programs, processes)

    with site.under_traffic("w3"):
        w3.close_gate("prepare")
        w3.close_gate("health")
        health = f"{to_gate('health')}; false"
        site.write_edge(EDGE + "# edited", prepare=to_gate("prepare"), health=health, **{"health-timeout": 5})
        output = site.start_apply(status=FAILED)

        w3.wait_at_gate("prepare")
        w1.run("systemctl", "stop", "shop")
        assert w3.list_backends() == ["w2"]
        assert "# edited" not in w3.read("/srv/edge.conf")
        w3.open_gate("prepare")

        w3.wait_at_gate("health")
        w3.crash_agent()
        w1.run("systemctl", "start", "shop")
        w3.open_gate("health")
        assert "was undone" in output.result()

    wait_for(lambda: site.list_pages("w3") == {"one w1", "one w2"}, "both instances get requests")
    assert "# edited" not in w3.read("/srv/edge.conf")


def test_an_instance_gets_no_request_while_its_new_files_are_checked(programs, processes):
    site, w1, _, w3 = start_shop(programs, processes)

    with site.under_traffic("w3"):
        w1.close_gate("check")
        site.place("two", **PLACES)
        site.write_shop(prepare=to_gate("shop"), check=f"{to_gate('check')}; false")
        output = site.start_apply("--first", "w1", status=FAILED)

        w1.wait_at_gate("check")
        assert "two" in w1.read("/srv/shop.conf")
        assert w3.list_backends() == ["w2"]
        units = w1.list_units()
        w1.open_gate("check")
        assert "was undone" in output.result()

    assert w1.list_units() == units
    w3.wait_for_backends("w1", "w2")
    check_backends(site, "one", ["w1", "w2"])


def test_a_corrected_health_check_replaces_a_failing_announcer(programs, processes):
    site, w1, _, w3 = start_shop(programs, processes)
    site.write_shop(prepare=to_gate("shop"), health="test ! -e /run/obsolete")
    site.apply()
    process = w1.list_units()["shop"]

    with site.under_traffic("w3"):
        w1.run("touch", "/run/obsolete")
        w3.wait_for_backends("w2")
        site.write_shop(prepare=to_gate("shop"), health="/")
        site.apply()

    check_backends(site, "one", ["w1", "w2"])
    assert w1.list_units()["shop"] == process


def test_a_corrected_health_check_repairs_a_service_that_is_down_everywhere(programs, processes):
    site, w1, w2, _ = start_shop(programs, processes)
    site.write_shop(prepare=to_gate("shop"), health="test ! -e /run/obsolete")
    site.apply()

    for host in w1, w2:
        host.run("touch", "/run/obsolete")
    wait_for(lambda: site.list_instances() == {("edge", "w3")}, "both instances are withdrawn")
    site.write_shop(prepare=to_gate("shop"), health="/")
    site.apply()

    assert site.list_instances() == {("shop", "w1"), ("shop", "w2"), ("edge", "w3")}


def test_an_edit_of_a_balancers_health_runs_only_the_planned_check(programs, processes):
    site, _, _, w3 = start_shop(programs, processes)

    # Each reload for other backends would run the check too.
    site.write_edge(health="/", check="echo checked >>/run/checks", **{"healthy-for": 2})
    site.apply()
    assert w3.read("/run/checks") == "checked\n"
    assert "--path /" in w3.read("/etc/systemd/system/etcd-announce@production.edge.service")


def test_a_move_beside_the_balancer_outlasts_the_leader_and_the_old_hosts_agent(programs, processes):
    site, w1, _, w3 = start_shop(programs, processes, size=3)

    def is_leader(member):
        return json.loads(request(member.as_root(), "GET", "/v2/stats/self")[1])["state"] in ("leader", "StateLeader")

    with site.under_traffic("w3"):
        w3.close_gate("shop")
        site.place("two", shop=["w2", "w3"], edge=["w3"])
        output = site.start_apply()

        w3.wait_at_gate("shop")
        kill_tree(next(filter(is_leader, site.fleet.members)).process)
        w1.crash_agent()
        assert "shop" in w1.list_units()
        w3.open_gate("shop")
        output.result()

    check_backends(site, "two", ["w2", "w3"])
    assert w1.list_units() == {}
    assert w1.read("/srv/shop.conf") is None

    (site.path / "services/edge").rename(site.path / "services/front")
    site.place("three", shop=["w2", "w3"], front=["w3"])
    assert "shop cannot restart there in the same apply" in site.ctl("plan", ".", status=MISTAKE)


def has_followed(balancer, index):
    edge = json.loads(balancer.run("etcdctl", "-o", "json", "hook", "status"))["hooks"]["edge"]
    return not any(edge["following"].values()) and edge["follower"]["applied"] >= index


def test_a_balancer_keeps_an_instance_that_is_late_in_a_rebuilt_cluster(programs, processes):
    site, w1, w2, w3 = start_shop(programs, processes)
    before = [host.list_units()["shop"] for host in (w1, w2)]

    with site.under_traffic("w3"):
        kill_tree(site.member.process)
        w2.run("systemctl", "stop", "etcd-announce@production.shop")
        shutil.rmtree(site.member.data)
        site.fleet.start_member(site.member).wait_until_served()
        site.ctl("site", "login", "--name", "admin.production")
        output = site.start_apply("-o", "json")
        wait_for(lambda: "succeeded" in site.ctl("history"), "the hosts have the site", interval=0.5)

        wait_for(lambda: "shop/w1" in site.member.ctl("ls", "--recursive", "/"), "w1 returns", interval=0.5)
        assert [host.list_units()["shop"] for host in (w1, w2)] == before

        # Until the balancer has seen an instance return, it cannot tell a stop from a late return.
        returned = site.read_json("get", "/services/production.shop/w1")["node"]["createdIndex"]
        wait_for(lambda: has_followed(w3, returned), "the balancer has seen w1", interval=0.5)

        # Only the instance that has not returned can take over.
        w1.run("systemctl", "stop", "shop")
        assert site.list_pages("w3") == {"one w2"}
        assert w3.list_backends() == ["w2"]

    # The apply still waits for the instances.
    w2.run("systemctl", "start", "etcd-announce@production.shop")
    w1.run("systemctl", "start", "shop")
    assert set(json.loads(output.result())["hosts"].values()) == {"unchanged"}


def test_a_balancer_drops_a_late_instance_that_stops_in_a_rebuilt_cluster(programs, processes):
    site = BalancedSite(programs, processes, ["w1", "w2", "w3"])
    w1, w2, w3 = site.hosts.values()
    site.place(shop=["w1", "w2", "w3"], edge=["w3"])
    site.write_shop()
    site.write_edge()
    site.apply()

    kill_tree(site.member.process)
    for host in w1, w2:
        host.run("systemctl", "stop", "etcd-announce@production.shop")
    shutil.rmtree(site.member.data)
    site.fleet.start_member(site.member).wait_until_served()
    site.ctl("site", "login", "--name", "admin.production")
    output = site.start_apply()
    wait_for(lambda: "shop/w3" in site.member.ctl("ls", "--recursive", "/"), "w3 returns", interval=0.5)
    returned = site.read_json("get", "/services/production.shop/w3")["node"]["createdIndex"]
    wait_for(lambda: has_followed(w3, returned), "the balancer has seen w3", interval=0.5)
    assert w3.list_backends() == ["w1", "w2", "w3"]

    # The end of the grace period would drop both late instances at once.
    w1.run("systemctl", "stop", "shop")
    wait_for(lambda: "w1" not in w3.list_backends(), "the balancer drops w1", interval=0.2)
    assert w3.list_backends() == ["w2", "w3"]

    w1.run("systemctl", "start", "shop")
    w2.run("systemctl", "start", "etcd-announce@production.shop")
    output.result()


def test_a_renamed_service_keeps_running_and_a_renamed_unit_loses_no_request(programs, processes):
    site, w1, w2, _ = start_shop(programs, processes)
    before = [host.list_units()["shop"] for host in (w1, w2)]

    (site.path / "services/shop").rename(site.path / "services/store")
    site.write_edge(EDGE.replace("'shop'", "'store'"))
    site.place("two", store=["w1", "w2"], edge=["w3"])
    assert "apply the rename and the change of /srv/shop.conf separately" in site.ctl("apply", ".", status=MISTAKE)

    site.place(store=["w1", "w2"], edge=["w3"])
    with site.under_traffic("w3"):
        printed = site.ctl("apply", ".")

    assert "? stop shop  (not once another service has taken the unit over)" in printed
    assert printed.count("+ExecStart=") == printed.count("(as on w1)") == 1
    assert [host.list_units()["shop"] for host in (w1, w2)] == before
    assert set(w1.list_units()) == {"shop", "etcd-announce@production.store"}
    check_backends(site, "one", ["w1", "w2"])

    units = site.path / "services/store/files/etc/systemd/system"
    (units / "shop.service").rename(units / "store.service")
    site.replace("services/store/service.yaml", '"restart": "shop"', '"restart": "store"')
    with site.under_traffic("w3"):
        [change] = site.read_json("apply", ".")["changes"]

    assert [command["kind"] for command in change["commands"]] == ["stop", "check", "restart"]
    assert set(w1.list_units()) == set(w2.list_units()) == {"store", "etcd-announce@production.store"}

    # This unit runs but is unhealthy, so the rollback must free its port.
    (units / "store.service").rename(units / "bad.service")
    settings = '"restart": "bad", "health": "test -e /srv/missing", "health-timeout": 4'
    site.replace("services/store/service.yaml", '"restart": "store"', settings)
    assert "was undone" in site.ctl("apply", ".", "--first", "w1", status=FAILED)
    assert "bad" not in w1.list_units()
    wait_for(lambda: site.list_pages("w3") == {"one w1", "one w2"}, "both instances get requests")


def test_a_restart_waits_for_the_first_turn_of_a_renamed_balancer(programs, processes):
    site, w1, w2, w3 = start_shop(programs, processes)
    before = [host.list_units()["shop"] for host in (w1, w2)]

    site.write_shop(prepare=to_gate("deploy"))
    site.write_edge(prepare=to_gate("front"))
    (site.path / "services/edge").rename(site.path / "services/front")
    site.place("two", shop=["w1", "w2"], front=["w3"])
    with site.under_traffic("w3"):
        w1.close_gate("deploy")
        w3.close_gate("front")
        output = site.start_apply("--first", "w1")

        # Hold the backend until the handover. Before that, the old balancer would drop it, and so allow its restart.
        w3.wait_at_gate("front")
        w1.open_gate("deploy")
        wait_for(lambda: "front on w3" in processes.read_log("w1-hooks"), "the backend waits for its balancer")
        assert [host.list_units()["shop"] for host in (w1, w2)] == before

        w3.open_gate("front")
        output.result()

    wait_for(lambda: site.list_pages("w3") == {"two w1", "two w2"}, "both instances get requests")


def test_a_stopped_instance_is_shown_and_the_last_one_waits_for_it(programs, processes):
    site = BalancedSite(programs, processes, ["w1", "w2"])
    w1, w2 = site.hosts.values()
    site.place(job=["w1", "w2"])
    site.write_service("job", {"/srv/job.j2": "{{ version }}"}, restart="job")
    site.apply()

    w1.run("systemctl", "stop", "job")
    wait_for(lambda: "w1 is down: it was stopped" in site.attempt("status", ".").stdout, "status shows it", interval=0.5)

    # The time limit exceeds the 7 s after which the cluster forgets a stopped instance outside a site.
    site.write("host_vars/w2.yml", {"version": "two"})
    site.ctl("apply", ".", "--timeout", "10", status=FAILED)
    wait_for(lambda: "rollout override w2" in site.attempt("status", ".").stdout, "w2 is stuck", interval=0.5)
    assert w2.read("/srv/job") == "one"

    site.ctl("restart", "job")
    assert "job" in w1.list_units()
    assert w2.read("/srv/job") == "two"

    # The chosen host waits for the stopped instance, which therefore must not wait for that host.
    w2.run("systemctl", "stop", "job")
    site.write("services/job/files/srv/job.j2", "three")
    site.ctl("apply", ".", "--first", "w1")
    assert "job" in w2.list_units()


def test_an_edit_of_a_balancer_waits_for_its_only_backend(programs, processes):
    site = BalancedSite(programs, processes, ["w1", "w2"])
    w1, w2 = site.hosts.values()
    site.place(shop=["w1"], edge=["w2"])
    site.write_shop()
    site.write_edge(health="/")
    site.apply()

    w1.close_gate("shop")
    site.place("two", shop=["w1"], edge=["w2"])
    site.write_shop(prepare=to_gate("shop"))
    site.write_edge(EDGE + "# edited", health="/")
    output = site.start_apply("--first", "w2")

    w1.wait_at_gate("shop")
    wait_for(lambda: "its backend shop is changing" in processes.read_log("w2-hooks"), "the balancer waits")
    assert "# edited" not in w2.read("/srv/edge.conf")
    w1.open_gate("shop")
    output.result()

    assert "# edited" in w2.read("/srv/edge.conf")
    assert site.list_pages("w2") == {"two w1"}
