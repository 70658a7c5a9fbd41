"""Rollbacks that would do harm, or only take time. Needs root."""

import os
import time

import pytest
from fixture.balanced import SHOP, BalancedSite, to_gate
from fixture.processes import wait_for
from fixture.sites import FAILED, UNIT

# This fails for the first release on a host that has the marker.
HEALTH = "test ! -e /run/overloaded || ! grep -qw one /srv/shop.conf"


def release_twice(programs, processes, backends, step="health", action="restart"):
    """Return a site with the release `two`, and the ID of that change. An undo is going to fail on w1."""
    site = BalancedSite(programs, processes, [*backends, "lb"])
    site.write_nginx("shop", SHOP, **{action: "shop", step: HEALTH, "health-timeout": 4})
    site.write_edge()
    site.place(shop=backends, edge=["lb"])
    site.apply()

    site.place("two", shop=backends, edge=["lb"])
    change = site.read_json("apply", ".")["change"]["id"]
    (site.hosts["w1"].root / "run/overloaded").touch()
    return site, str(change)


def test_an_undo_that_cannot_write_its_files_withdraws_the_instance(programs, processes):
    site, change = release_twice(programs, processes, ["w1", "w2", "w3"])
    site.hosts["w1"].run("mount", "--bind", "-o", "ro", "/srv", "/srv")

    # The outcome of a disk's fault waits for 20 s without a retry.
    site.timeout *= 2
    site.ctl("undo", change, "--wait", status=FAILED)
    wait_for(lambda: site.list_pages("lb") == {"one w2", "one w3"}, "w1 leaves the balancer", interval=1)


@pytest.mark.parametrize(("step", "remedy"), [("health", "retry"), ("check", "apply")])
def test_a_failed_undo_does_not_bring_the_undone_release_back(programs, processes, step, remedy):
    backends = ["w1", "w2", "w3"]
    site, change = release_twice(programs, processes, backends, step)

    with site.under_traffic("lb"):
        printed = site.ctl("undo", change, "--wait", status=FAILED)
        assert site.list_pages("lb") == {"one w2", "one w3"}
        assert "not rolled back to the undone change" in printed

        version = "one"
        if remedy == "retry":
            (site.hosts["w1"].root / "run/overloaded").unlink()
        else:
            version = "three"
            site.place(version, shop=backends, edge=["lb"])
            site.apply()

        expected = {f"{version} {name}" for name in backends}
        wait_for(lambda: site.list_pages("lb") == expected, "all hosts serve", timeout=120, interval=1)


@pytest.mark.parametrize("step", ["check", "after-start"])
def test_a_failed_undo_withdraws_a_backend_that_only_reloads(programs, processes, step):
    backends = ["w1", "w2", "w3"]
    site, change = release_twice(programs, processes, backends, step, "reload")
    w1 = site.hosts["w1"]
    pid = w1.list_units()["shop"]

    with site.under_traffic("lb"):
        site.ctl("undo", change, "--wait", status=FAILED)
        wait_for(lambda: site.list_pages("lb") == {"one w2", "one w3"}, "w1 is withdrawn", interval=1)

        # Neither a restart of the agent nor its next try announces the instance.
        w1.crash_agent()
        for _ in range(20):
            time.sleep(0.5)
            assert ("shop", "w1") not in site.list_instances()

        (w1.root / "run/overloaded").unlink()
        expected = {f"one {name}" for name in backends}
        wait_for(lambda: site.list_pages("lb") == expected, "all hosts serve", timeout=120, interval=1)
    assert w1.list_units()["shop"] == pid


def test_the_next_apply_repairs_the_withdrawn_one_of_two_hosts_first(programs, processes):
    backends = ["w1", "w2"]
    site, change = release_twice(programs, processes, backends)

    with site.under_traffic("lb"):
        site.ctl("undo", change)
        wait_for(lambda: "not rolled back" in site.attempt("rollout", "status").stdout, "the undo fails", interval=1)
        assert site.hosts["lb"].list_backends() == ["w2"]

        site.place("three", shop=backends, edge=["lb"])
        site.apply()
        assert site.list_pages("lb") == {"three w1", "three w2"}


def test_the_only_instance_rolls_back_after_a_failed_undo(programs, processes):
    site, change = release_twice(programs, processes, ["w1"])

    site.ctl("undo", change, "--wait", status=FAILED)
    assert site.list_pages("lb") == {"two w1"}


def test_a_rollback_does_not_wait_for_health_that_never_existed(programs, processes):
    site = BalancedSite(programs, processes, ["w1"])
    w1 = site.hosts["w1"]
    (w1.root / "etc/systemd/system/cache.service").write_text(UNIT)

    install = "test -e /srv/cache.conf || echo packaged >/srv/cache.conf"
    settings = {"restart": "cache", "prepare": install, "health": "false", "health-timeout": 3}
    site.write_service("cache", {"/srv/cache.conf": "wrong\n"}, **settings)
    (site.path / "services/cache/files/etc/systemd/system/cache.service").unlink()
    site.place(cache=["w1"])

    # The second try finds the package's file and its running unit.
    for tries in (1, 2):
        printed = site.ctl("apply", ".", status=FAILED)
        assert "was undone" in printed
        assert printed.count("\n  | the `health` command failed") == 1
        assert processes.read_log("w1-hooks").count("did not pass within") == tries
        assert w1.read("/srv/cache.conf") == "packaged\n"


def test_the_cause_is_printed_while_the_rollback_runs(programs, processes):
    site = BalancedSite(programs, processes, ["w1"])
    w1 = site.hosts["w1"]
    start = f"if grep wrong /srv/cache.conf; then exit 1; fi; {to_gate('start')}"
    site.write_service("cache", {"/srv/cache.conf": "good\n"}, restart="cache", **{"after-start": start})
    site.place(cache=["w1"])
    site.apply()

    w1.close_gate("start")
    site.write("services/cache/files/srv/cache.conf", "a wrong option\n")
    environment = ["env", "-i", f"PATH={os.environ['PATH']}", f"HOME={site.home}"]
    apply = processes.start("apply", *environment, site.etcdctl, "apply", site.path, "--yes")
    w1.wait_at_gate("start")
    wait_for(lambda: "\n  | a wrong option" in processes.read_log("apply"), "the cause is printed")

    w1.open_gate("start")
    assert apply.wait(60) == FAILED
    assert processes.read_log("apply").count("\n  | a wrong option") == 1
