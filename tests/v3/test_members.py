"""Forming and changing a cluster with etcd 3's options and upstream's etcdctl. `--against-upstream` checks the expectations."""

import json
import re
import shutil
import signal
import subprocess

import pytest
from fixture.gateway import Gateway, Refused, encode
from fixture.members import ROOT, Member, UpstreamCluster
from fixture.ports import free_ports
from fixture.processes import TIMEOUT, pause, wait_for

DATA_ERROR = 65


class Hosts(UpstreamCluster):
    """Hosts with etcd 3's options, which the test starts."""

    def __init__(self, program, etcdctl, processes, has_peer_tls=False, size=3):
        super().__init__(program, processes, size=0, election_ms=1000)
        self.etcdctl, self.has_peer_tls = etcdctl, has_peer_tls
        if has_peer_tls:
            self.create_certificates()
        self.members = [self.create_host(f"m{number}") for number in range(size)]
        self.members.sort(key=lambda host: host.peer_url)
        for host in self.members:
            host.variables["INITIAL_CLUSTER"] = ",".join(f"{peer.name}={peer.peer_url}" for peer in self.members)

    def create_host(self, name):
        host = Member(self, name)
        host.client_port = host.v3_port
        host.peer_url = self.to_peer_url(host.peer_port)
        host.variables = {"NAME": name, "INITIAL_ADVERTISE_PEER_URLS": host.peer_url, "ADVERTISE_CLIENT_URLS": host.url}
        return host

    def to_peer_url(self, port):
        return f"{'https' if self.has_peer_tls else 'http'}://127.0.0.1:{port}"

    def to_options(self, member):
        options = [f"--{name.lower().replace('_', '-')}={value}" for name, value in member.variables.items()]
        if self.has_peer_tls:
            options += ["--peer-cert-file", self.cert, "--peer-key-file", self.key]
            options += ["--peer-trusted-ca-file", self.ca, "--peer-client-cert-auth"]
        return [
            *options, "--data-dir", member.directory, "--listen-client-urls", member.url,
            "--listen-peer-urls", member.peer_url, "--election-timeout", str(self.election_ms),
        ]

    def run(self, host, *arguments):
        """Return the output of a `member` command, or its error."""
        login = [f"--user={':'.join(self.login)}"] if self.login else []
        timeouts = [f"--dial-timeout={TIMEOUT}s", f"--command-timeout={TIMEOUT}s"]
        command = [self.etcdctl, "--endpoints", host.url, *timeouts, *login, "member", *arguments]
        done = subprocess.run(command, capture_output=True, text=True, timeout=2 * TIMEOUT, check=False)
        return done.stderr.splitlines()[-1].removeprefix("Error: etcdserver: ") if done.returncode else done.stdout

    def expect(self, pattern, host, *arguments):
        """Run a `member` command, again while a member has only just connected or caught up."""

        def attempt():
            output = self.run(host, *arguments)
            found = re.match(pattern, output, re.DOTALL)
            assert found or re.search("unhealthy cluster|in sync with leader|not enough started", output), output
            return found

        return wait_for(attempt, f"{arguments} prints {pattern}")

    def list(self, at):
        """Return the columns of `member list` by peer URL."""
        rows = [line.split(", ") for line in self.run(at, "list").splitlines()]
        return {row[3]: row for row in rows}

    def add(self, at, host, *options):
        """Add a host, give it the variables that etcdctl prints, and return its id."""
        added = self.expect(r"Member +(\w+) added.*", at, "add", host.name, f"--peer-urls={host.peer_url}", *options)
        host.variables |= dict(re.findall(r'ETCD_(\w+)="(.*)"', added[0]))
        return added[1]

    def start(self, *hosts):
        for host in hosts:
            host.start()
        for host in hosts:
            wait_for(host.is_serving, f"{host.name} serves")

    def wait_until_listed(self, at, host, member_id, is_learner=False):
        row = [member_id, "started", host.name, host.peer_url, host.url, str(is_learner).lower()]
        wait_for(lambda: self.list(at).get(host.peer_url) == row, f"the members include {row}")


