"""The link between a worker and the members: its shared connection, its liveness check, and stalls. Needs root."""

import contextlib
import hashlib
import json
import math
import signal
import socket
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from fixture.fleet import NO_ELECTIONS, Fleet, repeating, request, send
from fixture.gateway import NoAnswer, encode, to_range
from fixture.network import shut_down, spawn
from fixture.processes import TIMEOUT, pause, wait_for
from fixture.worker import Worker, count_connections, count_unaccepted

LIVENESS = "/v2/keys/_etcd?quorum=true&liveness=true"
STALL_SECONDS = 10


def connect(host):
    return socket.create_connection(("127.0.0.1", host.client_port), TIMEOUT)


def open_watch(host, key, query=""):
    with connect(host) as stream:
        response = send(stream, "GET", f"/v2/keys/{key}?wait=true{query}")
    assert response.status == 200
    return response


def put(host, key, value):
    status, body = host.request("PUT", f"/v2/keys/{key}", {"value": value}, TIMEOUT)
    assert status in (200, 201), body


def check_liveness(worker):
    with connect(worker) as stream, send(stream, "GET", LIVENESS) as response:
        return response


@pytest.fixture
def alone(start_cluster):
    """The only member of a cluster, and a worker."""
    cluster = start_cluster(size=1)
    return cluster.members[0], Worker(cluster, options=NO_ELECTIONS)


def test_watches_of_both_apis_share_one_connection(alone):
    member, worker = alone
    with ThreadPoolExecutor(10) as pool:
        watches = list(pool.map(lambda _: open_watch(worker, "shared"), range(50)))

    with worker.gateway.open("watch", {"create_request": to_range("shared")}) as v3_watch:
        assert v3_watch.read()["created"]
        wait_for(lambda: count_connections(worker.process, member.client_port) == 1, "there is one connection")
        worker.gateway.put("shared", "3")
        assert v3_watch.read()["events"][0]["kv"]["value"] == encode("3")

    put(worker, "shared", "2")
    assert {json.load(watch)["node"]["value"] for watch in watches} == {"2"}


def test_a_slow_reader_delays_no_other_request(alone):
    member, worker = alone
    with open_watch(worker, "large", "&stream=true") as unread, open_watch(worker, "small") as other:
        # More than the socket buffers and the window of the stream hold.
        for _ in range(16):
            put(member, "large", "x" * (1 << 20))

        put(worker, "small", "1")
        assert json.load(other)["node"]["value"] == "1"
        lease = worker.gateway.call("lease/grant", {"TTL": 3600})["ID"]
        assert worker.gateway.call("lease/keepalive", {"ID": lease})["TTL"] == "3600"
        assert unread.read(15) == b'{"action":"set"'


def test_long_requests_leave_the_watches_of_others_alone(alone):
    _, worker = alone
    with open_watch(worker, "kept") as watch:
        put(worker, "long", "x" * (1 << 20))
        assert request(connect(worker), "PUT", "/v2/keys/query?value=" + "x" * 60_000)[0] == 201

        put(worker, "kept", "1")
        assert json.load(watch)["node"]["value"] == "1"


def test_a_plain_request_does_not_become_a_grpc_call(alone):
    member, worker = alone

    # The frame of a request that sets the key "k" to "v".
    frame = b"\x00\x00\x00\x00\x06\x0a\x01k\x12\x01v"
    call = ("POST", "/etcdserverpb.KV/Put", frame, {"Content-Type": "application/grpc"})
    with connect(worker) as stream, send(stream, *call) as response:
        assert "kvs" not in worker.gateway.call("kv/range", to_range("k"))
        assert response.status == request(connect(member), *call)[0]


def test_liveness_checks_stay_on_the_host(alone):
    member, worker = alone

    def count_reads():
        counts = member.request("GET", "/v2/stats/store")[1]
        return counts["getsSuccess"] + counts["getsFail"]

    index = member.request("PUT", "/v2/keys/a", {"value": "1"}, TIMEOUT)[1]["node"]["modifiedIndex"]
    wait_for(lambda: int(check_liveness(worker).headers.get("X-Etcd-Index", 0)) >= index, "the check has the index")

    before = count_reads()
    for _ in range(20):
        check_liveness(worker)
    check_liveness(member)
    assert count_reads() == before + 1

    pause(member.process)
    wait_for(lambda: check_liveness(worker).status == 503, "the check fails")
    member.process.send_signal(signal.SIGCONT)
    wait_for(lambda: check_liveness(worker).status == 200, "the check passes again")


def test_streams_leave_a_member_without_a_quorum_that_still_names_its_leader(start_cluster):
    cluster = start_cluster(has_network=True, election_ms=50_000)
    follower = cluster.follower()
    worker = Worker(cluster, follower)

    with (
        open_watch(worker, "idle", "&stream=true") as v2_watch,
        worker.gateway.open("watch", {"create_request": to_range("idle")}) as v3_watch,
    ):
        assert v3_watch.read()["created"]
        in_use = worker.find_member()

        with cluster.network.isolate(in_use):
            assert v2_watch.read() == b""
            cluster.leader().gateway.put("idle", "1")
            assert v3_watch.read()["events"][0]["kv"]["value"] == encode("1")
            assert worker.find_member() is not in_use
            assert request(connect(in_use), "GET", "/v2/leader")[0] == 200


