"""The options of etcd 3: members that are configured with them, and upstream's etcdctl as their client."""

import json
import os
import re
import socket
import ssl
import subprocess
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from pathlib import Path

import pytest
from fixture.gateway import Gateway, Refused, encode, get_revision
from fixture.network import list_files
from fixture.ports import free_ports
from fixture.processes import TIMEOUT, kill_tree, run, wait_for

DOCS = Path(__file__).parents[2] / "docs" / "reference" / "options.md"
CONFIG_ERROR = 78


def request(port, path, tls=None, method="GET", headers=None):
    """Return the status and the body of a response, or None if the connection fails."""
    connection = HTTPSConnection("127.0.0.1", port, context=tls) if tls else HTTPConnection("127.0.0.1", port)
    try:
        connection.request(method, path, headers=headers or {})
        response = connection.getresponse()
        return response.status, response.read().decode()
    except (OSError, HTTPException):
        return None
    finally:
        connection.close()


def status(*arguments, **options):
    return (request(*arguments, **options) or [None])[0]


def connect(port, tls):
    return tls.wrap_socket(socket.create_connection(("127.0.0.1", port)), server_hostname="127.0.0.1")


def listening_ports(process):
    inodes = set(list_files(process.pid))
    rows = [row.split() for name in ("tcp", "tcp6") for row in Path("/proc/net", name).read_text().splitlines()[1:]]
    return {int(row[1].split(":")[1], 16) for row in rows if row[3] == "0A" and f"socket:[{row[9]}]" in inodes}


class Host:
    """The ports, the directory and the process of a member."""

    def __init__(self, programs, processes, name="n1", scheme="http", peer_scheme="http"):
        self.program, self.processes, self.name = programs / "etcd", processes, name
        self.port, self.peer_port, self.spare_port = free_ports(3)
        self.directory, self.process = processes.folder / name, None
        self.url, self.peer_url = f"{scheme}://127.0.0.1:{self.port}", f"{peer_scheme}://127.0.0.1:{self.peer_port}"
        self.options = {
            "name": name, "data-dir": self.directory, "listen-client-urls": self.url, "advertise-client-urls": self.url,
            "listen-peer-urls": self.peer_url, "initial-advertise-peer-urls": self.peer_url,
        }

    def flags(self):
        return [f"--{name}={value}" for name, value in self.options.items()]

    def variables(self):
        return {f"ETCD_{name.upper().replace('-', '_')}": str(value) for name, value in self.options.items()}

    def launch(self, *arguments, **variables):
        self.process = self.processes.start(self.name, self.program, *arguments, env={**os.environ, **variables})

    def start(self, *arguments, **variables):
        self.launch(*arguments, **variables)
        self.wait_until_open()

    def wait_until_open(self):
        def is_open():
            assert self.process.poll() is None, self.read_log()
            with socket.socket() as probe:
                return probe.connect_ex(("127.0.0.1", self.port)) == 0

        wait_for(is_open, f"{self.name} listens")

    def stop(self):
        kill_tree(self.process)

    def read_log(self):
        return self.processes.read_log(self.name)