@pytest.fixture
def create_hosts(pytestconfig, programs, processes):
    def create(tools, **options):
        server = tools if pytestconfig.getoption("against_upstream") else programs
        return Hosts(server / "etcd", tools / "etcdctl", processes, **options)

    return create


def test_a_majority_forms_and_a_late_host_joins_after_auth_enable(create_hosts, upstream):
    """With a peer CA, and etcdctl 3.4. The host with the lowest address is the late one."""
    hosts = create_hosts(upstream, has_peer_tls=True)
    late, second, third = hosts.members
    hosts.start(third, second)
    second.gateway.put("/a", "1")
    for path, request in [("user/add", dict(zip(("name", "password"), ROOT))), ("role/add", {"name": "root"})]:
        second.gateway.try_call(f"auth/{path}", request, TIMEOUT)
    second.gateway.call("auth/user/grant", {"user": "root", "role": "root"})
    second.gateway.call("auth/enable")
    hosts.login = ROOT
    anonymous = Gateway(third.v3_port)
    with pytest.raises(Refused, match="user name is empty"):
        Gateway(second.v3_port).call("cluster/member/list")
    as_patroni = {"Authorization": "expired.1", "User-Agent": "Patroni/4.0.7"}
    with anonymous.open("cluster/member/list", {}, headers=as_patroni) as stream:
        assert len(stream.read()["members"]) == 3
    with pytest.raises(Refused, match="user name is empty"):
        Gateway(second.v3_port).call("cluster/member/add", {"peerURLs": ["http://127.0.0.1:1"]})

    late_id = hosts.list(second)[late.peer_url][0]
    assert hosts.run(second, "remove", hosts.list(second)[third.peer_url][0]) == "unhealthy cluster"
    hosts.start(late)
    hosts.wait_until_listed(third, late, late_id)
    assert late.gateway.list("/") == {"/a": "1"}

    # A failed member is replaced under the same name and URL.
    late.kill()
    shutil.rmtree(late.directory)
    hosts.expect(f"Member +{late_id} removed", second, "remove", late_id)
    new_id = hosts.add(third, late)
    hosts.start(late)
    hosts.wait_until_listed(second, late, new_id)
    assert late.gateway.list("/") == {"/a": "1"}


@pytest.fixture
def hosts(create_hosts, upstream35):
    """Three running members with the key /a."""
    hosts = create_hosts(upstream35)
    hosts.start(*hosts.members)
    hosts.leader().gateway.put("/a", "1")
    return hosts


def test_a_member_that_has_not_started(hosts):
    at = hosts.follower()
    own_id = hosts.list(at)[at.peer_url][0]
    first, second, third = map(hosts.to_peer_url, free_ports(3))
    hosts.expect("Peer URLs already exists", at, "add", "x", f"--peer-urls={at.peer_url}")
    assert hosts.run(at, "promote", own_id) == "can only promote a learner member"
    for arguments in (["remove", "1"], ["promote", "1"], ["update", "1", f"--peer-urls={first}"]):
        assert hosts.run(at, *arguments) == "member not found"
    with pytest.raises(Refused, match="given member URLs are invalid"):
        at.gateway.call("cluster/member/add", {"peerURLs": ["127.0.0.1:1"]})

    added = hosts.expect(r"Member +(\w+) added", at, "add", "x", f"--peer-urls={first}")[1]
    assert hosts.list(at)[first] == [added, "unstarted", "", first, "", "false"]
    # Three voters are a majority of five, but not of six.
    other = hosts.expect(r"Member +(\w+) added", at, "add", "y", f"--peer-urls={second}")[1]
    assert hosts.run(at, "add", "z", "--learner", f"--peer-urls={third}") == "unhealthy cluster"
    hosts.expect(f"Member +{other} removed", at, "remove", other)
    assert hosts.run(at, "update", added, f"--peer-urls={at.peer_url}") == "Peer URLs already exists"
    hosts.expect(f"Member +{added} updated", at, "update", added, f"--peer-urls={second},{third}")
    assert hosts.list(at)[f"{second},{third}"][:2] == [added, "unstarted"]
    hosts.expect(f"Member +{added} removed", at, "remove", added)
    assert hosts.run(at, "remove", added) == "member not found"
    assert len(hosts.list(at)) == 3


