"""Two Patroni with PostgreSQL on three members with TLS and access control, behind an HAProxy that a hook configures."""

import contextlib
import itertools
import json
import threading
import time

import pytest
from fixture.gateway import Gateway, Refused, to_range
from fixture.patroni import FAILOVER_TIMEOUT, RETRY_TIMEOUT, TTL, WITH_DAEMONS, Patroni, query, write
from fixture.ports import free_ports
from fixture.processes import kill_tree, wait_for

PREFIX = "/service/pg/"
USER = ("patroni", "patroni-secret")

TEMPLATE = """\
defaults
  mode tcp
  timeout connect 10s
  timeout client 1m
  timeout server 1m
listen primary
  bind 127.0.0.1:{{ env('PORT') }}
  {%- set leader = get('/service/pg/leader', '') %}
  {%- if leader is name and exists('/service/pg/members/' ~ leader) %}
  {%- set address = json(get('/service/pg/members/' ~ leader)).conn_url.split('/')[2] %}
  {%- if address is address %}
  server {{ leader }} {{ address }}
  {%- endif %}
  {%- endif %}
"""


class Sampler(contextlib.AbstractContextManager):
    """Writes to each server all the time, and records which of them accepted each write."""

    def __init__(self, servers):
        self.commits, self.is_stopped = [], threading.Event()
        self.threads = [threading.Thread(target=self.sample, args=(server,), daemon=True) for server in servers]
        for thread in self.threads:
            thread.start()

    def __exit__(self, *_):
        self.is_stopped.set()
        for thread in self.threads:
            thread.join()

    def sample(self, server):
        while not self.is_stopped.wait(0.1):
            if write(server.port):
                self.commits.append(server.name)

    def list_primaries(self):
        """Return the servers in the order of their commits. Two primaries at one time would alternate."""
        return [name for name, _ in itertools.groupby(self.commits)]


def add_limited_user(cluster):
    gateway = cluster.leader().gateway
    gateway.call("auth/role/add", {"name": USER[0]})
    gateway.call("auth/role/grant", {"name": USER[0], "perm": {"permType": "READWRITE", **to_range(PREFIX)}})
    gateway.call("auth/user/add", {"name": USER[0], "password": USER[1]})
    gateway.call("auth/user/grant", {"user": USER[0], "role": USER[0]})
    cluster.enable_access_control()
    with pytest.raises(Refused, match="permission denied"):
        Gateway(gateway.port, cluster.tls, USER).put("/service/other", "1")


def start_proxy(cluster, programs, processes):
    """Start the hook, which starts HAProxy, and return the port of HAProxy."""
    folder, [port] = processes.folder, free_ports(1)
    config, pid, hooks = folder / "haproxy.cfg", folder / "haproxy.pid", folder / "hooks.d"
    hooks.mkdir(mode=0o755)
    (hooks / "primary.yaml").write_text(json.dumps({
        "api": "v3",
        "key": PREFIX,
        "environment": {"PORT": str(port)},
        "templates": [{"dest": str(config), "inline": TEMPLATE, "check": ["/usr/sbin/haproxy", "-c", "-f", "{{path}}"]}],
        # Not a signal, which HAProxy ignores during the previous reload. A failover causes two in quick succession.
        "command": f"/usr/sbin/haproxy -D -f {config} -p {pid} -sf $(cat {pid})",
        "wait": {"min": "100ms", "max": 1},
    }))
    (hooks / "primary.yaml").chmod(0o644)
    pid.touch()
    processes.start(
        "hook", "unshare", "--map-current-user", *WITH_DAEMONS,
        programs / "etcdctl", "--endpoints", ",".join(member.url for member in cluster.members),
        "--ca-file", cluster.ca, "--username", ":".join(USER),
        "hook", "run", "--dir", hooks, "--state-dir", folder, "primary",
    )
    return port


def test_failover(start_cluster, programs, processes):
    cluster = start_cluster(has_tls=True, election_ms=1000)
    add_limited_user(cluster)
    proxy = start_proxy(cluster, programs, processes)
    hosts = [f"127.0.0.1:{member.v3_port}" for member in cluster.members]
    etcd3 = {"hosts": hosts, "protocol": "https", "cacert": str(cluster.ca), "username": USER[0], "password": USER[1]}
    first = Patroni("first", etcd3, processes)
    wait_for(lambda: write(proxy) == first.port, "HAProxy reaches the first primary", FAILOVER_TIMEOUT)
    second = Patroni("second", etcd3, processes)

    with Sampler([first, second]) as sampler:
        # The loss of the members' leader alone changes nothing, also once a lease that is not renewed would have ended.
        streaming = "select count(*) from pg_stat_replication where state = 'streaming'"
        wait_for(lambda: query(first.port, streaming), "the replica streams", FAILOVER_TIMEOUT)
        started = query(first.port, "select pg_postmaster_start_time()")
        leader = cluster.leader()
        leader.kill()
        cluster.leader()
        time.sleep(TTL + 2)
        assert query(first.port, "select pg_postmaster_start_time()") == started, "the primary was restarted"
        assert "demot" not in processes.read_log("first").lower()
        assert write(proxy) == first.port
        leader.start()
        cluster.wait_until_serving()

        created = "select lo_from_bytea(0, 'kept')"
        kept = f"select lo_get({query(first.port, created)})"
        wait_for(lambda: query(second.port, kept) == b"kept", "the replica has the data")
        leader = cluster.leader()
        kill_tree(first.process)
        leader.kill()
        failed = time.monotonic()
        wait_for(lambda: write(proxy) == second.port, "HAProxy reaches the second primary", FAILOVER_TIMEOUT)
        # A primary that was only cut off would still accept writes before that.
        assert time.monotonic() - failed > RETRY_TIMEOUT
        assert query(second.port, kept) == b"kept"

        # The old primary returns with its data, and must not accept a write.
        first.start()
        wait_for(lambda: query(first.port, "select pg_is_in_recovery()"), "the old primary is a replica", FAILOVER_TIMEOUT)
        wait_for(lambda: "second" in sampler.commits, "the sampler writes to the second primary")
    assert sampler.list_primaries() == ["first", "second"]