class Firewall(contextlib.AbstractContextManager):
    """A relay that can forget its connections, and then drops their bytes."""

    def __init__(self, target_port):
        self.target_port = target_port
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self.listener.getsockname()[1]}"
        self.known = set()
        spawn(self.accept)

    def __exit__(self, *_):
        shut_down(self.listener)
        self.listener.close()

    def accept(self):
        with contextlib.suppress(OSError):
            while True:
                spawn(self.relay, self.listener.accept()[0])

    def relay(self, caller):
        with caller, contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", self.target_port)) as callee:
            self.known.update([caller, callee])
            spawn(self.copy, callee, caller)
            self.copy(caller, callee)

    def copy(self, source, sink):
        with contextlib.suppress(OSError):
            while data := source.recv(1 << 16):
                if source in self.known:
                    sink.sendall(data)


def test_a_connection_that_a_firewall_drops_is_replaced_and_its_watches_end(start_cluster):
    cluster = start_cluster(size=1)
    [member] = cluster.members

    with Firewall(member.client_port) as firewall:
        member.stop()
        member.options = ["-addr", firewall.address, "-bind-addr", f"127.0.0.1:{member.client_port}"]
        member.start()
        cluster.wait_until_serving()
        wait_for(lambda: firewall.address in str(member.request("GET", "/v2/members")), "the new address is listed")
        worker = Worker(cluster, options=["-peers", firewall.address])

        with open_watch(worker, "idle") as watch:
            firewall.known.clear()
            assert watch.read() == b""
        wait_for(lambda: worker.request("GET", "/v2/keys/", timeout=TIMEOUT)[0] == 200, "the worker serves again")


@pytest.mark.parametrize("election_ms", [200, 3000])
def test_a_stall_causes_few_connections(programs, processes, election_ms):
    fleet = Fleet(programs, processes, 3, logging=())
    for member in fleet.members:
        peers = [] if member is fleet.members[0] else ["-peers", fleet.peers]
        fleet.start_member(member, *peers).wait_until_served()
    fleet.wait_for_voters()
    worker = fleet.start_worker("w1", fleet.make_token(), "-peer-election-timeout", str(election_ms))
    worker.wait_until_served()

    for member in fleet.members:
        pause(member.process)
    started = time.monotonic()
    before = sum(count_unaccepted(member.process) for member in fleet.members)

    # A client that retries without any backoff.
    while time.monotonic() - started < STALL_SECONDS - 0.5:
        with worker.as_root() as stream, contextlib.suppress(TimeoutError):
            stream.settimeout(0.05)
            send(stream, "GET", "/v2/keys/config/a?wait=true").close()

    opened = sum(count_unaccepted(member.process) for member in fleet.members) - before
    print("new connections:", opened)
    assert opened <= 15 * math.ceil((time.monotonic() - started) / STALL_SECONDS)

    for member in fleet.members:
        member.process.send_signal(signal.SIGCONT)
    worker.wait_until_served()


def test_a_worker_returns_to_its_member_without_failing_a_request(start_cluster):
    cluster = start_cluster()
    worker = Worker(cluster, options=NO_ELECTIONS)
    home = find_home(worker)
    wait_for(lambda: worker.find_member() is home, "the worker is at its home", 3 * TIMEOUT)

    def append():
        time.sleep(0.1)
        try:
            return worker.request("POST", "/v2/keys/queue", {"value": "1"}, TIMEOUT)
        except NoAnswer as error:
            return None, error

    assert home.stop() == 0
    wait_for(lambda: worker.find_member() is not home, "the worker fails over")
    cluster.leader()

    # Its JSON takes 6 MiB, so the response is still on its way during the return.
    large_value = "\x01" * (1 << 20)
    unread = open_watch(worker, "large")
    put(worker, "large", large_value)

    with unread, repeating(append) as results, open_watch(worker, "late") as long_poll:
        substitute = worker.find_member()
        with (
            open_watch(worker, "kept", "&stream=true") as v2_stream,
            worker.gateway.open("watch", {"create_request": to_range("kept")}) as v3_stream,
        ):
            assert v3_stream.read()["created"]
            home.start()
            wait_for(lambda: worker.find_member() is home, "the worker returns", 3 * TIMEOUT)

            put(worker, "kept", "2")
            worker.gateway.put("kept", "3")
            assert v2_stream.read(15) == b'{"action":"set"'
            assert v3_stream.read()["events"][0]["kv"]["value"] == encode("3")

        assert json.load(unread)["node"]["value"] == large_value
        wait_for(lambda: count_connections(worker.process, substitute.client_port) == 0, "the old connection closes")

        put(worker, "late", "1")
        assert json.load(long_poll)["node"]["value"] == "1"

    assert [result for result in results if result[0] != 201] == []
    assert len(worker.request("GET", "/v2/keys/queue", timeout=TIMEOUT)[1]["node"]["nodes"]) == len(results)


def find_home(worker):
    """Return the member that the host protocol assigns to a worker."""

    def rank(member):
        return hashlib.sha256(f"{worker.name} 127.0.0.1:{member.client_port}".encode()).digest()

    return min(worker.cluster.members, key=rank)