def test_a_learner_is_promoted(hosts):
    leader, at = hosts.leader(), hosts.follower()
    host = hosts.create_host("m3")
    added = hosts.add(at, host, "--learner")
    assert hosts.list(at)[host.peer_url] == [added, "unstarted", "", host.peer_url, "", "true"]
    assert hosts.run(at, "promote", added) == "can only promote a learner member which is in sync with leader"
    assert hosts.run(at, "add", "y", "--learner", "--peer-urls=http://127.0.0.1:1") == "too many learner members in cluster"

    stranger = hosts.create_host("m4")
    stranger.variables["INITIAL_CLUSTER"] = f"{leader.name}={leader.peer_url},m4={stranger.peer_url}"
    stranger.variables["INITIAL_CLUSTER_STATE"] = "existing"
    stranger.start()
    host.start()
    assert stranger.process.wait(TIMEOUT) == 1
    hosts.wait_until_listed(at, host, added, is_learner=True)
    wait_for(lambda: host.gateway.try_call("kv/range", {"key": "L2E=", "serializable": True}), "the learner serves")
    leader.gateway.put("/b", "2")
    assert host.gateway.call("maintenance/status")["isLearner"]
    hosts.expect(f"Member +{added} promoted", at, "promote", added)
    hosts.wait_until_listed(at, host, added)
    wait_for(host.is_serving, "the new voter serves")
    assert f"{int(host.gateway.call('maintenance/status')['header']['member_id']):x}" == added
    assert host.gateway.list("/") == {"/a": "1", "/b": "2"}


def add_voter(hosts, at):
    host = hosts.create_host("m3")
    added = hosts.add(at, host)
    hosts.start(host)
    host.wait_until_voting()
    hosts.wait_until_listed(at, host, added)
    hosts.members.append(host)
    return host


def test_a_member_gets_other_urls(hosts):
    """Its `initial-advertise-peer-urls` stays as it was."""
    at = hosts.follower()
    host = add_voter(hosts, at)
    member_id = hosts.list(at)[host.peer_url][0]
    host.peer_url = hosts.to_peer_url(*free_ports(1))
    hosts.expect(f"Member +{member_id} updated", at, "update", member_id, f"--peer-urls={host.peer_url}")
    hosts.wait_until_listed(host, host, member_id)
    assert host.gateway.list("/") == {"/a": "1"}
    host.stop()
    second_url = f"http://localhost:{host.v3_port}"
    host.variables["ADVERTISE_CLIENT_URLS"] = f"{second_url},{host.url}"
    hosts.start(host)
    row = [member_id, "started", host.name, host.peer_url, f"{host.url},{second_url}", "false"]
    wait_for(lambda: hosts.list(at).get(host.peer_url) == row, "both client URLs are listed")


def test_removals_keep_the_quorum(hosts):
    add_voter(hosts, hosts.leader())
    leader, follower = hosts.leader(), hosts.follower()
    ids = {host: hosts.list(leader)[host.peer_url][0] for host in hosts.members}
    hosts.expect(f"Member +{ids[leader]} removed", follower, "remove", ids[leader])
    assert leader.process.wait(TIMEOUT) == 0
    hosts.members.remove(leader)
    hosts.wait_until_serving()

    first, second, dead = hosts.members
    dead.kill()
    wait_for(first.is_serving, "two of three serve")
    assert hosts.run(first, "add", "x", f"--peer-urls={leader.peer_url}") == "unhealthy cluster"
    assert hosts.run(first, "remove", ids[second]) == "unhealthy cluster"
    hosts.expect(f"Member +{ids[dead]} removed", first, "remove", ids[dead])
    dead.start()
    dead.process.wait(TIMEOUT)
    assert set(hosts.list(first)) == {first.peer_url, second.peer_url}


