"""Finding and founding a cluster by one name or one discovery URL, while its hosts are replaced. Needs root."""

import json
import signal
import socket
import ssl
import urllib.parse
from http.client import HTTPConnection

import pytest
from fixture.fleet import request
from fixture.hooks import HookHost
from fixture.named import BRIDGE, DEAD, NAME, NamedFleet, Resolver
from fixture.namespaces import enter_private_network
from fixture.processes import TIMEOUT, pause, wait_for

EX_CONFIG = 78


@pytest.fixture
def fleet(programs, processes):
    with enter_private_network(BRIDGE):
        yield NamedFleet(programs, processes)


def list_clusters(hosts):
    return {host.read_health().get("clusterId") for host in hosts}


def wait_until_waiting(hosts, obstacle):
    """Wait until each host names `obstacle` as what it waits for, and check that none has a cluster."""

    def is_waiting(host):
        return any(obstacle in line for line in host.read_log().splitlines() if "waiting_for" in line)

    wait_for(lambda: all(map(is_waiting, hosts)), f"all wait for {obstacle}")
    assert not any((host.data / "members").exists() for host in hosts)


def add_client(fleet, member):
    """Return the options of etcdctl for an enrolled client."""
    added = member.ctl("-o", "json", "host", "add", "admin", "--role", "root", "--dir", fleet.folder / "admin")
    assert json.loads(added)["endpoints"] == [f"https://{NAME}:4001"]
    return [f"--{kind}-file={fleet.folder}/admin/etcd.{kind}" for kind in ("ca", "cert", "key")]


def test_the_same_options_work_after_every_member_is_replaced(fleet):
    members = fleet.form()
    cluster = list_clusters(members)
    assert len(cluster) == 1
    assert all((member.data / "members").exists() for member in members)
    members[0].ctl("set", "/config/a", "kept")
    client, early_worker = add_client(fleet, members[0]), fleet.boot_worker()

    for new in fleet.make_hosts(3):
        old = members.pop(0)
        # The resolver lists the addresses of destroyed hosts first, and then the new host's own.
        fleet.resolver.publish(new, old, *members, dead=DEAD)
        fleet.boot(new)
        new.wait_for_log("standing by")
        old.kill()
        members[0].wait_until_served().ctl("member", "remove", old.label)
        members.append(new.wait_until_voting())

    assert list_clusters(members) == cluster
    for worker in early_worker, fleet.boot_worker():
        assert worker.wait_until_served().ctl("get", "/config/a") == "kept\n"
    assert fleet.ctl_by_name(*client, "get", "/config/a").stdout == "kept\n"

    # Other clients verify the name, as etcd's own does.
    context = ssl.create_default_context(cafile=fleet.folder / "admin/etcd.ca")
    context.load_cert_chain(fleet.folder / "admin/etcd.cert", fleet.folder / "admin/etcd.key")
    for member in members:
        stream = context.wrap_socket(socket.create_connection((member.address, 4001), TIMEOUT), server_hostname=NAME)
        assert request(stream, "GET", "/v2/keys/config/a", headers={"Host": f"{NAME}:4001"})[0] == 200


def test_a_client_passes_over_a_host_that_hangs(fleet):
    members = fleet.form()
    client = add_client(fleet, members[0])
    members[0].ctl("set", "/config/a", "v2")
    members[0].ctl("v3", "put", "/config/a", "v3")
    members[0].ctl("set", "/config/app/value", "one")

    hung = members[2]
    fleet.resolver.publish(hung, *members[:2])
    hook = HookHost(fleet.programs, fleet.processes, "hooks", f"https://{NAME}:4001")
    hook.wrapper = fleet.resolver.enter
    hook.configure().start(*client).wait_until_settled("one")

    # The kernel still accepts the connections of a paused process.
    pause(hung.process)
    members[0].wait_until_served().ctl("set", "/config/app/value", "two")
    for options in [], ["--no-sync"]:
        assert fleet.ctl_by_name(*client, *options, "get", "/config/a").stdout == "v2\n"
    assert fleet.ctl_by_name(*client, "--no-sync", "v3", "get", "/config/a").stdout.split()[-1:] == ["v3"]
    hook.wait_until_settled("two")


def test_founding_waits_for_enough_hosts_that_see_the_same_addresses(fleet):
    hosts = fleet.make_hosts(4)
    fleet.resolver.publish(*hosts[:2])
    fleet.boot(*hosts[:2])
    wait_until_waiting(hosts[:2], "3 hosts")

    late = hosts[2]
    late.resolver = Resolver(fleet.folder, "late")
    late.resolver.publish(*hosts)
    fleet.resolver.publish(*hosts[:3])
    fleet.boot(late)
    wait_until_waiting(hosts[:2], f"{late.address}:7001: it resolves")

    late.resolver.publish(*hosts[:3])
    assert len(list_clusters([host.wait_until_voting() for host in hosts[:3]])) == 1


