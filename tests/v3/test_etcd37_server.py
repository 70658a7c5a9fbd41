"""The daemon beside etcd 3.7: its pages, its JWTs, and its client URLs of unix sockets."""

import base64
import hashlib
import hmac
import json
import re
import subprocess
import time

import pytest
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, padding, rsa, utils
from fixture.gateway import Gateway, Refused, encode
from fixture.members import ROOT, Member, UpstreamCluster
from fixture.ports import free_ports
from fixture.processes import TIMEOUT, run, wait_for
from fixture.switch import SwitchingCluster

PAGES = [
    "/version", "/livez", "/livez?verbose", "/livez?verbose&exclude=serializable_read", "/livez/serializable_read?verbose",
    "/livez/data_corruption", "/readyz", "/readyz?verbose", "/readyz?verbose&exclude=non_learner&exclude=other",
    "/readyz/data_corruption?verbose", "/readyz/serializable_read", "/readyz/non_learner?verbose&exclude=non_learner",
]


def read_page(member, path):
    """Return the status and the lines, which etcd has in no fixed order."""
    *lines, status = run("curl", "-s", "-w", "\n%{http_code}", member.url + path).split("\n")
    return status, [] if status == "404" else sorted(lines)


def has_current_storage(member):
    versions = json.loads(run("curl", "-sf", f"{member.url}/version"))
    return versions["etcdserver"].rpartition(".")[0] + ".0" == versions["etcdcluster"] == versions["storage"]


def add_learner(cluster):
    learner = Member(cluster, "learner")
    learner.client_port = learner.v3_port
    cluster.members[0].gateway.call("cluster/member/add", {"peerURLs": [f"http://{learner.peer_address}"], "isLearner": True})
    cluster.members.append(learner)
    learner.options = ["--initial-cluster-state=existing"]
    learner.start()
    wait_for(lambda: learner.gateway.try_call("kv/range", {"key": encode("a"), "serializable": True}), "the learner serves")
    return learner


def test_the_pages_of_a_voter_and_of_a_learner_are_those_of_etcd(programs, upstream37, processes):
    def read_pages(program):
        with UpstreamCluster(program, processes, size=1, election_ms=1000) as cluster:
            voter, learner = cluster.members[0], add_learner(cluster)
            wait_for(lambda: all(map(has_current_storage, cluster.members)), "the members have raised their storage version")
            pages = {(member.name, path): read_page(member, path) for member in (voter, learner) for path in PAGES}
            status = voter.gateway.call("maintenance/status")
            return pages | {field: status[field] for field in ("version", "storageVersion")}

    assert read_pages(programs / "etcd") == read_pages(upstream37 / "etcd")


def test_requests_are_timed_as_in_etcd(programs, upstream37, processes):
    def count_requests(program):
        with UpstreamCluster(program, processes, size=1, election_ms=1000) as cluster:
            member = cluster.members[0]
            member.gateway.put("a", "1")
            member.gateway.call("kv/compaction", {"revision": 2})
            assert not member.gateway.try_call("kv/range", {"key": encode("a"), "revision": 1})
            member.gateway.call("lease/grant", {"TTL": 60})
            member.gateway.call("auth/role/list")
            member.gateway.call("auth/status")
            page = run("curl", "-sf", f"{member.url}/metrics")
        assert re.search(r"^etcd_disk_backend_commit_duration_seconds_count [1-9]", page, re.MULTILINE)
        counts = re.findall(r'^etcd_server_request_duration_seconds_count{success="(\w+)",type="(\w+)"} ([1-9]\d*)$', page, re.MULTILINE)
        # The start makes a varying number of these.
        return {count for count in counts if count[:2] != ("true", "Range") and not count[1].startswith("Cluster")}

    assert count_requests(programs / "etcd") == count_requests(upstream37 / "etcd")


