"""Our hooks, announcers, locks and commands with a cluster of etcd 3.7 as their server."""

import json
import signal
import time

import pytest
from fixture.gateway import encode
from fixture.members import Member, UpstreamCluster
from fixture.processes import pause, run, wait_for

TTL = 15


def start_etcd(upstream37, processes, size):
    return UpstreamCluster(upstream37 / "etcd", processes, size=size, election_ms=1000)


@pytest.fixture
def single(upstream37, processes):
    with start_etcd(upstream37, processes, 1) as cluster:
        yield cluster.members[0]


def add_learner(cluster):
    learner = Member(cluster, "learner")
    learner.client_port, learner.options = learner.v3_port, ["--initial-cluster-state=existing"]
    request = {"peerURLs": [f"http://{learner.peer_address}"], "isLearner": True}
    wait_for(lambda: cluster.leader().gateway.try_call("cluster/member/add", request), "the cluster takes a learner")

    cluster.members.append(learner)
    learner.start()
    wait_for(lambda: learner.gateway.try_call("kv/range", {"key": encode("a"), "serializable": True}), "the learner serves")
    cluster.members.remove(learner)
    return learner


class Clients:
    """One of each long-running client. They try `members` in this order."""

    def __init__(self, programs, processes, members):
        self.processes, self.rendered = processes, processes.folder / "rendered"
        self.own = [programs / "etcdctl", "--endpoints", ",".join(member.url for member in members)]
        self.as_etcd = ["env", "ETCDCTL_API=3", *self.own]

        hooks = processes.folder / "hooks.d"
        hooks.mkdir(mode=0o755)
        template = {"dest": str(self.rendered), "inline": "{{ get('/app/value') }}"}
        (hooks / "app.yaml").write_text(json.dumps({"api": "v3", "key": "/app", "templates": [template], "command": ["true"]}))
        (hooks / "app.yaml").chmod(0o644)

        run(*self.as_etcd, "put", "/app/value", "first")
        lease = run(*self.as_etcd, "lease", "grant", str(TTL)).split()[1]
        run(*self.as_etcd, "put", "/held/lease", "1", "--lease", lease)
        commands = {
            "hook": [*self.own, "hook", "run", "--dir", hooks, "--state-dir", processes.folder, "app"],
            "announce": [*self.own, "announce", "--api=v3", f"--ttl={TTL}", "/held/announced", "a:80"],
            "lock": [*self.as_etcd, "lock", f"--ttl={TTL}", "/held/lock", "--", "sleep", "600"],
            "keep-alive": [*self.as_etcd, "lease", "keep-alive", lease],
        }
        self.running = {name: processes.start(name, *command) for name, command in commands.items()}
        wait_for(lambda: len(self.read_held()) == 3, "all keys are written")
        self.held = self.read_held()

    def read_held(self):
        """Return the leased keys with their revisions, which would change if one expired and was written again."""
        found = json.loads(run(*self.as_etcd, "get", "/held/", "--prefix", "-w", "json"))
        return {kv["key"]: kv["create_revision"] for kv in found["kvs"]}

    def check(self, value):
        """Check that they work for longer than the leases would last without a renewal."""
        started = time.monotonic()
        run(*self.as_etcd, "put", "/app/value", value)
        wait_for(lambda: self.rendered.exists() and self.rendered.read_text() == value, "the hook follows")

        time.sleep(max(0, started + TTL + 3 - time.monotonic()))
        assert [name for name, process in self.running.items() if process.poll() is not None] == []
        assert self.read_held() == self.held


@pytest.mark.parametrize("fault", ["stopped voter", "paused leader"])
def test_clients_outlast_a_fault_beside_a_learner(fault, programs, upstream37, processes):
    with start_etcd(upstream37, processes, 3) as cluster:
        learner = add_learner(cluster)
        victim = cluster.leader() if fault == "paused leader" else cluster.follower()
        others = [member for member in cluster.members if member is not victim]

        # A client meets the learner at its start, and again when it leaves the victim.
        clients = Clients(programs, processes, [learner, victim, learner, *others])
        wait_for(clients.rendered.exists, "the hook has started")

        if fault == "stopped voter":
            victim.stop()
            cluster.leader(without=victim)
            clients.check("second")
            return

        # First for so short that it answers the requests in its queue, as a former leader.
        victim.pause(3.5)
        victim = cluster.leader()
        pause(victim.process)
        cluster.leader(without=victim)
        clients.check("second")
        victim.process.send_signal(signal.SIGCONT)
        clients.check("third")


def test_commands_pass_over_a_learner(programs, single):
    learner = add_learner(single.cluster)
    command = [programs / "etcdctl", "--endpoints", f"{learner.url},{single.url}"]
    for number in range(10):
        for prefix in ([*command, "v3"], ["env", "ETCDCTL_API=3", *command]):
            run(*prefix, "put", "k", str(number))
            assert run(*prefix, "get", "k", "--stream") == f"k\n{number}\n"


def test_only_oxetcd_is_asked_for_fragments(programs, start_cluster):
    def read_request(member):
        member.gateway.put("k", "v")
        words = ["--debug", "--endpoints", member.url, "v3", "watch", "k", "--rev=2", "--", "false"]
        [line] = (line for line in run(programs / "etcdctl", *words, status=1).splitlines() if "/v3/watch" in line)
        return json.loads(line.partition(" -d ")[2])["create_request"]

    assert "fragment" not in read_request(start_cluster(is_upstream=True, size=1, election_ms=1000).members[0])
    assert read_request(start_cluster(size=1).members[0])["fragment"] is True


def test_an_import_notices_a_lock_with_several_holders(programs, single, folder):
    for lease in (1, 2):
        single.gateway.call("lease/grant", {"ID": lease, "TTL": 900})
    puts = [{"request_put": {"key": encode(f"/job/{lease}"), "lease": lease}} for lease in (1, 2)]
    single.gateway.call("kv/txn", {"success": puts})

    command = [programs / "etcdctl", "--endpoints", single.url]
    run(*command, "export", folder / "all")
    assert '"/job/": keys of this lock' in run(*command, "import", "--api=v3", folder / "all", status=4)