def test_new_hosts_found_nothing_while_the_listed_members_are_unreachable(fleet):
    # The new hosts would be the founders, because their addresses sort first.
    new, old = fleet.make_hosts(3), fleet.form()
    for member in old:
        member.kill()
    fleet.resolver.publish(*new, *old)
    fleet.boot(*new)
    wait_until_waiting(new, old[2].address)

    fleet.boot(*old)
    for host in new:
        host.wait_for_log("standing by")
        assert "cluster founded" not in host.read_log()


def test_a_name_that_omits_the_members_changes_no_file_and_is_reported(fleet):
    old = fleet.form()
    old[0].ctl("set", "/config/app/value", "old")
    workers = [fleet.boot_worker(), fleet.boot_worker()]
    hooks = [HookHost(fleet.programs, fleet.processes, worker.label, f"unix://{worker.socket}") for worker in workers]
    for hook in hooks:
        hook.configure().start().wait_until_settled("old")

    for member in old:
        member.kill()
    new = fleet.form()
    new[0].ctl("set", "/config/app/value", "second")
    fleet.restart_worker(workers[1], None)
    for worker in workers:
        worker.wait_for_log("it belongs to cluster")
    assert [hook.read() for hook in hooks] == ["old", "old"]

    fleet.boot(*old)
    old[0].wait_until_served()
    wait_for(lambda: "cluster id" in old[0].list_failed_checks(), "the first cluster reports the second")
    wait_for(lambda: "cluster id" in new[0].list_failed_checks(), "the second cluster reports the first")
    old[0].ctl("set", "/config/app/value", "later")
    for hook in hooks:
        hook.wait_until_settled("later")
        assert hook.count("begins", "second") == 0


def test_being_listed_is_no_proof(fleet):
    hosts = fleet.make_hosts(2)
    fleet.resolver.publish(*hosts)
    options = ["-peers", f"{NAME}:7001", "-cluster-size", "2"]
    first, second = (host.start(*options) for host in hosts)
    assert first.process.wait(TIMEOUT) == EX_CONFIG
    second.kill()

    # A member that has founded its cluster alone keeps it, and admits no host that the name has, alone or not.
    first.start().wait_until_served().ctl("set", "/config/a", "kept")
    first.stop()
    first.resolver = Resolver(fleet.folder, "first")
    first.start(*options).wait_until_served()
    for listed in [second, first], [second]:
        first.resolver.publish(*listed)
        assert second.start(*options).process.wait(TIMEOUT) == 1
        assert second.label not in first.ctl("member", "list")


def test_doctor_fails_while_the_peers_of_a_host_lead_to_no_member(fleet):
    member, [other] = fleet.form()[0], fleet.make_hosts(1)
    fleet.resolver = other.resolver = Resolver(fleet.folder, "outdated")
    other.resolver.publish(member)
    fleet.boot(other)
    other.wait_for_log("standing by")
    worker = fleet.boot_worker()

    other.resolver.publish(dead=DEAD[:2])
    wait_for(lambda: member.list_problems("peers") == {other.label, worker.label}, "both are reported", 2 * TIMEOUT)
    assert "hosts" in member.list_failed_checks()

    other.resolver.publish(member)
    wait_for(lambda: not member.list_problems("peers"), "the problem ends")


def ask_service(method, path, form=None):
    connection = HTTPConnection("127.0.0.1", 8087, timeout=TIMEOUT)
    try:
        connection.request(method, path, form, {"Content-Type": "application/x-www-form-urlencoded"})
        return connection.getresponse().read().decode()
    except OSError:
        return None
    finally:
        connection.close()


def test_a_discovery_url_lists_the_present_members(fleet):
    service = fleet.processes.start("discovery", fleet.programs / "etcd-discovery", "-addr", "127.0.0.1:8087")
    wait_for(lambda: ask_service("GET", "/health") == "OK", "the service is up")
    url = ask_service("GET", "/new")
    token = urllib.parse.urlsplit(url).path

    def list_registered():
        return {node["key"].rsplit("/")[-1] for node in json.loads(ask_service("GET", token))["node"].get("nodes", [])}

    old, *new = fleet.make_hosts(3)
    # Keep it from joining again between its removal and its end.
    old.start("-discovery", url, "-cluster-sync-interval", "60").wait_until_voting().ctl("set", "/config/a", "kept")
    new[0].start("-discovery", url).wait_until_voting()
    new[0].ctl("member", "remove", old.label)
    old.kill()

    # Age the entries, including those of destroyed hosts, and lose that of the only member.
    for name, address in [(old.label, old.address), *((f"gone-{address}", address) for address in DEAD)]:
        ask_service("PUT", f"{token}/{name}", f"ttl=3600&value=http://{address}:7001")
    ask_service("DELETE", f"{token}/{new[0].label}")
    wait_for(lambda: list_registered() == {new[0].label}, "only the member is registered", timeout=2 * TIMEOUT)
    assert new[1].start("-discovery", url).wait_until_voting().ctl("get", "/config/a") == "kept\n"

    service.send_signal(signal.SIGKILL)
    wait_for(lambda: new[1].label in new[0].list_problems("peers"), "the URL is reported", timeout=2 * TIMEOUT)