def test_the_version_has_the_line_that_roles_look_for(programs):
    assert run(programs / "etcd", "--version") == "etcd version 0.4.6\netcd Version: 3.7.5\n"


@pytest.mark.parametrize("whose", ["programs", "upstream37"])
def test_an_error_at_the_gateway_has_a_code_also_in_a_stream(request, whose, processes):
    expected = {"code": 3, "message": "etcdserver: user name is empty"}
    with UpstreamCluster(request.getfixturevalue(whose) / "etcd", processes, size=1, election_ms=1000) as cluster:
        member = cluster.members[0]
        add_users(member)
        single, streamed = (json.loads(run("curl", "-s", f"{member.url}/v3/lease/{call}", "-d", '{"ID":7}')) for call in ("revoke", "keepalive"))
    assert expected.items() <= single.items()
    assert expected.items() <= streamed["error"].items()


def test_the_gates_of_etcd_37_cause_no_warning(programs, folder):
    flags = ["--listen-client-urls=http://127.0.0.1:2379", "--feature-gates=FastLeaseKeepAlive=true,PriorityRequest=true,Later=true"]
    done = subprocess.run([programs / "etcd", "-config=", "-check", *flags], capture_output=True, text=True, check=True, cwd=folder)
    assert re.findall(r'gate "(\w+)"', done.stderr) == ["Later"]