def test_members_are_added_beside_a_dead_one(programs, upstream35, processes):
    hosts = Hosts(programs / "etcd", upstream35 / "etcdctl", processes, size=4)
    hosts.start(*hosts.members)
    for host in hosts.members:
        host.wait_until_voting()
    dead = hosts.follower()
    dead.kill()
    hosts.members.remove(dead)
    at = hosts.follower()
    wait_for(at.is_serving, "three of four serve")
    at.gateway.put("/a", "1")

    for name, options in ("voter", []), ("learner", ["--learner"]):
        host = hosts.create_host(name)
        added = hosts.add(at, host, *options)
        hosts.start(host)
        hosts.wait_until_listed(at, host, added, is_learner=bool(options))
        assert host.gateway.list("/") == {"/a": "1"}


def run_ours(programs, at, *arguments):
    login = ["-u", ":".join(at.cluster.login)] if at.cluster.login else []
    command = [programs / "etcdctl", "-C", at.url, *login, *arguments]
    return subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT, check=True)


def list_states(programs, at):
    """Return the states that our own `member list` shows, by id."""
    return {row["id"]: row["state"] for row in json.loads(run_ours(programs, at, "-o", "json", "member", "list").stdout)}


def test_a_single_member_with_our_options_grows_with_those_of_etcd(programs, upstream35, processes):
    """As after an installation, which starts a member. Nobody is removed for silence, and a secret stays necessary."""
    hosts = Hosts(programs / "etcd", upstream35 / "etcdctl", processes, size=1)
    first, second, third = hosts.members[0], hosts.create_host("m1"), hosts.create_host("m2")
    own = ["-addr", f"127.0.0.1:{first.v3_port}", "-peer-addr", first.peer_address, "-cluster-remove-delay", "2"]
    first.process = processes.start("m0", hosts.program, "-name", "m0", "-data-dir", first.directory, *own)
    wait_for(first.is_serving, "it serves")
    first.stop()
    hosts.start(first)
    hosts.enable_access_control()
    second_id = hosts.add(first, second)
    hosts.start(second)

    secret = hosts.folder / "secret"
    secret.write_text("0123456789abcdef" * 4)
    secret.chmod(0o600)
    for host in (first, second):
        host.stop()
        host.options = ["-peer-secret-file", secret]
    hosts.start(first, second)
    third_id = hosts.add(second, third, "--learner")
    wait_for(lambda: third_id in list_states(programs, first), "the first member has applied the addition")
    assert list_states(programs, first)[third_id] == "unstarted"
    third.start()
    assert third.process.wait(TIMEOUT) == 1
    assert "give all members and this host the same secret" in third.read_log()
    third.options = first.options
    hosts.start(third)
    hosts.wait_until_listed(first, third, third_id, is_learner=True)
    assert list_states(programs, first)[third_id] == "learner"
    doctor = [programs / "etcdctl", "-C", first.url, "-u", ":".join(ROOT), "doctor"]
    report = subprocess.run(doctor, capture_output=True, text=True, timeout=TIMEOUT, check=False)
    assert "2 of 2 members are up" in report.stdout, report
    hosts.expect(f"Member +{third_id} promoted", second, "promote", third_id)

    third.kill()
    wait_for(first.is_serving, "two of three serve")
    lease = first.gateway.call("lease/grant", {"TTL": 4})["ID"]
    wait_for(lambda: first.gateway.call("lease/timetolive", {"ID": lease}).get("TTL") == "-1", "removeDelay is over")
    hosts.start(third)
    hosts.wait_until_listed(first, third, third_id)

    # A member that removes itself responds, and does not come back.
    hosts.expect(f"Member +{second_id} removed", second, "remove", second_id)
    assert second.process.wait(TIMEOUT) == 0
    second.start()
    assert second.process.wait(TIMEOUT) == DATA_ERROR
    assert f"empty {second.directory}," in second.read_log()
    assert second.read_log().count("this member was removed from its cluster") == 2
    assert set(hosts.list(first)) == {first.peer_url, third.peer_url}


