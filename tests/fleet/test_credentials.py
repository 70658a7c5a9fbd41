"""Passwords and certificates that change or expire under running programs."""

import base64
import contextlib
import json
import os
import re
import shutil
import signal
import socket
import ssl
import subprocess
import time
from http.client import HTTPConnection

import pytest
from fixture.members import Cluster
from fixture.ports import free_ports
from fixture.processes import TIMEOUT, run, wait_for

# The TTL of keys and locks that must stay. It is the patience of every other wait, so that a slow host loses none.
TTL = str(TIMEOUT)
HOLDER = ["--", "sh", "-c", "echo holding; exec sleep infinity"]


def call(*command):
    return subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT, check=False)


def diagnose(programs, folder, *options):
    """Return the exit status of `doctor`, and its findings."""
    done = call(programs / "etcdctl", *options, "-o", "json", "doctor", "--state-dir", folder / "state")
    return done.returncode, json.loads(done.stdout or "[]")


def find(findings, check):
    return next(finding for finding in findings if finding["check"] == check)


def replace(path, text):
    path.with_suffix(".new").write_text(text)
    path.with_suffix(".new").rename(path)


class Manager(socket.socket):
    """The socket of a service manager."""

    def __init__(self, path):
        super().__init__(socket.AF_UNIX, socket.SOCK_DGRAM)
        self.bind(str(path))
        self.settimeout(TIMEOUT)
        self.environment = {**os.environ, "NOTIFY_SOCKET": str(path)}

    def wait_for_status(self, part):
        while True:
            for line in self.recv(65536).decode().splitlines():
                if line.startswith("STATUS=") and part in line:
                    return line.removeprefix("STATUS=")


@pytest.fixture
def secured(programs, start_cluster):
    """A member with access control and the user `web`, the command line of its root, and the URL of a worker."""
    cluster = start_cluster(size=1)
    worker = cluster.start_worker()
    cluster.enable_access_control()
    root = [programs / "etcdctl", "-C", cluster.members[0].client_url, "-u", ":".join(cluster.login)]
    for line in (
        "role add web",
        "role grant web --path /web/* --readwrite",
        "role grant web --path /locks/* --readwrite",
        "role grant web --key /locks/ --prefix --readwrite",
        "user add web:first",
        "user grant web --roles web",
    ):
        run(*root, *line.split())
    return cluster, root, worker


def lose_lock(processes, root, etcdctl):
    """Remove the user of a held lock, and return the exit status and the log. A slow host gets a longer TTL."""
    for ttl in (6, 24, 96):
        name = f"late{ttl}"
        run(*root, "user", "add", f"{name}:late")
        run(*root, "user", "grant", name, "--roles", "web")
        late = processes.start(
            name, *etcdctl, "-u", f"{name}:late", "lock", f"/locks/{name}", "--ttl", str(ttl), *HOLDER
        )
        wait_for(
            lambda name=name, late=late: "holding" in processes.read_log(name) or late.poll() is not None,
            f"{name} is held",
        )
        run(*root, "user", "remove", name)
        status, log = late.wait(ttl + TIMEOUT), processes.read_log(name)
        if "did not confirm" not in log and "has expired" not in log:
            break
    return status, log


