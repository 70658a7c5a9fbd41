"""Writes through a worker while its member stops."""

import json
import socket
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from fixture.fleet import NO_ELECTIONS, request, send
from fixture.gateway import encode
from fixture.ports import free_ports
from fixture.processes import TIMEOUT, wait_for

NOTICE = "X-Oxetcd-Stop-Notice"


def connect(port):
    return socket.create_connection(("127.0.0.1", port), TIMEOUT)


def test_a_stopping_member_declines_the_next_request(start_cluster):
    [member] = start_cluster(size=1).members
    with connect(member.client_port) as worker, connect(member.client_port) as client:
        for stream, headers in [(worker, {NOTICE: "true"}), (client, {})]:
            with send(stream, "GET", "/version", headers=headers) as response:
                assert response.read() and NOTICE not in response.headers
        member.process.terminate()
        assert client.recv(1) == b""
        assert worker.recv(1, socket.MSG_PEEK)
        with worker.makefile("rb") as rest:
            notice = rest.read().decode()
    assert notice.startswith("HTTP/1.1 503 ") and f"\r\n{NOTICE}: true\r\n" in notice and notice.endswith("\r\n\r\n")
    assert member.process.wait(TIMEOUT) == 0


class StoppingMember(BaseHTTPRequestHandler):
    """A member that passes the worker's checks, and stops just as a write or a connection of HTTP/2 arrives."""

    protocol_version = "HTTP/1.1"
    wants_notice = False

    def do_GET(self):
        self.wants_notice |= NOTICE in self.headers
        with connect(self.server.member_port) as stream, send(stream, "GET", self.path) as response:
            body = response.read()
        self.send_response(response.status)
        self.send_header("X-Etcd-Cluster-Id", response.headers["X-Etcd-Cluster-Id"])
        self.send_header("Content-Length", len(body))
        self.end_headers()
        self.wfile.write(body)

    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.server.declined.set()
        self.close_connection = True
        if self.wants_notice:
            self.send_response(503)
            self.send_header(NOTICE, "true")
            self.end_headers()

    def send_error(self, *_):
        """Close the connection after the preface of HTTP/2."""
        self.server.declined.set()


@pytest.mark.parametrize("api", ["v2", "v3"])
def test_a_worker_sends_a_declined_write_to_another_member(start_cluster, programs, processes, api):
    [member], [port] = start_cluster(size=1).members, free_ports(1)
    with ThreadingHTTPServer(("127.0.0.1", 0), StoppingMember) as stopping:
        stopping.member_port, stopping.declined = member.client_port, threading.Event()
        threading.Thread(target=stopping.serve_forever, args=[0.01], daemon=True).start()
        options = ["-addr", f"127.0.0.1:{port}", "-peers", f"127.0.0.1:{stopping.server_port}", *NO_ELECTIONS]
        processes.start("worker", programs / "etcd", "-name", "worker", "-data-dir", "worker", "-proxy", "on", *options)
        wait_for(lambda: "forwarding" in processes.read_log("worker"), "the worker has a member")
        wait_for(lambda: request(connect(port), "GET", "/health")[0] == 200, "the worker uses it")

        # The worker has tried HTTP/2 when it started.
        stopping.declined.clear()
        if api == "v2":
            status, body = request(connect(port), "POST", "/v2/keys/queue", "value=1")
            assert status == 201, body
            assert len(json.loads(request(connect(port), "GET", "/v2/keys/queue")[1])["node"]["nodes"]) == 1
        else:
            status, body = request(connect(port), "POST", "/v3/kv/put", {"key": encode("a")})
            assert status == 200, body
            assert member.gateway.call("kv/range", {"key": encode("a")})["kvs"][0]["version"] == "1"
        assert stopping.declined.is_set()
        stopping.shutdown()