def test_a_founder_serves_only_with_a_majority_and_yields_to_a_lower_one(programs, upstream35, processes):
    hosts = Hosts(programs / "etcd", upstream35 / "etcdctl", processes)
    lowest, middle, highest = hosts.members
    # The highest host waits for another cluster: it counts for the majority, and joins no founder.
    listed = highest.variables["INITIAL_CLUSTER"]
    highest.variables["INITIAL_CLUSTER"] = f"{highest.name}={highest.peer_url},x={hosts.to_peer_url(*free_ports(1))}"
    highest.variables["INITIAL_CLUSTER_STATE"] = "existing"
    highest.start()
    for host in (middle, lowest):
        host.start()
        wait_for(lambda host=host: "waiting for a majority" in host.read_log(), f"{host.name} founds a cluster")
        assert not host.is_serving()
        pause(host.process)
    for host in (middle, lowest):
        host.process.send_signal(signal.SIGCONT)
    wait_for(middle.is_serving, "the higher founder joins the lower one without a restart")
    assert "giving up this empty cluster" in middle.read_log()
    assert "two clusters" not in lowest.read_log() + middle.read_log()
    highest.kill()
    highest.variables["INITIAL_CLUSTER"] = listed
    hosts.start(highest)
    lowest.gateway.put("/a", "1")
    assert middle.gateway.list("/") == highest.gateway.list("/") == {"/a": "1"}


def test_hosts_that_have_not_joined_count_for_the_quorum(programs, upstream35, processes):
    hosts = Hosts(programs / "etcd", upstream35 / "etcdctl", processes, size=5)
    first, second, third, fourth, fifth = hosts.members
    # The third host counts for the founding, and joins nobody.
    listed = dict(third.variables)
    third.variables["INITIAL_CLUSTER"] = f"{third.name}={third.peer_url},x={hosts.to_peer_url(*free_ports(1))}"
    third.variables["INITIAL_CLUSTER_STATE"] = "existing"
    for host in (third, first, second):
        host.start()
    wait_for(lambda: "waiting for a majority" in second.read_log(), "the second host has the data")
    # The loss of a host that has joined does not stop the forming.
    for host in (second, third):
        host.kill()
        shutil.rmtree(host.directory)
    third.variables = listed
    hosts.start(second, third)
    wait_for(first.is_serving, "three of five serve")
    first.gateway.put("/a", "1")

    leader = next(host for host in (first, second, third) if host.is_leader())
    follower, dead = (host for host in (first, second, third) if host is not leader)
    assert hosts.run(leader, "remove", hosts.list(leader)[dead.peer_url][0]) == "unhealthy cluster"
    dead.kill()
    for host in (leader, follower):
        assert not host.gateway.try_call("kv/put", {"key": encode("/a"), "value": encode("1")}, timeout=0.5)
        assert not host.gateway.try_call("kv/range", {"key": encode("/a")}, timeout=0.5)
    hosts.start(fourth)
    follower.gateway.put("/b", "2")
    assert fourth.gateway.list("/") == {"/a": "1", "/b": "2"}

    ids = {url: row[0] for url, row in hosts.list(leader).items()}
    assert run_ours(programs, follower, "member", "remove", ids[fifth.peer_url]).stderr == ""
    assert "it exits" in run_ours(programs, follower, "member", "remove", dead.name).stderr
    assert set(hosts.list(follower)) == {leader.peer_url, follower.peer_url, fourth.peer_url}


