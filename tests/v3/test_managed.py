"""Managed TLS: enrolment, revocation and new secrets, and what SECURITY.md says that a thief cannot do. Needs root."""

import base64
import contextlib
import gzip
import json
import os
import signal
import socket
import ssl
import stat
import struct
import subprocess
import threading
from http.client import HTTPConnection, HTTPException

import pytest
from fixture.gateway import encode
from fixture.ports import free_ports
from fixture.processes import TIMEOUT, run, wait_for

ROLES = "worker: {read: [/config/*], write: [/services/*, /locks/*]}\nreader: {read: [/config/*]}\n"
AS_HOST = {"X-Oxetcd-As-Host": "true"}
VIA = {"Via": "1.1 oxetcd"}


def write_private(path, text):
    with open(path, "w", opener=lambda name, flags: os.open(name, flags, 0o600)) as file:
        file.write(text)
    return path


def connect(port, files=None, ca=None):
    """Open a TLS connection with the certificate in the folder `files`. Without `ca`, any server is accepted."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    if ca:
        context.verify_flags |= ssl.VERIFY_X509_STRICT
        context.load_verify_locations(ca)
    else:
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    if files:
        context.load_cert_chain(files / "etcd.cert", files / "etcd.key")
    return context.wrap_socket(socket.create_connection(("127.0.0.1", port), TIMEOUT), server_hostname="127.0.0.1")


def send(stream, method, path, body=None, headers=()):
    """Send a request on an open socket. Return the response, whose body is not read yet."""
    connection = HTTPConnection("127.0.0.1")
    connection.sock = stream
    kind = {"Content-Type": "application/x-www-form-urlencoded"} if isinstance(body, str) else {}
    connection.request(method, path, json.dumps(body) if isinstance(body, dict) else body, {**kind, **dict(headers)})
    return connection.getresponse()


def request(stream, *arguments, **options):
    with stream, send(stream, *arguments, **options) as response:
        return response.status, response.read().decode()


def has_ended(watch):
    """Wait for the next event of a watch, and return whether the watch ends instead."""
    with watch, contextlib.suppress(HTTPException, ConnectionError, ssl.SSLError):
        return b'"key"' not in watch.read1()
    return True


class Host:
    """A member or a worker."""

    def __init__(self, fleet, label):
        self.fleet, self.label, self.data = fleet, label, fleet.folder / label
        self.port, self.peer_port = free_ports(2)
        self.socket, self.process = fleet.folder / f"{label}.sock", None

    def command(self, *options):
        ports = ["-addr", f"127.0.0.1:{self.port}", "-peer-addr", f"127.0.0.1:{self.peer_port}"]
        own = ["-name", self.label, "-data-dir", self.data, "-unix-socket", self.socket, "-config="]
        return [self.fleet.programs / "etcd", *own, *ports, "-peer-election-timeout", "1000", "-vv", *options]

    def start(self, *options, **environment):
        self.process = self.fleet.processes.start(self.label, *self.command(*options), env=os.environ | environment)
        return self

    def stop(self):
        self.process.terminate()
        assert self.process.wait(TIMEOUT) == 0

    def wait_for_log(self, text, count=1):
        wait_for(lambda: self.fleet.processes.read_log(self.label).count(text) >= count, f"{self.label} logs {text!r}")

    def as_root(self):
        stream = socket.socket(socket.AF_UNIX)
        stream.settimeout(TIMEOUT)
        try:
            stream.connect(str(self.socket))
        except OSError:
            stream.close()
            raise
        return stream

    def as_guest(self):
        return socket.create_connection(("127.0.0.1", self.port), TIMEOUT)

    def try_read(self):
        with contextlib.suppress(OSError, HTTPException):
            return request(self.as_root(), "GET", "/v2/keys/config/a?quorum=true")
        return None, ""

    def wait_until_served(self):
        wait_for(lambda: self.try_read()[0] in (200, 404), f"{self.label} serves root")
        return self

    def wait_for_status(self, text):
        """Wait for a text in the health of a worker, which is also its status for systemd."""

        def has_text():
            with contextlib.suppress(OSError):
                status, body = request(self.as_guest(), "GET", "/health")
                return status == 503 and text in body

        wait_for(has_text, f"{self.label} reports {text!r}")

    def ctl(self, *arguments, status=0):
        return self.fleet.ctl("-C", f"unix://{self.socket}", *arguments, status=status)


class Fleet:
    """The hosts of one secret."""

    def __init__(self, programs, processes, size):
        assert os.geteuid() == 0, "these tests act as root at the unix socket"
        self.programs, self.processes, self.folder = programs, processes, processes.folder
        self.secret = self.ctl("secret", "new")
        self.secret_file = write_private(self.folder / "secret", self.secret)
        self.roles_file = write_private(self.folder / "roles", ROLES)
        self.members = [Host(self, f"n{number}") for number in range(1, size + 1)]
        self.peers = ",".join(f"127.0.0.1:{member.peer_port}" for member in self.members)

    def ctl(self, *arguments, status=0):
        return run(self.programs / "etcdctl", *arguments, status=status)

    def start_member(self, member, *options):
        files = ["-peer-secret-file", self.secret_file, "-roles-file", self.roles_file]
        return member.start("-tls", "managed", *files, *options)

    def make_token(self, *options, role="worker", secret=None):
        file = write_private(self.folder / "other-secret", secret) if secret else self.secret_file
        return self.ctl("token", "new", "--secret-file", file, "--role", role, *options).strip()

    def start_worker(self, label, token, *options):
        file = write_private(self.folder / f"{label}.token", token)
        return Host(self, label).start("-proxy", "on", "-peers", self.peers, "-join-token-file", file, *options)

    def add_client(self, name, role, *options):
        self.members[0].ctl("host", "add", name, "--role", role, "--dir", self.folder / name, *options)
        return self.folder / name

    def make_stranger(self, name, key=None):
        """Return a folder with a self-signed certificate that claims to be root and a member."""
        files = self.folder / name
        files.mkdir()
        curve = ["-algorithm", "EC", "-pkeyopt", "ec_paramgen_curve:P-256"]
        write_private(files / "etcd.key", key or run("openssl", "genpkey", *curve))
        names = "subjectAltName=DNS:member.oxetcd.invalid,IP:127.0.0.1"
        claims = ["-subj", "/CN=root", "-addext", names, "-addext", "basicConstraints=CA:FALSE"]
        run("openssl", "req", "-x509", "-key", files / "etcd.key", *claims, "-out", files / "etcd.cert")
        return files

    def list_hosts(self):
        return {host["name"]: host for host in json.loads(self.members[0].ctl("-o", "json", "host", "list"))["hosts"]}

    def enrol(self, files, name, token):
        [cas] = {tuple(host["cas"]) for host in self.list_hosts().values()}
        body = {"name": name, "token": token, "cas": cas}
        return request(connect(self.members[1].port, files), "POST", "/v2/enrolment", body)


@contextlib.contextmanager
def repeating(step):
    """Call `step` again and again in the background, and collect its results and errors."""
    results, done = [], threading.Event()

    def repeat():
        while not done.wait(0.01) or not results:
            try:
                results.append(step())
            except (OSError, HTTPException) as error:
                results.append(error)

    thread = threading.Thread(target=repeat)
    thread.start()
    try:
        yield results
    finally:
        done.set()
        thread.join()


def test_a_fleet_from_one_secret(programs, processes):
    fleet = Fleet(programs, processes, 3)
    token = fleet.make_token()
    first = fleet.start_worker("w1", token)
    first.wait_for_status("connection refused")
    with repeating(lambda: [try_anonymously(member) for member in fleet.members]) as polls:
        for member in fleet.members:
            fleet.start_member(member, "-peers", fleet.peers, "-cluster-size", "3")
        for host in [*fleet.members, first]:
            host.wait_until_served()
    assert {status for poll in polls for statuses in poll for status in statuses} <= {None, 403}
    second = start_with_credential(fleet, "w2", token).wait_until_served()
    fleet.members[0].ctl("set", "/config/a", "1")
    refused = start_refused_workers(fleet, token)
    check_root_of_a_worker_has_its_role(first.wait_until_served())
    check_other_callers_of_a_worker(fleet, first)
    check_strangers_reach_only_enrolment(fleet)
    check_tokens_cannot_be_altered(fleet, token)
    check_a_name_in_use_is_kept(fleet, token)
    check_clients(fleet)
    check_impostors_get_no_token(fleet, first, token)
    for worker, status in refused:
        worker.wait_for_status(status)
        worker.stop()
    check_revocation(fleet, first, second)
    check_revoked_token(fleet, first, token)
    check_nothing_leaks(fleet, first, token)


def try_anonymously(member):
    statuses = []
    for open_stream in [member.as_guest, lambda: connect(member.port)]:
        try:
            statuses.append(request(open_stream(), "PUT", "/v2/keys/open", "value=1")[0])
        except (OSError, HTTPException):
            statuses.append(None)
    return statuses


def start_with_credential(fleet, label, token):
    """Start a worker as systemd does, with a token that an editor has wrapped, and the client port of a member."""
    credentials = fleet.folder / "credentials"
    credentials.mkdir()
    write_private(credentials / "etcd.join-token", f"\ufeff# For workers.\r\n{token[:70]}\r\n  {token[70:]}\r\n")
    peers = f"http://127.0.0.1:{fleet.members[2].port}"
    return Host(fleet, label).start("-proxy", "on", "-peers", peers, CREDENTIALS_DIRECTORY=str(credentials))


def start_refused_workers(fleet, token):
    """Return workers that must not enrol, each with its status."""
    cases = [
        ("foreign", fleet.make_token(secret=fleet.ctl("secret", "new")), [], "the join token is of another cluster"),
        ("typo", fleet.make_token(role="wroker"), [], "the role wroker does not exist"),
        ("expired", fleet.make_token("--ttl", "1", role="late"), [], "has expired"),
        ("namesake", token, ["-name", "n2"], "n2 is a member"),
    ]
    return [(fleet.start_worker(label, text, *options), status) for label, text, options, status in cases]


def check_root_of_a_worker_has_its_role(worker):
    assert worker.ctl("get", "/config/a") == "1\n"
    worker.ctl("set", "/services/a", "1")
    assert worker.ctl("lock", "/locks/job", "--", "echo", "held") == "held\n"
    worker.ctl("v3", "put", "/services/a", "3")
    assert "3" in worker.ctl("v3", "get", "/services/a")
    for denied in [("set", "/config/a", "2"), ("get", "/other"), ("v3", "put", "/config/a", "2"), ("host", "list")]:
        worker.ctl(*denied, status=4)
    assert request(worker.as_root(), "GET", "/v2/snapshot")[0] == 401


def check_other_callers_of_a_worker(fleet, worker):
    put = {"key": encode("/services/a"), "value": encode("4")}
    for headers in [{}, AS_HOST, {**AS_HOST, "Connection": "via"}]:
        assert request(worker.as_guest(), "GET", "/v2/keys/config/a", headers=headers)[0] == 401
        assert "user name is empty" in request(worker.as_guest(), "POST", "/v3/kv/put", put, headers)[1]
    assert request(worker.as_root(), "GET", "/v2/keys/config/a", headers={"X-Forwarded-For": "10.0.0.9"})[0] == 401
    check_in = {"name": "w1", "cas": ["0" * 16]}
    assert request(worker.as_root(), "POST", "/v2/enrolment", check_in)[0] == 403
    # A user with the name of the host is somebody else.
    fleet.members[0].ctl("user", "add", "w1:password")
    fleet.members[0].ctl("user", "grant", "w1", "--roles", "reader")
    login = {"Authorization": f"Basic {encode('w1:password')}"}
    worker.wait_until_served()
    assert request(worker.as_guest(), "GET", "/v2/keys/config/a", headers=login)[0] == 200
    assert request(worker.as_root(), "PUT", "/v2/keys/services/a", "value=2", login)[0] == 401


def check_strangers_reach_only_enrolment(fleet):
    member, stranger = fleet.members[0], fleet.make_stranger("stranger")
    login = {"Authorization": f"Basic {encode('w1:password')}", **AS_HOST}
    paths = ["/v2/keys/config/a", "/v2/members", "/metrics", "/version", "/v2/admin/machines", "/hash", "/v3/kv/range"]
    for port in [member.port, member.peer_port]:
        for files in [None, stranger]:
            for path in paths:
                status, body = request(connect(port, files), "POST" if "v3" in path else "GET", path, headers=login)
                assert status == 403 and "not enrolled" in body, (port, files, path)
        with pytest.raises((OSError, HTTPException)):
            request(socket.create_connection(("127.0.0.1", port), TIMEOUT), "GET", "/v2/admin/machines")
    grpc = ["curl", "-sk", "--http2-prior-knowledge", "-H", "content-type: application/grpc", "-i", "-d", ""]
    url = f"https://127.0.0.1:{member.port}/etcdserverpb.Cluster/MemberList"
    assert b"grpc-status" not in subprocess.run([*grpc, url], capture_output=True, timeout=TIMEOUT, check=False).stdout


def crc32c(data):
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ 0x82F63B78 * (crc & 1)
    return crc ^ 0xFFFFFFFF


def check_tokens_cannot_be_altered(fleet, token):
    prefix, name, data = token.split(".")
    fields = base64.urlsafe_b64decode(data + "===")[:-4]
    for role in [b"reader", b"root"]:
        altered = fields.replace(b"worker", role)
        altered += struct.pack(">I", crc32c(bytes.fromhex(name) + altered))
        text = f"{prefix}.{name}.{base64.urlsafe_b64encode(altered).decode().rstrip('=')}"
        status, body = fleet.enrol(fleet.folder / "stranger", "thief", text)
        assert status == 403 and "was altered" in body
    assert fleet.enrol(None, "thief", token)[0] == 403
    assert fleet.enrol(fleet.folder / "stranger", "a\x1b[2J", token)[0] == 400
    assert fleet.enrol(fleet.folder / "stranger", "a" * 5000, token)[0] == 400
    assert "root" in fleet.ctl("token", "new", "--secret-file", fleet.secret_file, "--role", "root", status=1)
    assert set(fleet.list_hosts()) == {"w1", "w2"}


def check_a_name_in_use_is_kept(fleet, token):
    stranger = fleet.folder / "stranger"
    status, body = fleet.enrol(stranger, "w1", token)
    assert status == 409 and "heard nothing from the other for 60 s" in body
    status, body = fleet.enrol(stranger, "w1", fleet.make_token(role="reader"))
    assert status == 409 and "is taken by another key" in body


def check_clients(fleet):
    member, reader = fleet.members[1], fleet.add_client("monitor", "reader")

    def call(*arguments, **options):
        return request(connect(member.port, reader, reader / "etcd.ca"), *arguments, **options)[0]

    assert call("GET", "/v2/keys/config/a") == 200
    assert call("POST", "/v3/kv/range", {"key": encode("/config/a")}) == 200
    assert call("POST", "/v3/kv/put", {"key": encode("/config/a")}) == 403
    assert call("PUT", "/v2/keys/config/a", "value=2") == 401
    assert call("GET", "/v2/keys/config/a", headers=VIA | AS_HOST) == 401, "only a worker may mark requests"
    dates = run("openssl", "x509", "-noout", "-dates", "-in", reader / "etcd.cert")
    assert "1970" in dates and "4096" in dates
    admin = fleet.add_client("alice", "root", "--browser")
    run("openssl", "pkcs12", "-noout", "-in", admin / "etcd.p12", "-passin", f"file:{admin / 'etcd.p12.password'}")
    files = ["--ca-file", admin / "etcd.ca", "--cert-file", admin / "etcd.cert", "--key-file", admin / "etcd.key"]
    assert "monitor" in fleet.ctl("-C", f"https://127.0.0.1:{member.port}", *files, "host", "list")
    assert "taken" in member.ctl("host", "add", "w1", "--role", "root", "--dir", fleet.folder / "taken", status=4)
    assert request(connect(member.port, admin, admin / "etcd.ca"), "GET", "/mod/dashboard/")[0] == 200
    assert '{"level":"ok","check":"managed TLS"' in diagnose(member)
    assert "host add" in fleet.ctl("-C", f"https://127.0.0.1:{member.port}", *files[:2], "ls", status=2)


def diagnose(member):
    """Return the findings of `doctor` as JSON. Its status depends on the load of the machine too."""
    command = [member.fleet.programs / "etcdctl", "-C", f"unix://{member.socket}", "-o", "json", "doctor"]
    return subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT, check=False).stdout


def check_impostors_get_no_token(fleet, worker, token):
    """Serve with the key of a worker, with the certificate of a client of the same CA, and without TLS."""
    stolen = fleet.make_stranger("stolen", json.loads((worker.data / "enrolment").read_text())["key"])
    member = fleet.members[0]
    relay = f"/v2/members/{json.loads(request(member.as_root(), 'GET', '/v2/members')[1])['members'][0]['id']}/health"
    for files in [stolen, fleet.folder / "alice"]:
        for one in fleet.members:
            assert request(connect(one.peer_port, files), "GET", relay)[0] == 404, "members only"
    assert request(connect(member.port, stolen), "GET", "/v2/hosts")[0] == 401, "its name is root, its role is not"
    with contextlib.ExitStack() as stack:
        servers = [stack.enter_context(socket.create_server(("127.0.0.1", port))) for port in free_ports(3)]
        peers = ",".join(f"http://127.0.0.1:{server.getsockname()[1]}" for server in servers)
        victim = fleet.start_worker("victim", token, "-peers", peers)
        for server in servers:
            server.settimeout(TIMEOUT)
        steps = [(servers[0], stolen), (servers[1], fleet.folder / "alice"), (servers[2], None)]
        seen = [stack.enter_context(repeating(lambda step=step: impersonate(*step))) for step in steps]
        victim.wait_for_status("it is no member with the CA of this worker")
    victim.stop()
    assert all(isinstance(one, OSError) for results in seen[:2] for one in results), seen
    assert all(isinstance(one, OSError) or one in (b"", b"\x16") for one in seen[2]) and b"\x16" in seen[2]


def impersonate(server, files):
    """Return the first byte that a client sends: after the handshake, or without TLS if there are no `files`."""
    with server.accept()[0] as stream:
        stream.settimeout(TIMEOUT)
        if not files:
            return stream.recv(1)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(files / "etcd.cert", files / "etcd.key")
        with context.wrap_socket(stream, server_side=True) as secured:
            return secured.recv(1)


def check_revocation(fleet, kept, revoked):
    member, client = fleet.members[0], fleet.folder / "monitor"
    watches = {}
    opened = {kept: kept.as_root, revoked: revoked.as_root, client: lambda: connect(fleet.members[2].port, client)}
    for host, open_stream in opened.items():
        v3 = send(open_stream(), "POST", "/v3/watch", {"create_request": {"key": encode("/config/a")}})
        assert b'"created":true' in v3.readline()
        watches[host] = [send(open_stream(), "GET", "/v2/keys/config/a?wait=true&stream=true"), v3]
        assert watches[host][0].status == 200
    with connect(fleet.members[1].port, client) as idle:
        assert send(idle, "GET", "/version").read()
        assert "etcdctl token revoke" in member.ctl("host", "revoke", "w2")
        member.ctl("host", "revoke", "monitor")
        member.ctl("set", "/config/a", "secret")
        member.ctl("v3", "put", "/config/a", "secret")
        with contextlib.suppress(ConnectionError, ssl.SSLError):
            assert idle.recv(1) == b""
    ended = {host: [has_ended(watch) for watch in both] for host, both in watches.items()}
    assert ended == {kept: [False, False], revoked: [True, True], client: [True, True]}
    revoked.wait_for_status("the host w2 was revoked")
    assert "was revoked" in request(connect(member.port, client), "GET", "/v2/keys/config/a")[1]
    token = fleet.make_token()
    assert "w2 was revoked" in fleet.enrol(fleet.folder / "stranger", "w2", token)[1], "its name"
    assert "monitor was revoked" in fleet.enrol(client, "other", token)[1], "its key"
    member.ctl("host", "forget", "w2")
    revoked.wait_until_served()


def check_revoked_token(fleet, worker, token):
    member, name = fleet.members[0], token.split(".")[1]
    assert "stay enrolled: w1, w2" in member.ctl("token", "revoke", name)
    assert f"w1       worker  enrolled  {name} (revoked)" in member.ctl("host", "list")
    late = fleet.start_worker("late", token)
    # Once enrolled, a worker needs no token.
    worker.stop()
    worker.start("-proxy", "on", "-peers", fleet.peers).wait_until_served()
    late.wait_for_status(f"the join token {name} was revoked")


def check_nothing_leaks(fleet, worker, token):
    member = fleet.members[0]
    member.ctl("snapshot", "save", fleet.folder / "backup")
    member.ctl("debug", fleet.folder / "debug")
    key = json.loads((worker.data / "enrolment").read_text())["key"].splitlines()[1]
    data = token.split(".")[2]
    secrets = [text.encode() for text in [fleet.secret.strip(), data[-40:], key]]
    secrets += [bytes.fromhex(fleet.secret), base64.urlsafe_b64decode(data + "===")[-36:-4]]
    options = ["-proxy", "on", "-peers", fleet.peers, "-join-token-file", fleet.folder / "w1.token"]
    printed = run(*worker.command(*options, "-print-config"))
    assert not any(secret in printed.encode() for secret in secrets)
    for path in filter(lambda path: path.is_file(), fleet.folder.rglob("*")):
        content = path.read_bytes()
        content = gzip.decompress(content) if content[:2] == b"\x1f\x8b" else content
        is_shared = path.name in ("backup", "debug") or path.suffix in (".log", ".wal", ".snap")
        if is_shared or path.stat().st_mode & stat.S_IROTH:
            assert not any(secret in content for secret in [*secrets, b"PRIVATE KEY"]), path


def test_replacing_the_secret_and_restoring(programs, processes):
    fleet = Fleet(programs, processes, 1)
    [member], old_token = fleet.members, fleet.make_token()
    fleet.start_member(member).wait_until_served().ctl("set", "/config/a", "1")
    running, stopped = [fleet.start_worker(name, old_token) for name in ["running", "stopped"]]
    running.wait_until_served()
    stopped.wait_until_served().stop()
    updated, forgotten = fleet.add_client("updated", "reader"), fleet.add_client("forgotten", "reader")
    old, new = fleet.secret, fleet.ctl("secret", "new")

    def reload(count, *secrets):
        write_private(fleet.secret_file, "".join(secrets))
        member.process.send_signal(signal.SIGHUP)
        member.wait_for_log("certificates and secrets reloaded", count)

    def read_as_client():
        return request(connect(member.port, updated, updated / "etcd.ca"), "GET", "/v2/keys/config/a")[0]

    def write_as_worker():
        return request(running.as_root(), "PUT", "/v2/keys/services/a", "value=1")[0]

    with repeating(read_as_client) as reads, repeating(write_as_worker) as writes:
        reload(1, old, new)
        fleet.add_client("updated", "reader")
        wait_for(lambda: 'lack the new CA: forgotten, stopped"' in diagnose(member), "doctor names the others")
        reload(2, new, old)
        with_old_token = fleet.start_worker("between", old_token).wait_until_served()
        wait_for(lambda: len(fleet.list_hosts()["between"]["cas"]) == 2, "it gets the new CA")
        reload(3, new)
        assert 'no current CA: forgotten, stopped"' in diagnose(member)
        assert "no CA of the current" in request(connect(member.port, forgotten), "GET", "/v2/keys/config/a")[1]
        check_in = {"name": "a", "token": old_token, "cas": ["0" * 16]}
        status, body = request(connect(member.port, forgotten), "POST", "/v2/enrolment", check_in)
        assert status == 403 and "not made from a secret" in body
        options = ["-proxy", "on", "-peers", fleet.peers, "-join-token-file", fleet.folder / "stopped.token"]
        stopped.start(*options).wait_for_status("its secret was replaced")
        stopped.stop()
        write_private(options[-1], fleet.make_token())
        stopped.start(*options).wait_until_served()
    assert set(reads) == {200} and set(writes) <= {200, 201}
    check_the_old_ca_stays_dropped(fleet, with_old_token)
    check_restore(fleet, running)


def check_the_old_ca_stays_dropped(fleet, worker):
    def count_cas():
        return len(json.loads((worker.data / "enrolment").read_text())["cas"])

    wait_for(lambda: count_cas() == 1, "the worker drops the old CA")
    worker.stop()
    # No member is there to correct what the old token might add.
    options = ["-peers", f"127.0.0.1:{worker.peer_port}", "-join-token-file", fleet.folder / "between.token"]
    worker.start("-proxy", "on", *options)
    worker.wait_for_status("connection refused")
    assert count_cas() == 1


def check_restore(fleet, earlier):
    [member], backup = fleet.members, fleet.folder / "backup"
    member.ctl("role", "revoke", "reader", "--path", "/config/*", "--read")
    member.ctl("snapshot", "save", backup)
    later = fleet.start_worker("later", fleet.make_token()).wait_until_served()
    member.stop()
    member.data = fleet.folder / "restored"
    command = [fleet.programs / "etcdctl", "snapshot", "restore", backup, "--data-dir", member.data, "--name", "n1"]
    restored = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT, check=True)
    assert "revoked after this backup are valid again" in restored.stderr
    for host in [fleet.start_member(member), earlier, later]:
        host.wait_until_served()
    assert {"running", "later", "updated"} <= set(fleet.list_hosts())
    status = request(connect(member.port, fleet.folder / "updated"), "GET", "/v2/keys/config/a")[0]
    assert status == 401, "the file of roles does not undo a later change"


def test_an_existing_cluster_turns_it_on(programs, processes):
    fleet = Fleet(programs, processes, 3)
    joining = ["-peers", fleet.peers, "-cluster-size", "3"]
    for member in fleet.members:
        member.start("-peer-secret-file", fleet.secret_file, *joining)
    for member in fleet.members:
        member.wait_until_served()
    first = fleet.members[0]
    wait_for(lambda: any("voters=3" in processes.read_log(member.label) for member in fleet.members), "three voters")
    assert request(first.wait_until_served().as_guest(), "PUT", "/v2/keys/config/a", "value=kept")[0] == 201
    assert "does not use managed TLS" in first.ctl("host", "revoke", "w1", status=4)
    for member in fleet.members:
        member.stop()
        fleet.start_member(member, *joining).wait_until_served()
    worker = fleet.start_worker("w1", fleet.make_token()).wait_until_served()
    assert worker.ctl("get", "/config/a") == "kept\n"
    assert request(worker.as_guest(), "GET", "/v2/keys/config/a")[0] == 401
    wait_for(lambda: first.ctl("member", "list").count("https://") == 6, "all members advertise TLS")


def test_options_that_cannot_be_honoured_stop_the_start(programs, processes):
    fleet = Fleet(programs, processes, 1)
    token, count = fleet.make_token(), iter(range(100))

    def file(text):
        return write_private(fleet.folder / f"file{next(count)}", text)

    managed, worker = ["-tls", "managed", "-peer-secret-file"], ["-proxy", "on", "-peers", fleet.peers]
    member, readable = [*managed, fleet.secret_file], file(token)
    readable.chmod(0o644)
    cases = [
        (["-tls", "true"], "is not a mode of TLS"),
        (["-tls", "managed"], "there is no secret"),
        ([*managed, file("hunter2")], "is not a secret of 64 hex digits"),
        ([*managed, file("ab" * 32)], "the secret is not random"),
        ([*member, "-cert-file", "a", "-key-file", "b"], "cannot be combined with certificates"),
        ([*member, "-peer-open-join"], "cannot be combined with -peer-open-join"),
        ([*member, "-roles-file", file("worker: {reads: [/a]}")], "expected read or write"),
        ([*member, "-roles-file", file("worker: {read: /a}")], "a list"),
        ([*member, "-roles-file", file("worker: {read: [/a/*/b]}")], "is not a pattern"),
        ([*member, "-roles-file", file("root: {read: [/a]}")], "the role root cannot be changed"),
        (["-roles-file", fleet.roles_file], "is only for members with -tls managed"),
        (["-join-token-file", file(token)], "is only for workers"),
        ([*worker, "-tls", "managed"], "a worker needs -join-token-file"),
        ([*worker, "-join-token-file", file(token[:-3])], "is truncated or damaged"),
        ([*worker, "-join-token-file", file(fleet.secret)], "this is not a join token"),
        ([*worker, "-join-token-file", readable], "is open to all users"),
    ]
    for options, message in cases:
        errors = run(*fleet.members[0].command(*options), status=78)
        assert message in errors and token[30:60] not in errors and fleet.secret.strip() not in errors, options
