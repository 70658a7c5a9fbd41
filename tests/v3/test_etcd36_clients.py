"""The options, response fields and flags of etcd 3.6, and etcd's names and endpoints."""

import json
import subprocess

import pytest
from fixture.gateway import Gateway, Refused
from fixture.members import ROOT, UpstreamCluster
from fixture.ports import free_ports
from fixture.processes import run, wait_for

KUBEADM = ["--feature-gates=InitialCorruptCheck=true", "--watch-progress-notify-interval=100ms", "--snapshot-count=10000"]
URLS = "--listen-client-urls=http://127.0.0.1:2379"


def as_etcd(programs, endpoint, *words, status=0):
    return run("env", "ETCDCTL_DEFAULT_API=3", programs / "etcdctl", "--endpoints", endpoint, *words, status=status)


@pytest.fixture(scope="module")
def member(programs, shared_processes):
    socket = shared_processes.folder / "socket"
    options = [*KUBEADM, "--quota-backend-bytes=123456789", f"--unix-socket={socket}"]
    with UpstreamCluster(programs / "etcd", shared_processes, size=1, options=options) as cluster:
        yield cluster.members[0]


@pytest.fixture
def configure(programs, folder):
    def print_config(*flags, status=0):
        command = [programs / "etcd", "-config=", "-print-config", *flags]
        done = subprocess.run(command, capture_output=True, text=True, check=False, cwd=folder)
        assert done.returncode == status, done.stderr
        return done.stdout + done.stderr

    return print_config


def test_feature_gates_warn_unless_they_protect(configure):
    said = configure(URLS, "--feature-gates=LeaseCheckpoint=true, SetMemberLocalAddr=true,Later=true,Off=false,Bare")
    assert [line.split('"')[1] for line in said.splitlines() if "is ignored" in line] == ["SetMemberLocalAddr", "Later", "Bare"]
    assert "security gate" in configure(URLS, "--feature-gates=StrictClientCerts=true", status=78)


def test_v3_discovery_stops_a_first_start(configure, folder):
    file = folder / "etcd.yaml"
    file.write_text("discovery-config: {token: t, client: {endpoints: ['127.0.0.1:1'], secure: {cacert: ca.crt}}}")
    assert "initial-cluster or discovery instead" in configure(f"--config-file={file}", status=78)
    assert "does not apply" in configure("--discovery=https://127.0.0.1:1/t", "--discovery-cacert=ca.crt", status=78)


def test_yaml_is_read_and_its_password_is_not_printed(configure, folder):
    file = folder / "etcd.yaml"
    file.write_text("max-learners: 2\npeer-transport-security: {skip-client-san-verification: true}\n"
                    "discovery-config: {client: {secure: null, auth: {username: u, password: hunter2}}}\n")
    said = configure(f"--config-file={file}")
    assert "ETCD_MAX_LEARNERS='2'" in said and "unknown" not in said and "hunter2" not in said


def test_the_progress_interval_is_honoured(member):
    with member.gateway.open("watch", {"create_request": {"key": "cQ==", "progress_notify": True}}) as stream:
        assert stream.read()["created"]
        assert set(stream.read()) == {"header"}


def test_max_learners_is_honoured_at_a_follower(programs, processes):
    with UpstreamCluster(programs / "etcd", processes, size=2, options=["--max-learners=2"]) as cluster:
        *allowed, surplus = ({"peerURLs": [f"http://127.0.0.1:{port}"], "isLearner": True} for port in free_ports(3))
        gateway = cluster.follower().gateway
        for learner in allowed:
            gateway.call("cluster/member/add", learner)
        with pytest.raises(Refused, match="too many learner"):
            gateway.call("cluster/member/add", surplus)


def test_responses_have_the_new_fields(programs, member):
    status = json.loads(as_etcd(programs, member.url, "endpoint", "status", "-w", "json"))[0]["Status"]
    assert (status["storageVersion"], status["dbSizeQuota"], status["downgradeInfo"]) == ("3.7.0", 123456789, {})
    gateway = member.gateway
    assert gateway.call("maintenance/status")["dbSizeQuota"] == "123456789"
    old, new = (gateway.put("hashed", value)["header"]["revision"] for value in "ab")
    assert [gateway.call("maintenance/hashkv", {"revision": at})["hash_revision"] for at in (old, 0)] == [old, new]
    assert gateway.call("maintenance/snapshot")["version"] == "3.7.0"
    assert run("curl", "-sf", f"{member.url}/readyz/non_learner?verbose") == "[+]non_learner ok\nok\n"


def test_get_filters_by_revision(programs, member):
    first, second, third = (member.gateway.put(f"f/{key}", key)["header"]["revision"] for key in "aba")
    for flag, revision, value in [("min-mod", third, "a"), ("max-mod", second, "b"),
                                  ("min-create", second, "b"), ("max-create", first, "a")]:
        assert as_etcd(programs, member.url, "get", "f/", "--prefix", f"--{flag}-rev={revision}") == f"f/{value}\n{value}\n"


def test_messages_are_limited(programs, member):
    put = ["put", "long", "v" * 500]
    assert "larger than max" in as_etcd(programs, member.url, "--max-request-bytes=100", *put, status=1)
    assert not member.gateway.list("long")
    as_etcd(programs, member.url, "--max-request-bytes=0", *put)
    assert "larger than max" in as_etcd(programs, member.url, "--max-recv-bytes=100", "get", "long", status=1)


