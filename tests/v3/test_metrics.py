"""The metrics of etcd's alerts and dashboard, against those of etcd 3.5 after the same calls."""

import json
import re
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
    wait_for(lambda: scrape(member).get('etcd_cluster_version{cluster_version="3.5"}'), "the cluster has a version")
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
