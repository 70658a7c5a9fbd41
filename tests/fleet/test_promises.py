"""Promises of the manual that no test of a feature depends on. Needs root and libfaketime."""

import json
import os
import ssl
import subprocess
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
from fixture.fleet import Fleet, Host, request, write_private
from fixture.hooks import HookHost
from fixture.processes import TIMEOUT, kill_tree, wait_for
from fixture.sites import FAILED, SiteFleet

YEAR_SECONDS = 365 * 24 * 3600


@pytest.fixture
def member(programs, processes):
    return Fleet(programs, processes, 1).members[0]


@pytest.mark.parametrize("has_access_control", [False, True])
def test_with_access_control_the_failure_of_an_unproven_host_undoes_nothing(programs, processes, member, has_access_control):
    fleet = member.fleet
    member.start().wait_until_served()
    member.ctl("set", "/config/app/value", "first")
    if has_access_control:
        member.ctl("role", "add", "guest")
        member.ctl("role", "grant", "guest", "--path", "/config/*", "--read")
        member.ctl("role", "grant", "guest", "--path", "/_etcd/reports/*", "--write")
        member.ctl("user", "add", "root", "--no-password")
        member.ctl("auth", "enable")

    worker = Host(fleet, "w1").start("-proxy", "on", "-peers", fleet.peers)
    wait_for(lambda: worker.try_read()[0] in (401, 404), "the worker reaches the member")
    host = HookHost(programs, processes, "w1", f"unix://{worker.socket}").configure(rollout={"at-once": 1}).start()
    host.wait_for("up to date", "first")
    wait_for(lambda: "up to date" in member.ctl("host", "list"), "the worker reports its hook", interval=0.2)

    said = member.ctl("set", "/config/app/value", "bad", "--undo-on-failure", status=FAILED)
    assert ("has not proven its name" in said) == has_access_control, said
    assert member.ctl("get", "/config/app/value") == ("bad\n" if has_access_control else "first\n")


def test_a_jump_of_the_wall_clock_expires_nothing(processes, member):
    clock = processes.folder / "clock"
    clock.write_text("+0")
    [library] = Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1")
    member.environment = {"LD_PRELOAD": str(library), "FAKETIME_TIMESTAMP_FILE": str(clock)}
    member.start(FAKETIME_NO_CACHE="1", FAKETIME_DONT_FAKE_MONOTONIC="1").wait_until_served()
    member.ctl("set", "/long", "kept", "--ttl", "3600")
    lease = member.ctl("v3", "lease", "grant", "3600").split()[1]
    member.ctl("v3", "put", "leased", "kept", "--lease", lease)

    for years in 1, -1:
        member.ctl("set", "/short", "1", "--ttl", "2")
        write_private(clock.with_suffix(".new"), f"{years * YEAR_SECONDS:+}").rename(clock)

        # Once this key is gone, the leader has looked for expired keys since the jump.
        wait_for(lambda: request(member.as_root(), "GET", "/v2/keys/short")[0] == 404, "the short TTL ends")
        assert member.ctl("get", "/long") == member.ctl("v3", "get", "leased", "--print-value-only") == "kept\n"

    member.stop()
    assert f"{time.gmtime(time.time() - YEAR_SECONDS).tm_year}-" in processes.read_log(member.label), "the clock has jumped"
    # The library leaves them behind after an exec.
    for name in "faketime_shm", "sem.faketime_sem":
        Path(f"/dev/shm/{name}_{member.process.pid}").unlink(missing_ok=True)


class MemberList(BaseHTTPRequestHandler):
    """A member that names a server without TLS as the only one. It records the header with the password."""

    def do_GET(self):
        self.server.logins.append(self.headers["Authorization"])
        if self.path.startswith("/v2/keys"):
            return

        url = self.server.listed
        body = json.dumps({"members": [{"clientURLs": [url]}]}) if self.path == "/v2/members" else url
        self.send_response(200)
        self.send_header("X-Etcd-Cluster-Id", "1f")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body.encode())


@pytest.mark.parametrize("scheme", ["http", "https"])
def test_a_password_for_https_endpoints_goes_to_no_listed_member_without_tls(programs, processes, member, scheme):
    files = member.fleet.make_stranger("server")
    first, plain = (processes.enter_context(ThreadingHTTPServer(("127.0.0.1", 0), MemberList)) for _ in range(2))
    if scheme == "https":
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(files / "etcd.cert", files / "etcd.key")
        first.socket = context.wrap_socket(first.socket, server_side=True)
    for server in first, plain:
        server.logins, server.listed = [], f"http://127.0.0.1:{plain.server_port}"
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        processes.callback(server.shutdown)

    # The system's CAs verify the server, because the flag for a CA would protect the password by itself.
    environment = os.environ | {"SSL_CERT_FILE": str(files / "etcd.cert")}
    command = [programs / "etcdctl", "-C", f"{scheme}://127.0.0.1:{first.server_port}", "-u", "root:pw", "ls"]
    done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=TIMEOUT, check=False)

    assert first.logins, done.stderr
    assert any(plain.logins) == (scheme == "http"), done.stderr


def test_a_failing_check_for_the_primary_keeps_the_key(programs, processes, member):
    member.start().wait_until_served()
    runs = processes.folder / "runs"
    runs.touch()
    options = ["--check", "true", "--check-interval", "1", "--check-failures", "1", "--primary", f"echo >>{runs}; false"]
    processes.start("announcer", programs / "etcdctl", "-C", f"unix://{member.socket}", "announce", "/services/db/a", "a:1", *options)

    wait_for(lambda: len(runs.read_text()) >= 3, "the check has failed three times")
    assert member.ctl("get", "/services/db/a") == "a:1\n"


def test_render_writes_no_path_above_its_directory(programs, folder):
    (folder / "hooks.d").mkdir()
    (folder / "keys.yaml").write_text("keys: {/c: {a: 1}}")
    hook = {"key": "/c", "templates": [{"dest": "/a/../../outside", "inline": "text", "create-dirs": True}]}
    (folder / "hooks.d/a.yaml").write_text(json.dumps(hook))

    command = [programs / "etcdctl", "render", "keys.yaml", "--out", "out"]
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=TIMEOUT, check=False)

    assert done.returncode == 1 and "without `..`" in done.stderr, done
    assert not list(folder.rglob("outside"))


def test_a_host_runs_no_service_of_a_site_that_it_has_not_opted_in_to(programs, processes):
    site = SiteFleet(programs, processes)
    [w1, w2] = site.start_site(["w1", "w2"])
    site.write_groups({"web": {"hosts": ["w1", "w2"], "services": ["web"]}})
    site.write_service("web", {"/srv/page": "one\n"})
    site.apply()

    # The worker keeps its role and its place in the site, so the file alone stands in the way.
    kill_tree(w2.process)
    write_private(w2.root / "etc/etcd/hooks.d/hooks-from", "site: staging\n")
    w2.process = processes.start("w2-staging", *w2.enter, "etcdctl", "hook", "run", "--all")
    wait_for(lambda: site.list_joined("production") == {"w1"}, "w2 reports another site", interval=0.2)

    site.write_service("web", {"/srv/page": "two\n"})
    assert "no result for web on w2" in site.ctl("apply", ".", status=FAILED)
    assert (w1.read("/srv/page"), w2.read("/srv/page")) == ("two\n", "one\n")