def test_a_password_changes_under_running_clients(programs, folder, processes, secured):
    _, root, worker = secured
    config = folder / "client.conf"
    (folder / "first").write_text("first\n")
    config.write_text('username = "web"\npassword_file = "first"\n')
    (folder / "hooks").mkdir()
    (folder / "hooks/web.yaml").write_text(
        f"key: /web\ntemplates: [{{dest: {folder}/rendered, inline: \"{{{{ get('/web/step', '') }}}}\"}}]\n"
    )
    client = [programs / "etcdctl", "-C", worker, "--config", config]
    running = {
        name: processes.start(name, *client, *words)
        for name, words in {
            "announcing": ["announce", "/web/a", "10.0.0.5:80", "--ttl", TTL],
            "lock": ["lock", "/locks/a", "--ttl", TTL, *HOLDER],
            "v3-lock": ["v3", "lock", "/locks/b", "--ttl", TTL, *HOLDER],
            "hook": ["hook", "run", "--all", "--dir", "hooks", "--state-dir", "state"],
        }.items()
    }
    for name in ("lock", "v3-lock"):
        wait_for(lambda name=name: "holding" in processes.read_log(name), f"{name} is held")
    wait_for(lambda: "announcing" in processes.read_log("announcing"), "the key is announced")
    wait_for((folder / "rendered").exists, "the hook has rendered")

    # These lose the role of their user, whose password stays right.
    for user in ("w", "w2"):
        run(*root, "user", "add", f"{user}:first")
        run(*root, "user", "grant", user, "--roles", "web")
    moved = folder / "moved.conf"
    moved.write_text('username = "w"\npassword_file = "first"\n')
    revoked = {}
    for name, words, count in (
        ("v3-holder", ["v3", "lock", "/locks/d", "--ttl", TTL, *HOLDER], 1),
        ("v3-waiter", ["v3", "lock", "/locks/d", "--ttl", TTL, *HOLDER], 2),
        ("v3-announcer", ["announce", "--api", "v3", "/locks/d-announced", "1", "--ttl", TTL], 3),
    ):
        revoked[name] = processes.start(name, *client[:-1], moved, *words)
        wait_for(lambda count=count: run(*root, "v3", "get", "--prefix", "/locks/d").count("/locks/d") == count, name)

    def read_keys():
        [held] = json.loads(run(*root, "-o", "json", "ls", "/locks/a"))["node"]["nodes"]
        announced = json.loads(run(*root, "-o", "json", "get", "/web/a"))["node"]
        return held["createdIndex"], announced["createdIndex"], run(*root, "v3", "get", "--prefix", "/locks/")

    def follow(step):
        run(*root, "set", "/web/step", str(step))
        for name in running:
            wait_for(
                lambda name=name: processes.read_log(name).count("credentials reloaded") == step, f"{name} reloads"
            )
        wait_for(lambda: (folder / "rendered").read_text() == str(step), "the hook follows")

    keys = read_keys()
    replace(moved, 'username = "w2"\npassword_file = "first"\n')
    run(*root, "user", "revoke", "w", "--roles", "web")
    # Through a second user, as the docs advise.
    run(*root, "user", "add", "web2:second")
    run(*root, "user", "grant", "web2", "--roles", "web")
    (folder / "second").write_text("second\n")
    replace(config, 'username = "web2"\npassword_file = "second"\n')
    run(*client, "ls", "/web")
    run(*root, "user", "remove", "web")
    status, log = lose_lock(processes, root, client[:3])
    assert status == 4
    assert "lost: the cluster refused its renewal: 110: " in log
    assert "the user name or the password is wrong" in log
    follow(1)
    # In place, the file first.
    replace(folder / "second", "third\n")
    run(*root, "user", "passwd", "web2", stdin="third\n")
    follow(2)

    for name in revoked:
        wait_for(lambda name=name: "credentials reloaded" in processes.read_log(name), f"{name} reloads")
    assert read_keys() == keys
    for name, process in (running | revoked).items():
        assert process.poll() is None, name
        assert "refused" not in processes.read_log(name), name
    # Only a client with the last password can remove its key.
    for name in ("announcing", "lock"):
        running[name].terminate()
        running[name].wait(TIMEOUT)
    assert run(*root, "ls", "/locks/a") == ""
    assert run(*root, "ls", "/web") == "/web/step\n"


def test_refusals_and_advice_name_their_cause(programs, folder, processes, secured):
    cluster, root, _ = secured
    [member] = cluster.members
    etcdctl = [programs / "etcdctl", "-C", member.client_url]
    web = [*etcdctl, "-u", "web:first"]
    for directory in ("/web", "/web/"):
        run(*web, "set", "/web/a", "1")
        assert run(*web, "ls", directory) == "/web/a\n"
        assert run(*web, "watch", "--recursive", "--after-index", "1", directory).endswith("1\n")
        run(*web, "lock", directory, "--", "true")
        run(*web, "rm", "--recursive", directory)
    # A value in the place of the directory is not below it.
    run(*root, "set", "/web", "secret")
    for line in ("get /web", "watch /web", "set /web 1", "rm /web", "ls /db"):
        assert run(*web, *line.split(), status=4).endswith(
            "hint: the password is right, but no role of the user permits this\n"
        )
    for user in ("web:wrong", "nobody:first"):
        assert run(*etcdctl, "-u", user, "ls", "/web", status=4).endswith(
            "hint: the user name or the password is wrong\n"
        )
    bodies = set()
    for login, kind in ((b"web:first", "permission"), (b"web:wrong", "password")):
        with contextlib.closing(HTTPConnection("127.0.0.1", member.client_port, timeout=TIMEOUT)) as connection:
            connection.request("GET", "/v2/keys/db", headers={"Authorization": b"Basic " + base64.b64encode(login)})
            response = connection.getresponse()
            assert (response.status, response.getheader("X-Etcd-Refusal")) == (401, kind)
            bodies.add(response.read())
    assert len(bodies) == 1

    (folder / "hooks").mkdir()
    (folder / "hooks/app.yaml").write_text("key: /app\nonce: true\ncommand: exit 3\n")
    processes.start("hook", *root, "hook", "run", "--all", "--dir", "hooks", "--state-dir", "state")
    wait_for(
        lambda: "exit 3" in call(*root, "hook", "status", "--state-dir", folder / "state").stdout, "the hook fails"
    )
    _, findings = diagnose(programs, folder, *root[1:])
    advice = find(findings, "hooks")["advice"]
    assert "journalctl -u etcd-hooks" in advice
    assert "client.conf" not in advice
    assert find(findings, "joining")["finding"].startswith("m0: access control is on without a secret")

    secret = folder / "secret"
    secret.touch(0o600)
    secret.write_text(run(programs / "etcdctl", "secret", "new"))
    member.stop()
    member.options = ["-peer-secret-file", secret]
    member.start()
    cluster.wait_until_serving()
    assert "joining" not in [finding["check"] for finding in diagnose(programs, folder, *root[1:])[1]]


