"""The metrics of etcd's alerts and dashboard, against those of etcd 3.5 after the same calls."""

import json
import re
import resource
import urllib.request

from fixture.members import UpstreamCluster
from fixture.processes import run, wait_for

RECEIVED, SENT = (f"etcd_network_client_grpc_{way}_bytes_total" for way in ("received", "sent"))
PUT = '{grpc_method="Put",grpc_service="etcdserverpb.KV",grpc_type="unary"}'
KEEP_ALIVE = 'grpc_method="LeaseKeepAlive",grpc_service="etcdserverpb.Lease",grpc_type="bidi_stream"}'
VALUE = "v" * 10_000


def scrape(member):
    with urllib.request.urlopen(f"{member.url}/metrics") as page:
        samples = re.findall(r"^(\w\S*) (\S+)$", page.read().decode(), re.MULTILINE)
    return {series: float(value) for series, value in samples}


def measure(member, etcdctl, processes):
    """Make unary and streaming calls, check the series that have known values, and return the bytes received and sent."""
    command = [etcdctl, "--endpoints", member.url]
    status = json.loads(run(*command, "endpoint", "status", "-w", "json"))[0]["Status"]
    before = scrape(member)
    assert before[f'etcd_server_id{{server_id="{status["header"]["member_id"]:x}"}}'] == 1
    assert before[f'etcd_server_version{{server_version="{status["version"]}"}}'] == 1
    minor = status["version"].rpartition(".")[0]
    wait_for(lambda: scrape(member).get(f'etcd_cluster_version{{cluster_version="{minor}"}}'), "the cluster has a version")
    # The dashboard's "Active Streams" and "RPC Failed Rate" need these before the first call.
    assert before["grpc_server_started_total{" + KEEP_ALIVE] == 0
    assert before['grpc_server_handled_total{grpc_code="OK",' + KEEP_ALIVE] == 0
    assert before['grpc_server_handled_total{grpc_code="Unavailable",' + PUT[1:]] == 0

    run(*command, "put", "key", VALUE)
    run(*command, "get", "key")
    name = f"watch-{member.v3_port}"
    processes.start(name, *command, "watch", "--rev=1", "key")
    wait_for(lambda: VALUE in processes.read_log(name), "the watch has the event")
    after = scrape(member)
    assert after[f"grpc_server_handling_seconds_count{PUT}"] == 1
    assert after[f"grpc_server_handling_seconds_sum{PUT}"] > 0
    return after[RECEIVED] - before[RECEIVED], after[SENT] - before[SENT]


def test_metrics_are_those_of_etcd(start_cluster, upstream35, processes):
    received, sent = measure(start_cluster(size=1).members[0], upstream35 / "etcdctl", processes)
    with UpstreamCluster(upstream35 / "etcd", processes, size=1, election_ms=500, options=["--metrics=extensive"]) as etcd:
        etcd_received, etcd_sent = measure(etcd.members[0], upstream35 / "etcdctl", processes)
    assert received == etcd_received > len(VALUE)
    # The ids in the four headers are random, and so is their length.
    assert abs(sent - etcd_sent) <= 32 and sent > 2 * len(VALUE)


def count_calls(member, etcdctl):
    """Return by how much some calls raise the counters."""
    command = [etcdctl, "--endpoints", member.url]
    before = scrape(member)
    lease = run(*command, "lease", "grant", "600").split()[1]
    for line in ["put a 1", f"put b 2 --lease {lease}", "get a", "del a", "endpoint hashkv", "defrag"]:
        run(*command, *line.split())
    run(*command, "txn", stdin="\nput c 1\nput d 1\nget c\n\n\n")
    run(*command, "lease", "revoke", lease)
    ranges = scrape(member)["etcd_mvcc_range_total"] - before["etcd_mvcc_range_total"]
    run("curl", "-sf", f"{member.url}/health", f"{member.url}/readyz/data_corruption")
    after = scrape(member)
    names = [
        "etcd_mvcc_put_total", "etcd_mvcc_delete_total", "etcd_mvcc_txn_total", "etcd_mvcc_hash_rev_duration_seconds_count",
        "etcd_server_health_success", "etcd_server_health_failures", "etcd_disk_defrag_inflight",
        "etcd_disk_backend_defrag_duration_seconds_count", f"grpc_server_msg_received_total{PUT}",
        'etcd_server_healthchecks_total{name="data_corruption",status="success",type="readyz"}',
        'etcd_server_apply_duration_seconds_count{op="Put",success="true",version="v3"}',
        'etcd_server_client_requests_total{client_api_version="3.5",type="unary"}',
    ]
    return {"ranges": ranges} | {name: after[name] - before.get(name, 0) for name in names}


def test_counters_rise_as_in_etcd(start_cluster, upstream35, processes):
    ours = count_calls(start_cluster(size=1).members[0], upstream35 / "etcdctl")
    with UpstreamCluster(upstream35 / "etcd", processes, size=1, election_ms=500) as etcd:
        assert ours == count_calls(etcd.members[0], upstream35 / "etcdctl")


def test_each_range_is_timed(start_cluster, upstream35):
    member = start_cluster(size=1).members[0]
    name = 'etcd_server_range_duration_seconds_count{success="true"}'
    before = scrape(member)[name]
    for line in ["put a 1", "get a", "get b --consistency s"]:
        run(upstream35 / "etcdctl", "--endpoints", member.url, *line.split())
    assert scrape(member)[name] == before + 2


def test_writes_to_the_log_are_timed(start_cluster):
    member = start_cluster(size=1).members[0]
    before = scrape(member)
    member.gateway.put("a", "1")
    after = scrape(member)
    for name in (f"etcd_disk_wal_write_duration_seconds_{part}" for part in ("count", "sum")):
        assert after[name] > before[name]


def test_the_address_space_is_measured(start_cluster):
    values = scrape(start_cluster(size=1).members[0])
    assert values["process_virtual_memory_bytes"] > values["process_resident_memory_bytes"]
    assert values["process_virtual_memory_max_bytes"] == float(resource.getrlimit(resource.RLIMIT_AS)[0] % 2**64)


def test_a_paused_leader_and_a_lost_peer_are_counted(start_cluster):
    cluster = start_cluster(size=2)
    leader, follower = cluster.leader(), cluster.follower()

    def total(name, member=leader):
        return sum(value for series, value in scrape(member).items() if series.split("{")[0] == name)

    wait_for(lambda: total("etcd_network_active_peers") == total("etcd_network_known_peers") - 1 == 1, "the link is counted")
    wait_for(lambda: total("etcd_network_snapshot_send_success") == total("etcd_network_snapshot_receive_success", follower) > 0,
             "the snapshot of the new member is counted")
    late = total("etcd_server_heartbeat_send_failures_total")
    leader.pause(0.5)
    wait_for(lambda: total("etcd_server_heartbeat_send_failures_total") > late, "the late heartbeat is counted")
    follower.kill()
    wait_for(lambda: total("etcd_network_disconnected_peers_total") > total("etcd_network_active_peers") == 0, "the link has ended")
