"""Drains, locks, announcers, rollouts and reboots behind nginx, which replaces the Server header and has outages. Needs root."""

import contextlib
import json
import socket

import pytest
from fixture.fleet import Fleet, request
from fixture.hooks import HookHost
from fixture.ports import free_ports
from fixture.processes import TIMEOUT, run, wait_for
from test_reboot import Machine, is_announced, read_lock

# It responds with a status by itself while the file of that name exists.
NGINX = """
daemon off; master_process off; pid nginx.pid; error_log stderr;
events {}
http {
  client_body_temp_path body; proxy_temp_path proxy; fastcgi_temp_path other; uwsgi_temp_path other; scgi_temp_path other;
  log_format short '$status $request_method $uri';
  access_log requests short;
  server {
    # Only with TLS does one port of nginx 1.22 serve both versions of HTTP.
    listen 127.0.0.1:PORT ssl http2;
    ssl_certificate proxy.crt;
    ssl_certificate_key proxy.key;
    root .;
    if (-f $document_root/429) { return 429; }
    if (-f $document_root/502) { return 502; }
    if (-f $document_root/503) { return 503; }
    EXTRA
    location /etcdserverpb. { grpc_pass 127.0.0.1:MEMBER; }
    location / { proxy_pass http://127.0.0.1:MEMBER; }
  }
}
"""
JOB = ["--ttl", "600", "--", "sh", "-c", "echo running; until [ -e end ]; do sleep 0.05; done"]


class Proxied(Machine):
    """The host of a single member, whose commands know only its nginx."""

    def __init__(self, programs, processes, extra="", has_http2=True):
        super().__init__(Fleet(programs, processes, 1, logging=()).members[0].start().wait_until_served(), processes)
        [port] = free_ports(1)
        self.endpoints, self.socket = f"https://127.0.0.1:{port}", self.root / "no.sock"
        self.trust = ["--ca-file", self.root / "proxy.crt"]
        run("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=proxy",
            "-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=CA:FALSE",
            "-keyout", self.root / "proxy.key", "-out", self.root / "proxy.crt")
        config = NGINX.replace("PORT", str(port)).replace("MEMBER", str(self.host.port)).replace("EXTRA", extra)
        (self.root / "nginx.conf").write_text(config if has_http2 else config.replace(" http2;", ";"))
        processes.start("nginx", "nginx", "-p", self.root, "-c", "nginx.conf", "-e", "stderr")

        def is_listening():
            with socket.socket() as probe:
                return probe.connect_ex(("127.0.0.1", port)) == 0

        wait_for(is_listening, "nginx listens")

    def command(self, *arguments):
        return ["/usr/bin/env", f"ETCDCTL_STATUS_SOCKET={self.socket}", *super().command("--no-sync", *self.trust, *arguments)]

    def ctl(self, *arguments):
        return run(*self.command(*arguments))

    def read_node(self, key):
        return json.loads(request(self.host.as_root(), "GET", f"/v2/keys{key}")[1]).get("node", {})

    @contextlib.contextmanager
    def outage(self, *requests):
        """Fail all requests from now on, and after the block until each of these has got 429, 502 and 503."""
        log, statuses = self.root / "requests", ("429", "502", "503")
        log.write_text("")
        for status in statuses:
            (self.root / status).touch()
        yield
        for status in statuses:
            for line in (f"{status} {one}" for one in requests):
                wait_for(lambda line=line: line in log.read_text(), line)
            (self.root / status).unlink()


@pytest.fixture
def machine(programs, processes):
    return Proxied(programs, processes)


def test_a_drain_stops_announcers_and_jobs(machine):
    with machine.outage("GET /v2/keys/services/a", "OPTIONS /version"):
        announcers = [machine.start("announce", "/services/a", "up", "--api", api) for api in ("v2", "v3")]
    holder = machine.start("lock", "/job", *JOB)
    holder.says("running")
    for announcer in announcers:
        announcer.says("\nannouncing")
    with machine.outage("GET /v2/fleet"):
        draining = machine.start("host", "drain", "n1", "--force")
    assert (draining.wait(TIMEOUT), holder.wait(TIMEOUT)) == (0, 4)
    with machine.outage("POST /v2/keys/job", "GET /v2/machines"):
        late, syncing = machine.start("lock", "/job", *JOB), machine.start("lock", "--no-sync=false", "/other", *JOB)
    for process in (*announcers, late, syncing):
        process.says("this host is drained")
        assert "running" not in process.log()
    assert not is_announced(machine, "/services/a") and machine.ctl("v3", "get", "/services/a") == ""
    assert machine.ctl("host", "resume", "n1") == "Host n1 resumed\n"
    late.says("running")
    wait_for(lambda: is_announced(machine, "/services/a"), "the key is back")


def test_a_renewal_is_no_change(machine):
    machine.start("announce", "/a", "up", "--ttl", "6").says("announcing")
    first = machine.read_node("/a")
    wait_for(lambda: machine.read_node("/a")["expiration"] != first["expiration"], "it is renewed")
    assert machine.read_node("/a")["createdIndex"] == first["createdIndex"]


