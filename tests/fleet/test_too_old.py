"""Hosts and clusters that are too old for this release are named, with the remedy. Needs root."""

import json
import subprocess
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest
from fixture.fleet import Fleet, request
from fixture.processes import TIMEOUT, run

OLD_HOST = "runs oxetcd 0.8.0, but releases before 0.9.0 are not supported: install the current package there"


@pytest.fixture
def member(programs, processes):
    """Return a member that has the reports of a worker of 0.8.0 with a hook, and of a worker of 0.9.0."""
    member = Fleet(programs, processes, 1, logging=()).members[0].start().wait_until_served()
    hook = {"name": "app", "key": "/config/app", "state": "up to date", "level": "ok", "detail": ""}
    for name, release, hooks in ("old", "0.8.0", [hook]), ("previous", "0.9.0", []):
        report = {"name": name, "role": "worker", "version": release, "started": 1, "hooks": hooks}
        assert request(member.as_guest(), "PUT", "/v2/fleet", report)[0] == 204
    return member


def test_doctor_names_only_the_host_that_is_too_old(programs, member):
    command = [programs / "etcdctl", "-C", f"unix://{member.socket}", "doctor"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT, check=False)
    findings = done.stdout
    assert done.returncode == 5, findings
    assert findings.count(f"old: {OLD_HOST}") == 1
    assert "runs oxetcd 0.9.0" not in findings


def test_a_hook_on_an_old_host_is_named_and_does_not_count_as_applied(member):
    query = {"api": "v2", "prefixes": ["/config/app"]}
    [result] = json.loads(request(member.as_root(), "POST", "/v2/rollouts/progress", query)[1])["hooks"]
    assert (result["host"], result["stage"]) == ("old", "unchecked")
    assert OLD_HOST in result["reason"]


def test_etcdctl_refuses_the_rollouts_of_an_old_cluster(programs):
    class OldMember(BaseHTTPRequestHandler):
        def version_string(self):
            return "oxetcd/0.8.0"

        def do_GET(self):
            overview = {"revision": 1, "rollouts": [], "drains": [], "hasRule": True, "hasCoordinator": True}
            self.send_response(200)
            self.end_headers()
            self.wfile.write(json.dumps(overview).encode())

    with HTTPServer(("127.0.0.1", 0), OldMember) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        address = f"127.0.0.1:{server.server_port}"
        error = run(programs / "etcdctl", "--no-sync", "-C", address, "rollout", "status", status=4)
        server.shutdown()
    assert f"{address} is too old for this etcdctl" in error


def test_no_guarded_write_passes_a_worker_that_would_drop_its_guard(programs):
    requests = []

    class OldWorker(BaseHTTPRequestHandler):
        def version_string(self):
            return "oxetcd/0.9.0"

        def do_GET(self):
            requests.append(self.path)
            self.send_response(200)
            self.end_headers()
            self.wfile.write(json.dumps({"version": 11}).encode())

    with HTTPServer(("127.0.0.1", 0), OldWorker) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        address = f"127.0.0.1:{server.server_port}"
        error = run(programs / "etcdctl", "--no-sync", "-C", address, "v3", "del", "/app", "--undo-on-failure", status=4)
        server.shutdown()
    assert "nothing was changed" in error and "upgrade that host" in error
    assert requests == ["/v2/cluster-version"]