class Authority:
    """A CA, and certificates as the guides make them with openssl."""

    def __init__(self, folder):
        self.folder, self.serials = folder, {}
        self.cert, self.key, self.crl = folder / "ca.crt", folder / "ca.key", folder / "ca.crl"
        run("openssl", "ecparam", "-name", "prime256v1", "-genkey", "-out", self.key)
        run("openssl", "req", "-x509", "-key", self.key, "-subj", "/CN=ca", "-out", self.cert)

    def issue(self, name, usage="serverAuth,clientAuth", names="IP:127.0.0.1"):
        """Return a certificate and its key. Without `usage` it has no extensions, and so X.509 version 1."""
        cert, key, extensions = (self.folder / f"{name}.{end}" for end in ("crt", "key", "ext"))
        run("openssl", "ecparam", "-name", "prime256v1", "-genkey", "-out", key)
        signing_request = run("openssl", "req", "-new", "-key", key, "-subj", f"/CN={name}")
        extensions.write_text(f"extendedKeyUsage={usage}\nsubjectAltName={names}\n")
        self.serials[name] = 0x80 + len(self.serials)
        run("openssl", "x509", "-req", "-CA", self.cert, "-CAkey", self.key, "-set_serial", str(self.serials[name]),
            "-out", cert, *(["-extfile", extensions] if usage else []), stdin=signing_request)
        return cert, key

    def revoke(self, *names):
        index, settings = self.folder / "index", self.folder / "ca.cnf"
        rows = (f"R\t491231000000Z\t200101000000Z\t{self.serials[name]:X}\tunknown\t/CN={name}\n" for name in names)
        index.write_text("".join(rows))
        settings.write_text(f"[ca]\ndefault_ca=own\n[own]\ndatabase={index}\ndefault_md=sha256\ndefault_crl_days=1\n")
        run("openssl", "ca", "-config", settings, "-gencrl", "-cert", self.cert, "-keyfile", self.key, "-out", self.crl)

    def context(self, identity=None, version=None, ciphers=None):
        context = ssl.create_default_context(cafile=self.cert)
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        if identity:
            context.load_cert_chain(*identity)
        if version:
            context.minimum_version = context.maximum_version = version
        if ciphers:
            context.set_ciphers(ciphers)
        return context

    def flags(self, identity):
        return ["--cacert", self.cert, "--cert", identity[0], "--key", identity[1]]


@pytest.fixture
def new_host(programs, processes):
    return lambda *arguments, **options: Host(programs, processes, *arguments, **options)


@pytest.fixture
def etcdctl(upstream35):
    return lambda url, *arguments, **options: run(
        upstream35 / "etcdctl", "--endpoints", url, "--command-timeout=30s", *arguments, **options)


def list_members(hosts):
    return ",".join(f"{host.name}={host.peer_url}" for host in hosts)


