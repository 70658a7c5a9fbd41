"""Lockouts, and the daemon's survey of new connections by which a turn finds them. Needs root."""

import itertools
import json
import os
import signal
import time

import pytest
from fixture.balanced import BalancedSite, to_gate
from fixture.fleet import Fleet, Host, request
from fixture.namespaces import enter_private_network
from fixture.processes import run, wait_for
from fixture.sites import FAILED, SiteFleet

CONTACT = "/v2/local/contact"
OPEN = {("client", "open"), ("peer", "open")}
REFUSED = {("client", "refused"), ("peer", "refused")}


def survey(host, direction):
    status, body = request(host.as_root(), "GET", CONTACT)
    assert status == 200, body
    return {(probe["port"], probe["state"]) for probe in json.loads(body)[direction]}


def test_a_worker_is_the_witness_of_a_sole_member(programs, processes):
    fleet = Fleet(programs, processes, 1)
    member = fleet.members[0].start().wait_until_served()
    assert survey(member, "inbound") == survey(member, "outbound") == set()

    worker = Host(fleet, "w1").start("-proxy", "on", "-peers", fleet.peers).wait_until_served()
    wait_for(lambda: survey(member, "inbound") == OPEN, "the worker connects to both ports")
    assert request(worker.as_guest(), "GET", CONTACT)[0] == 403

    # A frozen daemon is no fault of the network.
    member.process.send_signal(signal.SIGSTOP)
    assert survey(worker, "outbound") == OPEN

    member.process.kill()
    member.process.wait()
    assert survey(worker, "outbound") == REFUSED


@pytest.fixture
def workers():
    return ["w1"]


@pytest.fixture
def site(programs, processes, monkeypatch, workers):
    """A sole member and its workers, in a network whose routing rules stand in for a firewall."""
    ports = itertools.count(11_000)
    for module in "fleet", "balanced":
        monkeypatch.setattr(f"fixture.{module}.free_ports", lambda count: list(itertools.islice(ports, count)))

    with enter_private_network():
        run("ip", "-batch", "-", stdin="rule add pref 100 lookup local\nrule del pref 0\n")
        site = BalancedSite(programs, processes, workers)
        site.place(wall=workers)
        write_wall(site, "one")
        site.apply()
        yield site


def write_wall(site, content, **settings):
    site.write_service("wall", {"/srv/wall": content}, restart="wall", **{"health-timeout": 10}, **settings)


def to_rule(verb, port):
    """Return a command that adds or deletes the rule that closes a port. It fails in any other network."""
    network = os.readlink("/proc/thread-self/ns/net")
    return f"readlink /proc/self/ns/net | grep -qF '{network}' && ip rule {verb} pref 10 dport {port} prohibit"


def start_apply(site):
    environment = {"PATH": os.environ["PATH"], "HOME": str(site.home)}
    return site.processes.start("apply", site.etcdctl, "apply", site.path, "--yes", "--now", env=environment)


def count_rollbacks(site):
    return site.processes.read_log("w1-hooks").count("restored the last good files")


@pytest.mark.parametrize("event", ["crash in prepare", "failed prepare", "restart", "newer keys"])
def test_a_port_that_prepare_has_closed_fails_every_try(site, event):
    w1, port = site.hosts["w1"], site.member.peer_port
    prepare = f"{to_rule('add', port)} || true; {to_gate('prepare')}"
    if event == "failed prepare":
        write_wall(site, "two", prepare=f"{prepare}; false")
        site.ctl("apply", ".", status=FAILED)

    w1.close_gate("prepare")
    write_wall(site, "two", prepare=prepare)
    start_apply(site)
    w1.wait_at_gate("prepare")
    if event == "crash in prepare":
        w1.crash_agent()
    w1.open_gate("prepare")
    wait_for(lambda: "even after the rollback" in site.attempt("host", "show", "w1").stdout, "w1 rolls back", interval=1)

    if event == "restart":
        w1.process.terminate()
        w1.process.wait()
        w1.start_agent()
    elif event == "newer keys":
        write_wall(site, "three", prepare=prepare)
        start_apply(site)
    if event in ("restart", "newer keys"):
        wait_for(lambda: count_rollbacks(site) == 2, "w1 rolls back again")
    assert w1.read("/srv/wall") == "one"

    write_wall(site, "repaired", prepare=to_rule("del", port))
    site.ctl("apply", ".", "--now")
    assert w1.read("/srv/wall") == "repaired"