def test_a_renewal_renews_everything_or_names_the_rest(programs, folder):
    tls, other = folder / "tls", folder / "other"

    def report(*words, status=0):
        done = call(programs / "etcdctl", "tls", *words)
        assert done.returncode == status, done
        return re.sub(" until .*", " until", done.stdout).replace(f"{tls}/", "").splitlines()[1:]

    def describe(name):
        return run(
            "openssl",
            "x509",
            "-in",
            tls / name / "etcd.cert",
            "-noout",
            "-subject",
            "-pubkey",
            "-ext",
            "subjectAltName,extendedKeyUsage",
        )

    report("renew", tls, status=1)
    report("init", tls, "--renew", "--clients", "worker", status=1)
    assert not tls.exists()
    report("init", tls, "--hosts", "n1=10.0.0.1,n2=fd00::2", "--clients", "worker", "--days", "1", "--browser")
    assert report("init", tls, "--hosts", "n1=10.0.0.1", "--renew", "--days", "1") == [
        "renewed n1",
        "skipped n2",
        "skipped worker",
    ]
    assert report("init", tls, "--clients", "worker", "--renew", "--days", "1") == [
        "renewed worker",
        "renewed worker/etcd.p12",
        "skipped n1",
        "skipped n2",
    ]
    before = {name: describe(name) for name in ("n1", "n2", "worker")}
    assert report("init", tls, "--renew", "--clients", "worker,n1", status=1) == []
    assert report("renew", tls) == [*(f"renewed {name} until" for name in before), "renewed worker/etcd.p12"]
    for name, description in before.items():
        assert describe(name) == description
        run(
            "openssl",
            "verify",
            "-CAfile",
            tls / "ca.crt",
            "-attime",
            str(int(time.time()) + 300 * 86400),
            tls / name / "etcd.cert",
        )
    done = call(programs / "etcdctl", "tls", "renew", tls)
    end = run("openssl", "x509", "-in", tls / "n1/etcd.cert", "-noout", "-enddate").strip().removeprefix("notAfter=")
    date = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(ssl.cert_time_to_seconds(end)))
    assert (done.stdout.splitlines()[1], done.stderr) == (f"renewed {tls}/n1 until {date}", "")
    report("init", other, "--hosts", "n0", "--renew")
    shutil.copytree(other / "n0", tls / "n0")
    assert report("renew", tls, status=1)[:2] == ["skipped n0", "renewed n1 until"]
    shutil.copy(tls / "n1/etcd.key", tls / "n2")
    assert "skipped n2" in report("renew", tls, status=1)
    assert describe("n2") == before["n2"]


def test_the_expiry_of_the_ca_has_a_warning(programs, folder, processes):
    tls, etcdctl = folder / "tls", programs / "etcdctl"
    with CertifiedCluster(programs, processes, tls) as cluster:
        first = cluster.members[0]
        brief = run("openssl", "x509", "-in", tls / "ca.crt", "-signkey", tls / "ca.key", "-days", "3")
        for name in ("ca.crt", "m0/etcd.ca", "client/etcd.ca"):
            replace(tls / name, brief)
        # A bundle that also has its successor.
        replace(tls / "m1/etcd.ca", brief + (tls / "m1/etcd.ca").read_text())
        for member in cluster.members[:2]:
            member.process.send_signal(signal.SIGHUP)
            wait_for(lambda member=member: "secrets reloaded" in member.read_log(), f"{member.name} reloads")
        _, findings = diagnose(programs, folder, "-C", first.client_url, *to_options("--", tls / "client"))
        assert [(one["level"], one["finding"].split(",")[0]) for one in findings if one["check"] == "certificates"] == [
            ("warning", f"this host: the CA in {tls}/client/etcd.ca expires in 3 days"),
            ("warning", "m0: the CA of the client port expires in 3 days"),
        ]
    done = call(etcdctl, "tls", "renew", tls)
    assert done.returncode == 0
    assert done.stderr.startswith(f"warning: the CA in {tls}/ca.crt is valid only until ")


