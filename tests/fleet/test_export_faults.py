"""`export` through a proxy that fails the request for the state of access control."""

import json
import threading
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from fixture.processes import TIMEOUT, run


class Proxy(BaseHTTPRequestHandler):
    """Forwards reads to a member. The state of access control gets the server's `status`, or no response if that is None."""

    def do_GET(self):
        if self.path == "/v2/auth/enable":
            if self.server.status:
                self.send_error(self.server.status)
            return

        member = HTTPConnection("127.0.0.1", self.server.member_port, timeout=TIMEOUT)
        member.request("GET", self.path)
        response = member.getresponse()
        self.send_response_only(response.status)
        for name, value in response.getheaders():
            if name.lower() != "transfer-encoding":
                self.send_header(name, value)
        self.send_header("Connection", "close")
        self.end_headers()
        self.wfile.write(response.read())
        member.close()

    def log_message(self, *_):
        pass


@pytest.fixture
def proxy(programs, start_cluster):
    [member] = start_cluster(size=1, election_ms=None).members
    run(programs / "etcdctl", "-C", member.client_url, "set", "/secret", "1")

    with ThreadingHTTPServer(("127.0.0.1", 0), Proxy) as server:
        server.member_port = member.client_port
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server
        server.shutdown()


def export(programs, proxy, file, status=0):
    return run(programs / "etcdctl", "--no-sync", "-C", f"127.0.0.1:{proxy.server_port}", "export", "--api", "v2", file, status=status)


@pytest.mark.parametrize("status", [None, 500, 503])
def test_a_failed_request_fails_the_export(programs, proxy, folder, status):
    proxy.status = status
    assert "cannot tell whether access control is on" in export(programs, proxy, folder / "keys", status=4)
    assert not (folder / "keys").exists()


@pytest.mark.parametrize(("status", "is_protected"), [(401, True), (404, False)])
def test_a_refusal_counts_as_access_control_and_a_missing_endpoint_does_not(programs, proxy, folder, status, is_protected):
    proxy.status = status
    export(programs, proxy, folder / "keys")
    assert json.loads((folder / "keys").read_text()).get("accessControl", False) == is_protected
