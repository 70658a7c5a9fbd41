"""The announcers of a host renew their keys in one log entry. Needs root."""

import base64
import json
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from fixture.fleet import NO_ELECTIONS, Fleet, request, send
from fixture.processes import TIMEOUT, pause, wait_for

JSON = {"Content-Type": "application/json"}


@pytest.fixture(scope="module")
def hosts(programs, shared_processes):
    fleet = Fleet(programs, shared_processes, 1, logging=(), elections=NO_ELECTIONS)
    member = fleet.start_member(fleet.members[0]).wait_until_served()
    return {"member": member, "worker": fleet.start_worker("w1", fleet.make_token()).wait_until_served()}


def announce(processes, host, key, *options):
    """Start an announcer whose log has the last name of its key, and lists its requests."""
    name = Path(key).name
    etcdctl = [host.fleet.programs / "etcdctl", "--debug", "-C", f"unix://{host.socket}"]
    process = processes.start(name, *etcdctl, "announce", key, "up", *options)
    wait_for(lambda: f"announcing {key}" in processes.read_log(name), f"{key} is announced")
    return process


def read_node(host, key):
    return json.loads(request(host.as_root(), "GET", f"/v2/keys{key}")[1]).get("node")


def count_entries(member):
    with member.as_root() as stream, send(stream, "GET", "/v2/keys/") as response:
        return int(response.headers["X-Raft-Index"])


def post(stream, path, body):
    status, text = request(stream, "POST", path, json.dumps(body), JSON)
    assert status == 200, text
    return json.loads(text)


def write_key(member, api, key):
    """Write a key with a TTL of 600 s, and return a renewal for it."""
    if api == "v2":
        member.ctl("set", key, "up", "--ttl", "600")
        index = read_node(member, key)["modifiedIndex"]
    else:
        lease = member.ctl("v3", "lease", "grant", "600").split()[1]
        index = json.loads(member.ctl("v3", "put", key, "up", "--lease", lease, "-w", "json"))["header"]["revision"]
    return {"api": api, "key": key, "index": index, "ttl": 9000}


@pytest.mark.parametrize("role", ["member", "worker"])
def test_a_host_needs_one_entry_for_each_period(hosts, processes, role):
    member = hosts["member"]
    for name, options in {"a": ["--ttl=3"], "b": ["--ttl=3", "--api=v3"], "c": ["--ttl=5"]}.items():
        announce(processes, hosts[role], f"/services/{role}/{name}", *options)
    samples = set()

    def has_shared_two_periods():
        # Only v2 renewals show in the index, so `b` must renew without an entry of its own.
        entries = count_entries(member)
        nodes = read_node(member, f"/services/{role}").get("nodes", [])
        if len(nodes) != 2 or entries != count_entries(member):
            return False

        index = max(node["modifiedIndex"] for node in nodes)
        samples.add((entries, index))
        return (entries - 2, index - 4) in samples

    # On a busy machine an announcer can miss its batch, so allow many periods.
    wait_for(has_shared_two_periods, "two entries renew both v2 keys twice", 3 * TIMEOUT)
    wait_for(lambda: hosts[role].ctl("v3", "get", f"/services/{role}/b"), "the v3 key is announced")


@pytest.mark.parametrize("api", ["v2", "v3"])
def test_a_refused_key_does_not_affect_the_others(hosts, api):
    member = hosts["member"]
    forbidden, changed, own = (write_key(member, api, key) for key in ("/config/a", "/locks/changed", "/locks/own"))
    write_key(member, api, changed["key"])
    missing = own | {"key": "/locks/missing"}

    # A local user without credentials does not get the role of the host.
    assert post(hosts["worker"].as_guest(), "/v2/self/renewal", own) is None

    indices = post(hosts["worker"].as_root(), "/v2/renewals", [forbidden, changed, own, missing])["indices"]
    if api == "v2":
        assert [read_node(member, key["key"])["ttl"] > 600 for key in (forbidden, changed, own)] == [False, False, True]
        assert indices == [None, None, read_node(member, own["key"])["modifiedIndex"], None]
    else:
        assert indices == [None, None, own["index"], None]

        # Leases are listed by their deadlines.
        [stored] = json.loads(member.ctl("v3", "get", own["key"], "-w", "json"))["kvs"]
        listed = post(member.as_root(), "/v3/lease/leases", {})["leases"]
        assert int(listed[-1]["ID"]) == stored["lease"]


@pytest.mark.parametrize("role", ["member", "worker"])
def test_callers_with_different_rights_share_no_batch(hosts, role):
    host = hosts[role]
    hosts["member"].ctl("user", "add", f"{role}:secret")
    credentials = {"Authorization": "Basic " + base64.b64encode(f"{role}:secret".encode()).decode()}
    body = json.dumps(write_key(hosts["member"], "v3", "/locks/rights"))

    def is_renewed(headers):
        status, text = request(host.as_root(), "POST", "/v2/self/renewal", body, JSON | headers)
        assert status == 200, text
        return json.loads(text) is not None

    # The first request waits for the hash of the password.
    assert not is_renewed(credentials)
    with ThreadPoolExecutor(4) as pool:
        assert list(pool.map(is_renewed, [{}, credentials] * 2)) == [True, False] * 2


def test_only_the_keys_of_running_announcers_are_renewed(hosts, processes, folder):
    worker = hosts["worker"]
    hanging_check = f"--check=mkdir {folder}/checked || sleep 600"
    announce(processes, worker, "/services/live/slow", "--ttl=3", hanging_check, "--check-timeout=600")
    killed = announce(processes, worker, "/services/live/killed", "--ttl=3", "--api=v3")
    frozen = announce(processes, worker, "/services/live/frozen", "--ttl=3")
    for name in ("killed", "frozen"):
        wait_for(lambda name=name: processes.read_log(name).count("/v2/self/renewal") >= 2, f"{name} renews")

    killed.kill()
    pause(frozen)
    wait_for(lambda: not read_node(worker, "/services/live/frozen"), "the frozen announcer's key expires")
    wait_for(lambda: not worker.ctl("v3", "get", "/services/live/killed"), "the killed announcer's key expires")
    wait_for(lambda: read_node(worker, "/services/live/slow"), "the other key is announced")


def test_a_drain_reaches_an_announcer_whose_poll_is_long(programs, processes):
    [member] = Fleet(programs, processes, 1, logging=()).members
    announce(processes, member.start().wait_until_served(), "/services/web/a", "--ttl=3")
    wait_for(lambda: processes.read_log("a").count("/v2/self/renewal") >= 2, "the announcer renews")

    # The first drain ends the ordinary poll with which the announcer has started.
    for count in (1, 2):
        order = {"cause": "operator", "reason": f"disk {count}"}
        assert request(member.as_root(), "PUT", "/v2/hosts/n1/drain?mode=force", order)[0] == 200
        wait_for(lambda order=order: order["reason"] in processes.read_log("a"), "the announcer is drained")
        assert not read_node(member, "/services/web/a")

        member.ctl("host", "resume", "n1")
        wait_for(lambda: read_node(member, "/services/web/a"), "the key returns")


def test_a_renewal_outlasts_a_crash_of_the_cluster(programs, processes):
    [member] = Fleet(programs, processes, 1, logging=()).members
    renewal = write_key(member.start().wait_until_served(), "v2", "/a")
    receipt = post(member.as_root(), "/v2/self/renewal", renewal)

    member.process.kill()
    member.process.wait()
    node = read_node(member.start().wait_until_served(), "/a")
    assert node["modifiedIndex"] == receipt["index"] and node["ttl"] > 600