def test_each_option_of_both_versions_has_its_documented_outcome(programs, upstream, upstream35):
    rows = re.findall(r"^\| (`.*?`) \| (honoured|without effect|refused) \|", DOCS.read_text(), re.MULTILINE)
    outcomes = {name: outcome for names, outcome in rows for name in re.findall("`(.*?)`", names)}
    for folder in (upstream, upstream35):
        text = subprocess.run([folder / "etcd", "--help"], capture_output=True, text=True, check=True)
        options = re.findall(r"^  --([a-z0-9-]+) ?(.*)$", text.stdout + text.stderr, re.MULTILINE)
        assert len(options) > 70
        assert {name for name, _ in options} <= set(outcomes)
        # Every option with its default, as in the sample files of distributions.
        defaults = {name: value.strip("'").replace("${name}", "n") if value else "false" for name, value in options}
        flags = [f"--{name}={value}" for name, value in defaults.items()]
        done = subprocess.run([programs / "etcd", "-check", "-config=", *flags], capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stderr
        named = done.stderr.split("options of etcd without effect: ")[1].splitlines()[0].split(", ")
        assert set(named) == {name for name, value in defaults.items() if value and outcomes[name] == "without effect"}
        # A switch does not take the next argument as its value.
        for name, value in options:
            if value in ("'true'", "'false'"):
                assert "version" in run(programs / "etcd", f"--{name}", "--version")


def test_a_cluster_forms_from_flags_variables_and_yaml(new_host, etcdctl, programs, folder):
    hosts = [new_host(name) for name in ("a", "b", "c")]
    for host in hosts:
        host.options |= {"initial-cluster": list_members(hosts), "initial-cluster-token": "t", "election-timeout": 3000}
    by_flags, by_variables, by_file = hosts
    unix_socket = folder / "a.sock"
    metrics = f"http://localhost:{by_flags.spare_port}"
    by_flags.options["listen-client-urls"] = f"http://localhost:{by_flags.port},{by_flags.url}"
    by_flags.launch(*by_flags.flags(), "-listen-metrics-urls", metrics, "--max-txn-ops", "300", "-unix-socket", unix_socket,
                    OXETCD_V3_ADDR_DEFAULT=f"127.0.0.1:{by_variables.spare_port}")
    by_variables.launch(**by_variables.variables(), ETCD_MAX_REQUEST_BYTES="10485760", DAEMON_ARGS="--enable-v2 --logger 'zap'")
    lines = [f"{name}: {value}" for name, value in by_file.options.items()]
    lines += ["cors:", "log-outputs: [stderr]", "enable-grpc-gateway: false", "host-whitelist: 127.0.0.1"]
    (folder / "c.yml").write_text("\n".join([*lines, "client-transport-security:", "  cert-file:", "  auto-tls: false"]))
    by_file.launch("--name", "overridden", ETCD_CONFIG_FILE=str(folder / "c.yml"), ETCD_ENABLE_V2="true")
    for host in hosts:
        host.wait_until_open()

    members = json.loads(etcdctl(by_file.url, "member", "list", "-w", "json"))["members"]
    assert {(one["name"], *one["peerURLs"], *one["clientURLs"]) for one in members} == {
        (host.name, host.peer_url, host.url) for host in hosts}
    assert listening_ports(by_flags.process) == {by_flags.port, by_flags.peer_port, by_flags.spare_port}
    assert [status(by_flags.spare_port, path) for path in ("/metrics", "/health", "/version")] == [200, 200, 404]
    assert json.loads(request(by_flags.port, "/version")[1])["etcdcluster"] == "3.7.0"
    for path in ("/v2/keys/", "/x/../v2/%6beys/", "/v2/members", "/v2/stats/self"):
        assert [status(host.port, path) for host in hosts] == [404, 200, 404], path
    assert [status(host.port, "/v3/maintenance/status", method="POST") for host in hosts] == [200, 200, 404]
    assert [status(host.port, "/version", headers={"Host": "etcd.example"}) for host in hosts] == [200, 200, 421]

    # Each member applies its own limits, and all apply what one has accepted.
    etcdctl(by_flags.url, "put", "long", stdin="x" * 1_000_000)
    assert "request is too large" in etcdctl(by_flags.url, "put", "long", stdin="x" * 1_900_000, status=1)
    Gateway(by_variables.port).put("long", "y" * 5_000_000)
    assert len(etcdctl(by_file.url, "get", "long", "--print-value-only")) == 5_000_001
    puts = "\n" + "".join(f"put k{number} v\n" for number in range(300)) + "\n\n"
    assert "too many operations" in etcdctl(by_file.url, "txn", stdin=puts, status=1)
    etcdctl(by_flags.url, "txn", stdin=puts)
    assert len(etcdctl(by_file.url, "get", "--prefix", "k", "--keys-only").split()) == 300

    def ours(endpoint, *arguments, **options):
        return subprocess.run([programs / "etcdctl", "-C", endpoint, *arguments], capture_output=True, text=True, check=False, **options)

    assert ours(f"unix://{unix_socket}", "set", "/k", "v").stdout == "v\n"
    assert "enable-v2" in ours(by_flags.url, "ls", "/").stderr
    assert "v2 API is off" in ours(by_flags.url, "export", "--prefix", "k").stderr
    for endpoint in (f"unix://{unix_socket}", by_flags.url):
        wait_for(lambda endpoint=endpoint: ours(endpoint, "cluster-health").stdout.count("healthy") == 4, "all are healthy")
        assert "no answer" not in ours(endpoint, "doctor").stdout
        assert ours(endpoint, "snapshot", "save", folder / f"backup{len(endpoint)}").returncode == 0
    worker = new_host("worker")
    worker.start("--proxy=on", "--listen-client-urls", worker.url, "--initial-cluster", list_members([by_flags]))
    wait_for(lambda: Gateway(worker.port).try_call("kv/range", {"key": encode("k1")}), "the worker forwards")


def test_the_tls_options_are_enforced(new_host, etcdctl, folder):
    authority, host = Authority(folder), new_host(scheme="https")
    server = authority.issue("server")
    root, revoked = authority.issue("root", "clientAuth"), authority.issue("revoked", "clientAuth")
    stranger = authority.issue("stranger", "clientAuth", "DNS:stranger.example")
    authority.revoke()
    plain_port = free_ports(1)[0]
    host.options |= {
        "listen-client-urls": f"{host.url},http://127.0.0.1:{plain_port}",
        "listen-metrics-urls": f"https://127.0.0.1:{host.spare_port}",
        "cert-file": server[0], "key-file": server[1], "trusted-ca-file": authority.cert, "client-cert-auth": "false",
        "client-crl-file": authority.crl, "client-cert-allowed-hostname": "other.example,127.0.0.1",
        "cipher-suites": "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,TLS_RSA_WITH_AES_128_CBC_SHA", "tls-max-version": "TLS1.2",
    }
    host.start(*host.flags())

    def is_accepted(*arguments, port=host.port, **options):
        return status(port, "/metrics", authority.context(*arguments, **options)) == 200

    assert is_accepted(root) and is_accepted(revoked) and is_accepted(root, port=host.spare_port)
    assert status(plain_port, "/metrics") == 200
    not_a_list = [*host.flags(), f"--client-crl-file={authority.cert}"]
    assert "not a certificate revocation list" in run(host.program, "-check", *not_a_list, status=CONFIG_ERROR)
    assert not is_accepted() and not is_accepted(port=host.spare_port) and not is_accepted(stranger)
    assert not is_accepted(root, ssl.TLSVersion.TLSv1_3)
    assert not is_accepted(root, ciphers="ECDHE-ECDSA-AES128-GCM-SHA256")
    authority.revoke("revoked")
    assert is_accepted(root) and not is_accepted(revoked)
    run("openssl", "crl", "-in", authority.crl, "-outform", "DER", "-out", folder / "der")
    (folder / "der").rename(authority.crl)
    assert is_accepted(root) and not is_accepted(revoked)
    authority.crl.unlink()
    assert not is_accepted(root)
    authority.revoke()

    for command in (["user", "add", "root:secret"], ["user", "grant-role", "root", "root"], ["auth", "enable"]):
        etcdctl(host.url, *authority.flags(root), *command)
    assert "user name is empty" in etcdctl(host.url, *authority.flags(root), "put", "k", "v", status=1)

    host.stop()
    for name in ("cipher-suites", "tls-max-version", "client-cert-allowed-hostname"):
        del host.options[name]
    host.start(*host.flags(), "--client-cert-auth", "--tls-min-version=TLS1.3")
    assert not is_accepted(root, ssl.TLSVersion.TLSv1_2)
    etcdctl(host.url, *authority.flags(root), "put", "k", "v")
    old = authority.issue("old", usage=None)
    (folder / "other").mkdir()
    assert is_accepted(old) and not is_accepted(Authority(folder / "other").issue("old", usage=None))
    authority.issue("server", names="IP:127.0.0.1,DNS:renewed.example")

    def is_renewed():
        with connect(host.port, authority.context(root)) as stream:
            return ("DNS", "renewed.example") in stream.getpeercert()["subjectAltName"]

    wait_for(is_renewed, "the new certificate is used without a reload")


def test_peers_need_an_allowed_certificate(new_host, etcdctl, folder):
    authority = Authority(folder)
    server, caller = authority.issue("peer", "serverAuth"), authority.issue("caller", usage=None)
    stranger, revoked = authority.issue("stranger"), authority.issue("revoked")
    authority.revoke("revoked")
    hosts = [new_host(name, peer_scheme="https") for name in ("a", "b")]
    for host in hosts:
        host.options |= {
            "initial-cluster": list_members(hosts), "peer-cert-file": server[0], "peer-key-file": server[1],
            "peer-client-cert-file": caller[0], "peer-client-key-file": caller[1], "peer-trusted-ca-file": authority.cert,
            "peer-cert-allowed-cn": "peer,caller,revoked", "peer-crl-file": authority.crl,
        }
        host.launch(*host.flags())
    for host in hosts:
        host.wait_until_open()
    assert len(etcdctl(hosts[0].url, "member", "list").splitlines()) == 2

    def is_accepted(identity, protocols):
        context = authority.context(identity)
        context.set_alpn_protocols(protocols)
        try:
            with connect(hosts[0].peer_port, context) as stream:
                stream.sendall(b"GET /name HTTP/1.0\r\n\r\n")
                # With TLS 1.3 the alert follows the handshake.
                stream.recv(1)
        except ssl.SSLError as error:
            return "ALERT" not in (error.reason or "")
        return True

    for protocols in (["http/1.1"], ["oxetcd-peer"]):
        accepted = [is_accepted(identity, protocols) for identity in (caller, None, stranger, revoked)]
        assert accepted == [True, False, False, False], protocols
    assert status(hosts[0].peer_port, "/name", authority.context(caller, ssl.TLSVersion.TLSv1_2)) == 200


def test_a_cluster_with_generated_certificates_compacts_and_ends_tokens(new_host, etcdctl, programs, folder):
    hosts = [new_host(name, scheme="https", peer_scheme="https") for name in ("a", "b")]
    for host in hosts:
        host.launch(*host.flags(), "--initial-cluster", list_members(hosts), "--auto-tls", "--peer-auto-tls", "--log-level=warn",
                    "--auto-compaction-retention=1s", "--experimental-watch-progress-notify-interval=200ms", "--auth-token-ttl=1",
                    "-unix-socket", folder / f"{host.name}.sock")
    for host in hosts:
        host.wait_until_open()
    assert "INFO" not in hosts[0].read_log()
    unverified = ssl.create_default_context()
    unverified.check_hostname, unverified.verify_mode = False, ssl.CERT_NONE
    assert status(hosts[0].port, "/version") is None
    assert status(hosts[0].peer_port, "/name", unverified) == 200
    etcdctl(hosts[0].url, "--insecure-transport=false", "--insecure-skip-tls-verify", "put", "k", "1")
    health = [programs / "etcdctl", "-C", f"unix://{folder}/a.sock", "cluster-health"]
    wait_for(lambda: subprocess.run(health, capture_output=True, check=False).returncode == 0, "both are healthy")
    gateway = Gateway(hosts[1].port, unverified)
    revision = get_revision(gateway.put("k", "2"))
    wait_for(lambda: not gateway.try_call("kv/range", {"key": encode("k"), "revision": revision - 1}, TIMEOUT), "it is compacted")
    with pytest.raises(Refused, match="compacted"):
        gateway.call("kv/range", {"key": encode("k"), "revision": revision - 1})
    with gateway.open("watch", {"create_request": {"key": encode("k"), "progress_notify": True}}) as stream:
        assert stream.read()["created"] and get_revision(stream.read()) == revision

    gateway.call("auth/user/add", {"name": "root", "password": "secret"})
    gateway.call("auth/user/grant", {"user": "root", "role": "root"})
    gateway.call("auth/enable")

    def log_in():
        return {"Authorization": gateway.call("auth/authenticate", {"name": "root", "password": "secret"})["token"]}

    def expiry(headers):
        return int(headers["Authorization"].split(".")[1])

    first = log_in()
    wait_for(lambda: expiry(log_in()) > expiry(first), "a second has passed")
    with pytest.raises(Refused, match="invalid auth token"), gateway.open("kv/range", {"key": "aw=="}, headers=first) as stream:
        stream.read()


def test_the_data_of_an_earlier_release_ignores_the_variables_until_it_has_the_marker(new_host):
    host = new_host()
    own = ["-name=n1", f"-data-dir={host.directory}", f"-addr=127.0.0.1:{host.port}", f"-peer-addr=127.0.0.1:{host.peer_port}"]
    host.start(*own)
    assert status(host.port, "/v2/keys/k?value=v", method="PUT") == 201
    cluster = Gateway(host.port).call("cluster/member/list")["header"]["cluster_id"]
    host.stop()
    marker = host.directory / "etcd3-options"
    marker.unlink()

    stale = {"ETCD_LISTEN_METRICS_URLS": f"http://127.0.0.1:{host.spare_port}", "ETCD_ENABLE_V2": "false"}
    host.start(*own, **stale, ETCD_FORCE_NEW_CLUSTER="true", ETCD_LISTEN_CLIENT_URLS="nonsense", ETCD_CONFIG_FILE="/none",
               DAEMON_ARGS="--nonsense")
    assert listening_ports(host.process) == {host.port, host.peer_port}
    assert status(host.port, "/v2/keys/k") == 200
    assert Gateway(host.port).call("cluster/member/list")["header"]["cluster_id"] == cluster
    assert "ETCD_LISTEN_CLIENT_URLS is an option of etcd 2, ignored" in host.read_log()
    assert f"create the file {marker}" in host.read_log()
    host.stop()
    assert str(marker) in run("env", "ETCD_TLS_MIN_VERSION=TLS1.3", host.program, *own, status=CONFIG_ERROR)

    marker.touch()
    host.start(*own, **stale)
    assert (status(host.spare_port, "/metrics"), status(host.port, "/v2/keys/k")) == (200, 404)


@pytest.mark.parametrize("has_variables", [False, True])
def test_a_restore_has_the_variables_only_if_its_cluster_was_formed_with_them(new_host, programs, folder, has_variables):
    host, backup = new_host(), folder / "backup.snap"
    own = ["-name=n1", f"-data-dir={host.directory}", f"-addr=127.0.0.1:{host.port}", f"-peer-addr=127.0.0.1:{host.peer_port}"]
    arguments, variables = ([], host.variables()) if has_variables else (own, {})
    host.start(*arguments, **variables)
    wait_for(lambda: status(host.port, "/health") == 200, "it has a leader")
    run(programs / "etcdctl", "--peers", host.url, "snapshot", "save", backup)
    host.stop()
    host.directory.rename(folder / "lost")

    run("env", "ETCD_INITIAL_CLUSTER_STATE=existing", host.program, *own, status=CONFIG_ERROR)
    assert not (host.directory / "etcd3-options").exists()
    run(programs / "etcdctl", "snapshot", "restore", backup, "--data-dir", host.directory, "--name", "n1")
    if not has_variables:
        assert "etcd3-options" in run("env", "ETCD_HOST_WHITELIST=a", host.program, *own, status=CONFIG_ERROR)
    host.start(*arguments, **variables, ETCD_LISTEN_METRICS_URLS=f"http://127.0.0.1:{host.spare_port}")
    wait_for(lambda: status(host.port, "/health") == 200, "it has a leader again")
    assert (host.spare_port in listening_ports(host.process)) == has_variables
    assert not (host.directory / "restored").exists()


@pytest.mark.parametrize(("has_ca", "extensions", "is_issuer"), [
    (False, "basicConstraints=critical,CA:FALSE", False),
    (True, "basicConstraints=critical,CA:FALSE", False),
    (True, "extendedKeyUsage=clientAuth", False),
    (True, "basicConstraints=CA:TRUE\nkeyUsage=digitalSignature", False),
    (True, "basicConstraints=CA:TRUE", True),
])
def test_a_certificate_that_is_no_ca_verifies_only_itself(new_host, folder, has_ca, extensions, is_issuer):
    host, authority = new_host(scheme="https"), Authority(folder)
    (folder / "app").mkdir()
    app, trusted = Authority(folder / "app"), folder / "trusted.crt"
    (folder / "app.ext").write_text(extensions)
    run("openssl", "x509", "-req", "-key", app.key, "-extfile", folder / "app.ext", "-out", app.cert,
        stdin=run("openssl", "req", "-new", "-key", app.key, "-subj", "/CN=app"))
    trusted.write_text(app.cert.read_text() + (authority.cert.read_text() if has_ca else ""))
    own = authority.issue("member")
    host.start(*host.flags(), f"--cert-file={own[0]}", f"--key-file={own[1]}", f"--trusted-ca-file={trusted}")
    identities = [(app.cert, app.key), own, app.issue("root"), app.issue("old", usage=None)]
    statuses = [status(host.port, "/version", authority.context(identity)) for identity in identities]
    assert statuses == [200, 200 if has_ca else None, *[200 if is_issuer else None] * 2]


def test_a_certificate_may_serve_only_the_metrics(new_host, folder):
    host, authority = new_host(), Authority(folder)
    cert, key = authority.issue("member")
    host.start(*host.flags(), f"--cert-file={cert}", f"--key-file={key}", f"--listen-metrics-urls=https://127.0.0.1:{host.spare_port}")
    assert Gateway(host.port).call("cluster/member/list")["members"][0]["clientURLs"] == [host.url]
    assert (status(host.spare_port, "/metrics", authority.context()), status(host.spare_port, "/metrics")) in [(200, None), (200, 400)]