@pytest.mark.parametrize("kind", ["peer_port", "port"])
def test_a_rule_of_prepare_that_is_removed_by_hand_fails_the_retry(site, kind):
    def count_losses():
        return site.processes.read_log("w1-hooks").count("the firewall must admit")

    port = getattr(site.member, kind)
    write_wall(site, "two", prepare=to_rule("add", port))
    start_apply(site)
    wait_for(lambda: count_losses() == 1, "w1 loses contact", timeout=60)

    # A closed client port also keeps the laptop out, and ends the turn before its files.
    if kind == "peer_port":
        reason = "no member's peer port, even after the rollback"
        wait_for(lambda: reason in site.processes.read_log("apply"), "apply says why it waits")
        assert reason in site.attempt("status", ".").stdout

    run("sh", "-c", to_rule("del", port))
    wait_for(lambda: count_losses() == 2, "w1 repeats prepare", timeout=90)
    if kind == "port":
        run("sh", "-c", to_rule("del", port))

    wait_for(lambda: "was undone" in site.attempt("status", ".").stdout, "the change is blamed", timeout=60, interval=1)
    assert site.hosts["w1"].read("/srv/wall") == "one"


@pytest.mark.parametrize("workers", [["w1", "w2"]])
def test_an_undo_keeps_a_rule_that_prepare_adds_only_once_from_the_next_host(site):
    port = site.member.peer_port
    write_wall(site, "two", prepare=f"test -e /srv/added || {{ touch /srv/added; {to_rule('add', port)}; }}")
    applying = start_apply(site)
    wait_for(lambda: "even after the rollback" in site.processes.read_log("apply"), "the canary waits", timeout=60)

    change = site.read_json("history")["changes"][0]["id"]
    site.ctl("undo", str(change))
    run("sh", "-c", to_rule("del", port))
    assert applying.wait(60) != 0

    write_wall(site, "three")
    site.apply()
    assert [host.read("/srv/added") for host in site.hosts.values()].count(None) == 1


def test_a_port_may_be_closed_by_hand_after_a_failed_change(site):
    write_wall(site, "two", prepare="false")
    site.ctl("apply", ".", status=FAILED)

    run("sh", "-c", to_rule("add", site.member.peer_port))
    write_wall(site, "three")
    assert site.apply() == {"w1": "changed"}


def test_only_a_cluster_with_a_worker_expects_a_survivor(programs, processes):
    def expects_survivor(host):
        return json.loads(request(host.as_root(), "GET", CONTACT)[1])["expectsSurvivor"]

    site = SiteFleet(programs, processes, 3)
    assert not any(map(expects_survivor, site.fleet.members))

    site.start_site(["w1"])
    hosts = [*site.fleet.members, site.daemons["w1"]]
    wait_for(lambda: all(map(expects_survivor, hosts)), "every host expects a survivor", interval=1)


def test_a_silent_minute_without_a_witness_rolls_nothing_back(site):
    w1, ports = site.hosts["w1"], (site.member.port, site.member.peer_port)
    w1.close_gate("start")
    site.write_service("wall", {"/srv/wall": "two"}, restart="wall", **{"after-start": to_gate("start")})
    start_apply(site)
    w1.wait_at_gate("start")

    for port in ports:
        run("sh", "-c", to_rule("add", port))
    w1.open_gate("start")
    time.sleep(60)
    for port in ports:
        run("sh", "-c", to_rule("del", port))

    site.apply()
    assert (w1.read("/srv/wall"), count_rollbacks(site)) == ("two", 0)
