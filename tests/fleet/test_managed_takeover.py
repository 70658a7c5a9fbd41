"""From a cluster of etcd to managed TLS, as in "After a switch from etcd" of docs/security/tls.md. Needs root."""

import ssl

from fixture.fleet import Fleet, Host, connect, request
from fixture.gateway import Gateway, encode
from fixture.members import ROOT, Member
from fixture.processes import run, wait_for
from fixture.switch import SwitchingCluster, read_state


def to_command(cluster, fleet, member, plain=None):
    """Return etcd's command line with managed TLS, and https in all options but `plain`."""
    old = list(map(str, cluster.to_options(member)))
    new = [
        text if flag == plain else text.replace("http:", "https:") for flag, text in zip(["", *old], old, strict=False)
    ]
    managed = ["-tls", "managed", "-peer-secret-file", fleet.secret_file, "-roles-file", fleet.roles_file]
    return [cluster.ours, *new, *managed, "-unix-socket", fleet.folder / f"{member.name}.sock"]


def start_managed(cluster, fleet, member, *options):
    member.process = fleet.processes.start(f"{member.name}-ours", *to_command(cluster, fleet, member), *options)
    host = Host(fleet, member.name)
    fleet.members.append(host)
    return host


def test_three_members_turn_it_on_one_at_a_time(start_etcd, programs, processes, theirs):
    cluster, fleet = start_etcd(election_ms=1000), Fleet(programs, processes, 0)
    first, *others = cluster.members
    first.gateway.call("lease/grant", {"ID": 7, "TTL": 900})
    first.gateway.call("kv/put", {"key": encode("/config/a"), "value": encode("kept"), "lease": 7})
    first.gateway.call("auth/role/add", {"name": "reader"})
    cluster.enable_access_control()
    before = read_state(first.gateway)
    cluster.kill()
    assert "before the data of etcd is taken over" in run(*to_command(cluster, fleet, first), status=78)
    cluster.switch(*cluster.members)
    wait_for_voters(first.gateway, 3, "http:")

    first.stop()
    for plain in (
        "--listen-client-urls",
        "--advertise-client-urls",
        "--listen-peer-urls",
        "--initial-advertise-peer-urls",
    ):
        assert "After a switch from etcd" in run(*to_command(cluster, fleet, first, plain), status=78), plain
    assert "auto-tls" in run(*to_command(cluster, fleet, first), "--auto-tls", status=78)
    admin = start_managed(cluster, fleet, first).wait_until_served()
    cluster.wait_for_our_log(first, "role of -roles-file skipped")
    files = fleet.add_client("app", "worker")
    gateway = Gateway(first.v3_port, to_context(files), ROOT)
    for member in others:
        # Clients with a certificate and those without are both served meanwhile.
        wait_for(member.is_serving, f"{member.name} serves a password alone")
        wait_for(lambda: gateway.try_call("kv/range", {"key": "AA=="}), "the certificate is served")
        member.stop()
        start_managed(cluster, fleet, member).wait_until_served()
    wait_for_voters(gateway, 3, "https:")
    after = read_state(gateway)
    assert after == {**before, "roles": after["roles"] | before["roles"]}

    etcdctl = [
        theirs / "etcdctl",
        "--cacert",
        files / "etcd.ca",
        "--cert",
        files / "etcd.cert",
        "--key",
        files / "etcd.key",
    ]
    for member in cluster.members:
        at = [
            *etcdctl,
            "--command-timeout=30s",
            "--dial-timeout=30s",
            f"--endpoints=https://127.0.0.1:{member.v3_port}",
        ]
        assert run(*at, "get", "/config/a") == "/config/a\nkept\n"
        assert "permission denied" in run(*at, "put", "/config/a", "2", status=1)
        assert request(connect(member.v3_port), "POST", "/v3/kv/range", {"key": "AA=="})[0] == 403
        assert '"etcdserver":"3.' in request(connect(member.v3_port, files), "GET", "/version")[1]

    as_etcd = ["env", "ETCDCTL_DEFAULT_API=3", f"ETCDCTL_ENDPOINTS=unix://{admin.socket}", programs / "etcdctl"]
    assert run(*as_etcd, "get", "/config/a") == "/config/a\nkept\n"
    run(*as_etcd, "role", "grant", "reader", "--path", "/own/${host}", "--read")
    assert "/own/${host}" in run(*as_etcd, "role", "get", "reader")

    fleet.peers = ",".join(f"127.0.0.1:{member.v3_port}" for member in cluster.members)
    worker = fleet.start_worker("w1", fleet.make_token()).wait_until_served()
    assert "kept" in worker.ctl("v3", "get", "/config/a")
    wait_for(lambda: "silent" not in admin.ctl("host", "list"), "the worker reports, although the v2 API is off")
    added = Member(cluster, "m3")
    cluster.members.append(added)
    admin.ctl("member", "add", "m3", "--peer-urls", f"https://{added.peer_address}")
    start_managed(cluster, fleet, added, "--initial-cluster-state", "existing")
    wait_for_voters(gateway, 4, "https:")
    first.stop()
    assert "this cluster uses managed TLS" in run(cluster.ours, *cluster.to_options(first), status=78)


class ClusterWithPeerCa(SwitchingCluster):
    def form(self):
        self.tls = self.create_certificates()
        self.options += ["--peer-cert-file", self.cert, "--peer-key-file", self.key, "--peer-trusted-ca-file", self.ca]
        super().form()

    def to_options(self, member):
        return [str(option).replace("http:", "https:") for option in super().to_options(member)]


def test_members_with_a_peer_ca_turn_it_on_together(programs, processes, theirs):
    fleet = Fleet(programs, processes, 0)
    with ClusterWithPeerCa(theirs / "etcd", programs / "etcd", processes, election_ms=1000) as cluster:
        cluster.members[0].gateway.put("/config/a", "kept")
        cluster.kill()
        cluster.switch(*cluster.members)
        wait_for_voters(cluster.members[0].gateway, 3, "https:")
        cluster.kill()
        cluster.tls = None
        for host in [start_managed(cluster, fleet, member) for member in cluster.members]:
            host.wait_until_served()
        tls = to_context(fleet.add_client("app", "reader"))
        for member in cluster.members:
            assert Gateway(member.v3_port, tls).list("/config/") == {"/config/a": "kept"}


def to_context(files):
    tls = ssl.create_default_context(cafile=files / "etcd.ca")
    tls.load_cert_chain(files / "etcd.cert", files / "etcd.key")
    return tls


def wait_for_voters(gateway, count, scheme):
    def list_urls():
        members = (gateway.try_call("cluster/member/list") or {}).get("members", [])
        return [
            url for one in members if not one.get("isLearner") for url in one["peerURLs"] + one.get("clientURLs", [])
        ]

    wait_for(lambda: sum(url.startswith(scheme) for url in list_urls()) == 2 * count, f"{count} voters use {scheme}")