def shorten(tls, name, seconds):
    """Sign the certificate of `name` again so that it ends after some seconds, and return the date."""
    end, certificate = time.gmtime(time.time() + seconds), tls / name / "etcd.cert"
    (tls / "index").write_text("")
    (tls / "ca.conf").write_text(
        f"[ca]\ndefault_ca=own\n[own]\ndatabase={tls}/index\nnew_certs_dir={tls}\nrand_serial=yes\ndefault_md=sha256\n"
        "copy_extensions=copy\npolicy=names\n[names]\ncommonName=supplied\n"
    )
    run(
        "openssl",
        "req",
        "-new",
        "-key",
        tls / name / "etcd.key",
        "-subj",
        f"/CN={name}",
        "-out",
        tls / "request",
        "-addext",
        "subjectAltName=IP:127.0.0.1",
    )
    run(
        "openssl",
        "ca",
        "-batch",
        "-notext",
        "-config",
        tls / "ca.conf",
        "-cert",
        tls / "ca.crt",
        "-keyfile",
        tls / "ca.key",
        "-in",
        tls / "request",
        "-out",
        certificate.with_suffix(".new"),
        "-startdate",
        "20200101000000Z",
        "-enddate",
        time.strftime("%Y%m%d%H%M%SZ", end),
    )
    certificate.with_suffix(".new").rename(certificate)
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", end)


def reload_shortened(processes, process, tls, name, seconds=2):
    """Make a server use a certificate that is about to expire, and return the date. A reload refuses one that has."""
    while True:
        date, start = shorten(tls, name, seconds), len(processes.read_log(name))
        process.send_signal(signal.SIGHUP)
        wait_for(lambda start=start: "secrets" in processes.read_log(name)[start:], f"{name} reloads")
        if "secrets reloaded" in processes.read_log(name)[start:]:
            return date
        seconds *= 2


def visit(port, context, session=None):
    """Make a request from an address with a log limit of its own. Return the TLS session, unless it was rejected."""
    with (
        contextlib.suppress(OSError),
        socket.create_connection(("127.0.0.1", port), TIMEOUT, ("127.0.0.2", 0)) as plain,
        context.wrap_socket(plain, server_hostname="127.0.0.1", session=session) as stream,
    ):
        stream.sendall(b"GET /version HTTP/1.1\r\nHost: localhost\r\n\r\n")
        stream.recv(1)
        return stream.session
    return None


def to_options(prefix, directory):
    return [f"{prefix}{kind}-file={directory}/etcd.{kind}" for kind in ("ca", "cert", "key")]


class CertifiedCluster(Cluster):
    """Three members with the certificates of `tls init` at both ports, and with unix sockets."""

    def __init__(self, programs, processes, tls):
        super().__init__(programs / "etcd", processes)
        hosts = ",".join(f"{member.name}=127.0.0.1" for member in self.members)
        run(programs / "etcdctl", "tls", "init", tls, "--hosts", hosts, "--clients", "client,worker,brief")
        self.tls = ssl.create_default_context(cafile=tls / "ca.crt")
        self.tls.load_cert_chain(tls / "client/etcd.cert", tls / "client/etcd.key")
        self.files = tls

    def to_options(self, member):
        own = self.files / member.name
        options = [
            option
            for option in super().to_options(member)
            if option not in ("-cert-file", self.cert, "-key-file", self.key)
        ]
        return [
            *options,
            *to_options("-", own),
            *to_options("-peer-", own),
            "-unix-socket",
            self.folder / f"{member.name}.sock",
        ]