def to_base64(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


class Signer:
    """A new key for a method of JWT, with its files."""

    def __init__(self, method, folder):
        self.method, self.family = method, method[:2]
        self.private, self.public = folder / "jwt.key", folder / "jwt.pub"
        if self.family == "HS":
            self.key = str(folder).encode() + b"\n"
            self.private.write_bytes(self.key)
            return

        if self.family == "ES":
            self.key = ec.generate_private_key(ec.SECP256R1() if method == "ES256" else ec.SECP384R1())
        else:
            self.key = ed25519.Ed25519PrivateKey.generate() if method == "EdDSA" else rsa.generate_private_key(65537, 2048)
        pem, formats = serialization.Encoding.PEM, serialization.PrivateFormat
        form = formats.PKCS8 if method == "EdDSA" else formats.TraditionalOpenSSL
        self.private.write_bytes(self.key.private_bytes(pem, form, serialization.NoEncryption()))
        self.public.write_bytes(self.key.public_key().public_bytes(pem, serialization.PublicFormat.SubjectPublicKeyInfo))

    def sign(self, data):
        if self.method == "EdDSA":
            return self.key.sign(data)
        bits = int(self.method[2:])
        digest = getattr(hashes, f"SHA{bits}")()
        if self.family == "HS":
            return hmac.digest(self.key, data, getattr(hashlib, digest.name))
        if self.family == "ES":
            return b"".join(number.to_bytes(bits // 8) for number in utils.decode_dss_signature(self.key.sign(data, ec.ECDSA(digest))))
        scheme = padding.PKCS1v15() if self.family == "RS" else padding.PSS(padding.MGF1(digest), digest.digest_size)
        return self.key.sign(data, scheme, digest)

    def issue(self, claims, method=None):
        signed = ".".join(to_base64(json.dumps(part).encode()) for part in ({"alg": method or self.method, "typ": "JWT"}, claims))
        return f"{signed}.{to_base64(self.sign(signed.encode()))}"


def read_with(member, token, key="k"):
    """Return the code of a read."""
    try:
        with Gateway(member.v3_port).open("kv/range", {"key": encode(key)}, headers={"Authorization": token}) as stream:
            stream.read()
    except Refused as refused:
        return refused.code
    return 0


def add_users(member):
    """Turn access control on, and return the claims of a user who may read one key."""
    gateway = Gateway(member.v3_port)
    gateway.call("auth/role/add", {"name": "reader"})
    gateway.call("auth/role/grant", {"name": "reader", "perm": {"key": encode("k")}})
    for name, role in [("root", "root"), ("ann", "reader")]:
        gateway.call("auth/user/add", {"name": name, "options": {"no_password": True}})
        gateway.call("auth/user/grant", {"user": name, "role": role})
    gateway.call("auth/enable")
    return {"username": "ann", "revision": int(gateway.call("auth/status")["authRevision"])}


@pytest.mark.parametrize("whose", ["programs", "upstream37"])
def test_the_rules_for_a_jwt(request, whose, processes, folder):
    signer = Signer("RS256", folder)
    (folder / "other").mkdir()
    stranger = Signer("RS256", folder / "other")
    options = [f"--auth-token=jwt,pub-key={signer.public},sign-method=RS256"]
    with UpstreamCluster(request.getfixturevalue(whose) / "etcd", processes, size=1, election_ms=1000, options=options) as cluster:
        member, now = cluster.members[0], time.time()
        claims = add_users(member)
        token, root = signer.issue(claims), signer.issue(claims | {"username": "root"})
        assert [read_with(member, token), read_with(member, f"Bearer {token}"), read_with(member, token, "other")] == [0, 0, 7]
        for change, code in [
            ({"exp": now + 600, "nbf": int(now) - 600}, 0), ({"exp": now - 5}, 16), ({"exp": "never"}, 16), ({"nbf": now + 600}, 16),
            ({"revision": claims["revision"] - 1}, 3), ({"revision": claims["revision"] + 1}, 3), ({"revision": None}, 16),
            ({"username": "nobody"}, 7), ({"username": 1}, 16),
        ]:
            assert read_with(member, signer.issue(claims | change)) == code, change

        unsigned = signer.issue(claims, "none").rpartition(".")[0] + "."
        altered = root.rpartition(".")[0] + "." + token.rpartition(".")[2]
        for invalid in (stranger.issue(claims), signer.issue(claims, "RS512"), unsigned, altered):
            assert read_with(member, invalid) == 16, invalid

        with Gateway(member.v3_port).open("auth/role/list", {}, headers={"Authorization": root}) as stream:
            assert stream.read()["roles"] == ["reader"]
        with Gateway(member.v3_port).open("auth/user/changepw", {"name": "ann", "password": "pw"}, headers={"Authorization": root}) as stream:
            stream.read()
        assert read_with(member, token) == 3


def test_a_switch_neither_ends_a_jwt_nor_revives_one(programs, upstream35, processes, folder):
    signer = Signer("RS256", folder)
    options = [f"--auth-token=jwt,pub-key={signer.public},priv-key={signer.private},sign-method=RS256"]
    with SwitchingCluster(upstream35 / "etcd", programs / "etcd", processes, size=1, options=options) as cluster:
        member = cluster.members[0]
        member.gateway.call("auth/role/add", {"name": "reader"})
        member.gateway.call("auth/role/grant", {"name": "reader", "perm": {"key": encode("k")}})
        member.gateway.call("auth/user/add", {"name": "ann", "password": "pw"})
        member.gateway.call("auth/user/grant", {"user": "ann", "role": "reader"})
        cluster.enable_access_control()
        current = int(member.gateway.call("auth/status")["authRevision"])
        tokens = [signer.issue({"username": "ann", "revision": revision}) for revision in range(1, current + 1)]

        def list_accepted():
            return [token for token in tokens if read_with(member, token) == 0]

        assert list_accepted() == tokens[-1:]
        member.stop()
        cluster.switch(member)
        assert list_accepted() == tokens[-1:]

        member.gateway.call("auth/user/changepw", {"name": "ann", "password": "new"})
        assert list_accepted() == []


@pytest.mark.parametrize(("method", "key"), [
    ("RS384", "private"), ("PS256", "public"), ("ES256", "private"), ("ES384", "public"), ("EdDSA", "private"), ("HS512", "private"),
])
def test_each_kind_of_key_verifies_a_jwt(programs, processes, folder, method, key):
    signer = Signer(method, folder)
    file = f"priv-key={signer.private}" if key == "private" else f"pub-key={signer.public}"
    with UpstreamCluster(programs / "etcd", processes, size=1, options=[f"--auth-token=jwt,{file},sign-method={method}"]) as cluster:
        member = cluster.members[0]
        token = signer.issue(add_users(member))
        assert [read_with(member, one) for one in (token, token.rpartition(".")[0] + ".AAAA")] == [0, 16]


@pytest.mark.parametrize("whose", ["programs", "upstream37"])
@pytest.mark.parametrize("key", ["", "pub-key=absent,", "pub-key=jwt.pub,"], ids=["unset", "absent", "of another kind"])
def test_an_unusable_key_stops_a_first_start(request, whose, processes, folder, key):
    Signer("ES256", folder)
    options = [f"--auth-token=jwt,{key.replace('=', f'={folder}/')}sign-method=RS256"]
    (member,) = UpstreamCluster(request.getfixturevalue(whose) / "etcd", processes, size=1, options=options).members
    member.start()
    assert member.process.wait(TIMEOUT) != 0
    assert re.search("JWT|missing key data|not a valid RSA public key", member.read_log())


def test_an_unusable_key_does_not_stop_a_member_that_has_served(programs, processes, folder):
    with UpstreamCluster(programs / "etcd", processes, size=1) as cluster:
        (member,) = cluster.members
        member.stop()
        member.options = [f"--auth-token=jwt,pub-key={Signer('ES256', folder).public},sign-method=RS256"]
        member.start()
        cluster.enable_access_control()
        assert re.search("no JWT is accepted, because .*jwt.pub has no key for RS256", member.read_log())


def test_sockets_are_client_urls_at_which_root_needs_a_user(programs, upstream35, processes, folder, monkeypatch):
    monkeypatch.chdir(folder)
    run("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", "key",
        "-out", "cert", "-subj", "/CN=root", "-addext", "subjectAltName=DNS:localhost", "-addext", "basicConstraints=CA:FALSE")
    plain, secure, peer = f"unix://{folder}/plain", "unixs://localhost:1", f"http://127.0.0.1:{free_ports(1)[0]}"
    command = ["env", "-C", folder, programs / "etcd", "-config=", "--data-dir=data", "--cert-file=cert", "--key-file=key",
               f"--listen-client-urls={plain},{secure}", f"--advertise-client-urls={plain},{secure}", f"--listen-peer-urls={peer}",
               "--trusted-ca-file=cert", "--client-cert-auth"]
    process = processes.start("etcd", *command)
    wait_for(lambda: "serving clients" in processes.read_log("etcd"), "the member serves")
    assert run("ss", "-Hltnp").count(f"pid={process.pid},") == 1, "only the peer port listens at TCP"

    at_plain = [upstream35 / "etcdctl", "--endpoints", plain]
    at_secure = [upstream35 / "etcdctl", "--endpoints", secure, "--cacert=cert", "--command-timeout=3s"]
    wait_for(lambda: f"{plain},{secure}" in run(*at_plain, "member", "list"), "the sockets are advertised")
    assert json.loads(run("curl", "-sf", "--unix-socket", "plain", "http://localhost/version"))["etcdserver"] == "3.7.5"
    assert "deadline exceeded" in run(*at_secure, "put", "k", "v", status=1)

    run(*at_plain, "user", "add", ":".join(ROOT))
    run(*at_plain, "auth", "enable")
    assert "user name is empty" in run(*at_plain, "put", "k", "v", status=1)
    assert run(*at_secure, "--cert=cert", "--key=key", "put", "k", "v") == "OK\n"

    process.kill()
    process.wait()
    processes.start("again", *command)
    wait_for(lambda: "serving clients" in processes.read_log("again"), "the member replaces its old sockets")
    assert run(*at_plain, "--user", ":".join(ROOT), "get", "k") == "k\nv\n"