def test_locks_are_released_and_passed_on(machine, folder):
    jobs = [machine.start("lock", "/job", *JOB), machine.start("v3", "lock", "/v3", *JOB)]
    for job in jobs:
        job.says("running")
    # A waiter reads the queue again when the node before it goes.
    assert request(machine.host.as_root(), "POST", "/v2/keys/job", "value=gap")[0] == 201
    jobs.append(machine.start("lock", "/job", *JOB))
    wait_for(lambda: len(machine.read_node("/job")["nodes"]) == 3, "it is queued")
    with machine.outage("GET /v2/keys/job"):
        machine.host.ctl("rm", next(node["key"] for node in machine.read_node("/job")["nodes"] if node["value"] == "gap"))
    with machine.outage("DELETE /v2/keys/job/", "OPTIONS /version"):
        (folder / "end").touch()
    assert [(job.wait(TIMEOUT), job.log()) for job in jobs] == [(0, "running\n")] * 3
    assert machine.ctl("ls", "/job") + machine.ctl("v3", "get", "--prefix", "/v3") == ""


@pytest.mark.parametrize("api", ["v2", "v3"])
def test_a_rollout_completes(machine, programs, processes, api):
    host = HookHost(programs, processes, "n1", machine.endpoints, api)
    host.etcdctl += machine.trust
    host.put("first")
    host.configure(rollout={"at-once": 1}).start().wait_until_settled("first")
    hold = host.flag("hold-two")
    host.put("two")
    host.wait_for_count("begins", "two")
    with machine.outage("POST /v2/self/rollout", "GET /v2/rollouts"):
        hold.unlink()
        waiting = machine.start("rollout", "wait", "/config/app", "--api", api)
    assert (waiting.wait(TIMEOUT), host.read(), host.count("begins", "two")) == (0, "two", 1)


def test_a_reboot_drains_and_finishes(machine):
    machine.socket = machine.host.socket
    machine.start("announce", "/services/web", "up")
    machine.wait_for_report("services", "/services/web", "announced")
    with machine.outage("GET /v2/keys/coreos.com"):
        rebooting = machine.start("reboot", "--force")
    assert (rebooting.wait(TIMEOUT), machine.count_reboots(), is_announced(machine, "/services/web")) == (0, 1, False)
    machine.boot()
    with machine.outage("GET /v2/keys/coreos.com"):
        finishing = machine.start("reboot", "--finish")
    assert (finishing.wait(TIMEOUT), read_lock(machine)["holders"], is_announced(machine, "/services/web")) == (0, [], True)


@pytest.mark.parametrize(
    "extra",
    [
        "proxy_set_header X-Forwarded-For $remote_addr;",
        *(f"location /v2/self {{ return {response}; }}" for response in ("403", "404", "404 '404 page not found'")),
    ],
)
def test_the_socket_tells_the_drain_if_the_proxy_hides_the_host(programs, processes, extra):
    machine = Proxied(programs, processes, extra)
    machine.host.ctl("host", "drain", "n1", "--force")
    for blind in machine.start("lock", "/blind", *JOB), machine.start("announce", "/seen", "up"):
        blind.says("warning: a drain of this host has no effect")
    unaffected = machine.start("v3", "lock", "/v3", "true")
    assert (unaffected.wait(TIMEOUT), unaffected.log()) == (0, "")
    machine.socket = machine.host.socket
    machine.start("lock", "/job", *JOB).says("not requesting /job: this host is drained")


def test_root_reports_at_the_packaged_socket_of_the_same_cluster(machine, programs, processes, start_cluster):
    script = 'mount -t tmpfs none /run; mkdir /run/etcd; ln -s "$0" /run/etcd/client.sock; exec "$@"'
    etcdctl = ["unshare", "--mount", "sh", "-ec", script, machine.host.socket, programs / "etcdctl"]
    foreign = start_cluster(size=1).members[0].client_url
    for name, options in ("foreign", ["-C", foreign]), ("own", ["-C", machine.endpoints, *machine.trust]):
        processes.start(name, *etcdctl, *options, "announce", f"/{name}", "up")
        wait_for(lambda name=name: "announcing" in processes.read_log(name), f"{name} announces")
    machine.wait_for_report("services", "/own", "announced")
    assert machine.list_states("services") == [("/own", "announced")]


def test_the_only_endpoint_is_asked_by_name_after_a_slow_failure(programs, processes):
    # As a busy standby that cannot forward: the response takes a second.
    machine = Proxied(programs, processes, f"location = /v2/self {{ limit_rate 1000; return 500 {'x' * 1000}; }}")
    announcer = machine.start("announce", "/services/web/n1", "up", "--ttl", "600")
    announcer.says("announcing")
    machine.host.ctl("host", "drain", "n1", "--force")
    announcer.says("this host is drained")


def test_a_proxy_without_http2_serves_v2_and_is_named_for_v3(programs, processes):
    machine = Proxied(programs, processes, has_http2=False)
    assert machine.ctl("lock", "/job", "--", "echo", "locked") == "locked\n"
    assert "does not serve the v3 API over gRPC" in run(*machine.command("v3", "get", "a"), status=4)


def test_a_v3_hook_behind_a_proxy_without_http2_fails_and_keeps_its_file(programs, processes):
    machine = Proxied(programs, processes, has_http2=False)
    host = HookHost(programs, processes, "n1", f"unix://{machine.host.socket}", "v3")
    host.put("first")
    host.configure().start().wait_for("up to date", "first")
    host.kill()
    host.put("second")

    host.etcdctl = [programs / "etcdctl", "--no-sync", "-C", machine.endpoints, *machine.trust]
    reason = "does not serve the v3 API over gRPC"
    host.start().wait_for("waiting for the cluster", "first", reason)
    assert reason in host.read_log()
    assert reason in host.hook("check", "--dir", host.hook_file.parent, status=1)
    assert (host.read(), host.count("begins", "first"), host.count("begins", "second")) == ("first", 1, 0)