def test_an_expiry_is_named_first(programs, folder, processes):
    tls = folder / "tls"
    with CertifiedCluster(programs, processes, tls) as cluster, Manager(folder / "notify") as manager:
        first = cluster.members[0]
        [port] = free_ports(1)
        at_worker = ["-C", f"127.0.0.1:{port}"]
        command = [
            cluster.program,
            "-name",
            "worker",
            "-data-dir",
            folder / "worker",
            "-proxy",
            "on",
            "-addr",
            f"127.0.0.1:{port}",
            "-peers",
            f"127.0.0.1:{first.client_port}",
            *to_options("-peer-", tls / "worker"),
        ]
        date = shorten(tls, "worker", 3600)
        worker = processes.start("worker", *command, env=manager.environment)
        manager.wait_for_status("proxy for 3 members")
        status, findings = diagnose(programs, folder, *at_worker)
        assert status == 5
        assert findings[0]["finding"].endswith(
            f"{port}: the certificate of the peer port expires within a day, on {date}"
        )
        assert [finding["check"] for finding in findings].count("certificates") == 1

        # A command checks its own certificate, and one that keeps running takes the renewed file.
        brief = ["-C", first.client_url, *to_options("--", tls / "brief")]
        date = shorten(tls, "brief", 3600)
        assert diagnose(programs, folder, *brief)[1][0]["finding"].endswith(
            f"brief/etcd.cert expires within a day, on {date}"
        )
        date = shorten(tls, "brief", -60)
        assert f"brief/etcd.cert expired on {date}" in run(programs / "etcdctl", *brief, "ls", status=3).splitlines()[1]
        announcer = processes.start("announcer", programs / "etcdctl", *brief, "--no-sync", "announce", "/a", "1")
        wait_for(lambda: "waiting for the cluster" in processes.read_log("announcer"), "the announcer is rejected")
        shorten(tls, "brief", 3600)
        wait_for(lambda: "announcing /a" in processes.read_log("announcer"), "the announcer uses the new certificate")
        announcer.kill()

        date = reload_shortened(processes, worker, tls, "worker")
        context = ssl.create_default_context(cafile=tls / "ca.crt")
        context.load_cert_chain(tls / "worker/etcd.cert", tls / "worker/etcd.key")
        session = visit(first.client_port, context)
        manager.wait_for_status(f"CERTIFICATE EXPIRED on {date}")
        expired = f"the certificate in {tls}/worker/etcd.cert expired on {date}"

        def open_watch():
            watch = cluster.enter_context(socket.create_connection(("127.0.0.1", port), TIMEOUT))
            watch.sendall(b"GET /v2/keys/never?wait=true HTTP/1.1\r\nHost: localhost\r\n\r\n")
            return watch.recv(1024).startswith(b"HTTP/1.1 200")

        def fail():
            # Fill the connection from before the expiry, which takes 1,000 requests.
            for _ in range(250):
                if not open_watch():
                    break
            return call(programs / "etcdctl", *at_worker, "ls").stderr

        error = wait_for(fail, "the worker needs a new connection")
        assert f"the proxy reaches no member ({expired}" in error
        assert "closed the connection" not in error
        assert manager.wait_for_status("unavailable").startswith(f"proxy, cluster unavailable: {expired}")
        assert diagnose(programs, folder, *at_worker)[1][0]["finding"].endswith(f"has expired, on {date}")
        visit(first.client_port, context, session)
        wait_for(
            lambda: f"expired on {date}; renew it client=127.0.0.2:" in first.read_log(), "the member logs the reason"
        )

        dates = [reload_shortened(processes, member.process, tls, member.name) for member in cluster.members]
        for member in cluster.members:
            wait_for(
                lambda member=member: "a certificate of this host expired" in member.read_log(),
                f"{member.name} expires",
            )
        local = ["-C", f"unix://{cluster.folder}/m0.sock"]
        run(programs / "etcdctl", *local, "set", "/b", "1")
        status, findings = diagnose(programs, folder, *local)
        assert status == 5
        for member, date, finding in zip(cluster.members, dates, findings, strict=False):
            assert finding["finding"].startswith(member.name)
            assert finding["finding"].endswith(f"has expired, on {date}")
        assert find(findings, "quorum")["finding"].startswith("the leader has a quorum")
        assert "member remove" not in json.dumps(findings)


def test_the_status_line_follows_the_members(folder, processes, programs):
    cluster = Cluster(programs / "etcd", processes, size=2, election_ms=500)
    first, second = cluster.members
    with Manager(folder / "notify") as manager:
        first.process = processes.start(
            first.name, cluster.program, *cluster.to_options(first), env=manager.environment
        )
        manager.wait_for_status("leader of 1, ")
        second.start()
        manager.wait_for_status("of 2, ")
        second.kill()
        manager.wait_for_status("no leader among 2, ")