def test_a_longer_list_keeps_a_member_that_has_only_users(create_hosts, upstream35):
    hosts = create_hosts(upstream35, size=1)
    host, other = hosts.members[0], hosts.create_host("m1")
    hosts.start(host)
    hosts.enable_access_control()
    host.stop()
    host.variables["INITIAL_CLUSTER"] += f",m1={other.peer_url}"
    hosts.start(host)
    assert host.gateway.call("auth/user/list")["users"] == ["root"]
    with pytest.raises(Refused, match="user name is empty"):
        Gateway(host.v3_port).put("/a", "1")


def test_peer_urls_change_by_member_update_and_their_scheme_on_all_hosts_at_once(programs, upstream35, processes):
    hosts = Hosts(programs / "etcd", upstream35 / "etcdctl", processes)
    at, named, moved = hosts.members
    hosts.start(*hosts.members)
    for host in hosts.members:
        host.wait_until_voting()
    ids = {host: hosts.list(at)[host.peer_url][0] for host in hosts.members}

    def update(host, urls):
        return hosts.run(at, "update", ids[host], f"--peer-urls={urls}")

    assert "has one peer URL" in update(moved, f"{moved.peer_url},http://127.0.0.1:1")
    assert "stop all members" in update(moved, moved.peer_url.replace("http", "https"))
    moved.stop()
    moved.peer_url = hosts.to_peer_url(*free_ports(1))
    assert "updated" in update(moved, moved.peer_url)
    hosts.start(moved)
    by_name = named.peer_url.replace("127.0.0.1", "localhost")
    assert "updated" in update(named, by_name)
    wait_for(lambda: by_name in hosts.list(named), "the member has applied its new URL")
    named.stop()
    hosts.start(named)
    assert f"used={by_name}" in named.read_log().replace('"', "")
    assert set(hosts.list(named)) == {at.peer_url, by_name, moved.peer_url}

    hosts.has_peer_tls = True
    hosts.create_certificates()
    for host in hosts.members:
        host.stop()
        host.peer_url = host.variables["INITIAL_ADVERTISE_PEER_URLS"] = host.peer_url.replace("http", "https")
    for host in hosts.members:
        host.variables["INITIAL_CLUSTER"] = ",".join(f"{peer.name}={peer.peer_url}" for peer in hosts.members)
    hosts.start(*hosts.members)
    for host in hosts.members:
        hosts.wait_until_listed(at, host, ids[host])


def test_a_member_of_a_cluster_with_our_options_rejoins_with_those_of_etcd(programs, upstream35, processes):
    hosts = Hosts(programs / "etcd", upstream35 / "etcdctl", processes, size=2)
    first, second = hosts.members
    own = ["-addr", f"127.0.0.1:{first.v3_port}", "-peer-addr", first.peer_address, "-cluster-sync-interval", "1"]
    first.process = processes.start(first.name, hosts.program, "-name", first.name, "-data-dir", first.directory, *own)
    wait_for(first.is_serving, "it serves")
    hosts.start(second)
    assert "becomes a standby" in run_ours(programs, first, "member", "remove", second.name).stderr
    wait_for(lambda: second.read_log().count("serving clients") == 2, "it has joined again")


def test_a_reinstalled_founder_joins_the_returning_members_without_a_restart(start_cluster):
    cluster = start_cluster(election_ms=1000)
    first, *others = cluster.members
    first.gateway.put("/a", "1")
    for member in cluster.members:
        member.kill()

    # Without a process of another member, the options name no peers.
    shutil.rmtree(first.directory)
    for member in others:
        member.process = None
    first.start()
    wait_for(first.is_voter, "the reinstalled host founds a cluster")

    for member in others:
        member.start()
    wait_for(lambda: "giving up this empty cluster" in first.read_log(), "it gives way")
    wait_for(first.is_serving, "it serves again")
    assert first.gateway.list("/") == {"/a": "1"}