def test_members_are_listed_without_a_quorum(programs, start_cluster):
    one, other = start_cluster(size=2).members
    other.kill()
    assert other.name in as_etcd(programs, one.url, "member", "list", "--consistency=s")


def test_downgrade_names_the_way_back(programs, member):
    assert "export and import" in as_etcd(programs, member.url, "downgrade", "enable", "3.4", status=1)


@pytest.mark.parametrize(("line", "advice"), [
    ("etcdctl check perf", "etcd's own etcdctl"), ("etcdctl make-mirror --prefix a b", "etcd's own etcdctl"),
    ("etcdctl defrag --data-dir d", "etcdutl defrag"), ("etcdctl -d a.invalid get k", "--endpoints"),
    ("etcdutl migrate --data-dir d", "export and import"),
    ("etcdutl completion bash", "etcdctl completion"),
])
def test_a_missing_command_names_what_to_use(programs, line, advice):
    program, *words = line.split()
    assert advice in run("env", "ETCDCTL_DEFAULT_API=3", programs / program, *words, status=1)


@pytest.mark.parametrize("form", [":PORT", "http://:PORT", "http://127.0.0.1:PORT/v3/?a=b", "unix:socket", "unix://socket"])
def test_endpoints_are_read_as_by_etcd(programs, upstream35, member, shared_processes, monkeypatch, form):
    monkeypatch.chdir(shared_processes.folder)
    member.gateway.put("form", form)
    endpoint = form.replace("PORT", str(member.v3_port))
    assert as_etcd(programs, endpoint, "get", "form") == as_etcd(upstream35, endpoint, "get", "form") == f"form\n{form}\n"


def test_tls_at_a_socket_verifies_the_name_of_its_file(programs, upstream35, processes, folder, monkeypatch):
    monkeypatch.chdir(folder)
    run("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", "key",
        "-out", "cert", "-subj", "/CN=etcd", "-addext", "subjectAltName=DNS:localhost")
    url = "unixs://localhost:1"
    processes.start("etcd", "env", "-C", folder, upstream35 / "etcd", f"--listen-client-urls={url}",
                    f"--advertise-client-urls={url}", "--listen-peer-urls=unix://peer:1", "--cert-file=cert", "--key-file=key",
                    "--trusted-ca-file=cert")
    wait_for(lambda: "serving client traffic" in processes.read_log("etcd"), "etcd serves")
    assert "check --cert and --key" in as_etcd(programs, url, "--cacert=cert", "--command-timeout=2s", "get", "k", status=1)
    tls = ["--cacert=cert", "--cert=cert", "--key=key"]
    for form in [url, "unixs:localhost:1", f"unixs://{folder}/localhost:1"]:
        assert as_etcd(programs, form, *tls, "put", "k", "v") == "OK\n"
    assert as_etcd(programs, url, *tls, "endpoint", "status", "--cluster").startswith(url)
    (folder / "other").symlink_to("localhost:1")
    assert "certificate is not valid" in as_etcd(programs, "unixs:other", "--cacert=cert", "get", "k", status=1)


@pytest.fixture(scope="module")
def secured(start_shared_cluster):
    cluster = start_shared_cluster(size=1)
    cluster.enable_access_control()
    return cluster.members[0]


@pytest.mark.parametrize("name", ["team/ro", "x/../root", "..", "spiffe://a/b %2F\tü" + "n" * 200, "guest"], ids=range(5))
def test_any_name_is_managed_by_both_apis(programs, secured, name):
    secured.gateway.call("auth/role/add", {"name": name})
    secured.gateway.call("auth/role/grant", {"name": name, "perm": {"permType": "READWRITE", "key": "aw=="}})
    secured.gateway.call("auth/user/add", {"name": name, "password": "pw"})
    secured.gateway.call("auth/user/grant", {"user": name, "role": name})
    user = Gateway(secured.v3_port, login=(name, "pw"))
    user.put("k", "v")
    assert user.call("maintenance/status")["version"]
    with pytest.raises(Refused, match="user name is empty"):
        Gateway(secured.v3_port).put("k", "v")
    own = [programs / "etcdctl", "-C", secured.client_url, "-u", ":".join(ROOT), "-o", "json"]
    assert json.loads(run(*own, "user", "get", name))["roles"][0]["role"] == name
    run(*own, "user", "remove", name)
    run(*own, "role", "remove", name)
    assert secured.gateway.call("auth/user/list")["users"] == ["root"]
    assert name not in secured.gateway.call("auth/role/list").get("roles", [])


@pytest.mark.parametrize(("default", "flags", "is_v3"), [(3, [], True), (3, ["--api=v2"], False), (2, [], False)])
def test_a_new_hook_has_the_keyspace_of_get(programs, default, flags, is_v3):
    text = run("env", f"ETCDCTL_DEFAULT_API={default}", programs / "etcdctl", "hook", "new", "web", "--print", *flags)
    assert ("\napi: v3\n" in text) == is_v3


@pytest.mark.parametrize("flags", [[], ["--api=v2"]])
def test_announce_keeps_v2_and_says_so(programs, processes, start_cluster, flags):
    command = [programs / "etcdctl", "-C", start_cluster(size=1).members[0].client_url]
    processes.start("announce", "env", "ETCDCTL_DEFAULT_API=3", *command, "announce", "/web", "a:80", *flags)
    wait_for(lambda: "/web" in run(*command, "ls"), "the key is announced")
    assert ("announcing a v2 key" in processes.read_log("announce")) == (not flags)
