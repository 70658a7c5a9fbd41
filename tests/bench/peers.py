"""Other stores beside oxetcd, each measured with a client for its protocol."""
import base64
import contextlib
import os
import re
import shutil
import subprocess
import time

import loads
import zookeeper
from cluster import Cluster, fetch
from usage import count_cpu, cpu_time

# The writes come first: they make the keys for the reads.
WORKS = {f"{workload.upper()} c={clients}": (workload, clients) for workload in ("put", "get") for clients in (1, 64)}
# For writes and for reads: the JVM compiles only code that has run for a while.
JVM_WARM_UP_SECONDS = {"put": 15, "get": 5}
# The requests of the first run of a client that takes a number of requests instead of a time.
TRIAL_REQUESTS = 200


class Redis(Cluster):
    def start(self, number):
        return self.spawn(number, ["--bind", "127.0.0.1", "--port", str(self.ports[0]), "--dir", self.dir,
                                   "--appendonly", "yes", "--appendfsync", "always", "--save", ""])

    def wait(self, number):
        ping = ["redis-cli", "-p", str(self.ports[0]), "ping"]
        self.until(number, lambda: b"PONG" in subprocess.run(ping, capture_output=True).stdout)

    def wait_leader(self):
        """A single server has no election."""


def measure_oxetcd(args, results):
    with Cluster("oxetcd", args.ours, 3, args.dir) as cluster:
        loads.bench(args, cluster, seconds=loads.WARM_UP_SECONDS)
        for work, load in WORKS.items():
            results.add(work, "oxetcd, 3 members", loads.bench(args, cluster, *load))


def measure_etcd_v3(args, results):
    if not shutil.which(args.benchmark):
        results.note("etcd v3 skipped: build tools/benchmark of etcd (apt-get source etcd) and set --benchmark")
        return

    def command(workload, clients, total):
        request = {"put": ["put", "--val-size=256", "--key-space-size=1000"],
                   "get": ["range", "key", "--consistency=s"]}
        return [args.benchmark, "--endpoints", ",".join(cluster.urls()[:clients]), f"--conns={clients}",
                f"--clients={clients}", *request[workload], f"--total={total}"]

    with Cluster("etcd", args.theirs, 3, args.dir) as cluster:
        # `range` reads a single key, and does not write it.
        body = b'{"key":"%s","value":"%s"}' % (base64.b64encode(b"key"), base64.b64encode(b"v" * 256))
        cluster.until(0, lambda: fetch(cluster.urls()[0] + "/v3/kv/put", "POST", body))
        measure_tool(args, results, "etcd v3, 3 members", cluster, command, r"Requests/sec:\s*([\d.]+)")


def measure_redis(args, results):
    if not shutil.which("redis-server"):
        results.note("Redis skipped: apt-get install redis-server")
        return

    def command(workload, clients, total):
        return ["redis-benchmark", "-p", str(server.ports[0]), "-t", "set" if workload == "put" else "get", "-q",
                "-d", "256", "-r", "1000", "-c", str(clients), "-n", str(total)]

    with Redis("Redis", "redis-server", 1, args.dir) as server:
        measure_tool(args, results, "Redis, not replicated", server, command, r"([\d.]+) requests per second")


def measure_tool(args, results, side, cluster, command, rate_pattern):
    """Run each load three times: the first two warm up, and find the number of requests that fills a turn."""
    for work, load in WORKS.items():
        total = TRIAL_REQUESTS
        for _ in range(3):
            output, used = count_cpu(cluster, command(*load, total))
            if "Error" in output:
                raise RuntimeError(f"requests failed: {output[-500:]}")
            values = {"rate": float(re.search(rate_pattern, output)[1]), "cpu": used["cpu"] / total}
            total = max(TRIAL_REQUESTS, round(values["rate"] * args.duration))
        results.add(work, side, values)


def measure_zookeeper(args, results):
    if not (shutil.which("java") and os.path.exists(args.zookeeper)):
        results.note("ZooKeeper skipped: apt-get install zookeeper")
        return
    with zookeeper.ZooKeeper(args.zookeeper, args.dir) as cluster, contextlib.ExitStack() as stack:
        order = cluster.leader_first()
        sessions = [stack.enter_context(cluster.open_session(order[number % 3])) for number in range(64)]
        for workload, seconds in JVM_WARM_UP_SECONDS.items():
            zookeeper.run(sessions, workload, seconds)
        for work, (workload, clients) in WORKS.items():
            cpu, start = cpu_time(cluster), time.monotonic()
            answers = zookeeper.run(sessions[:clients], workload, args.duration)
            results.add(work, "ZooKeeper, 3 servers",
                        {"rate": answers / (time.monotonic() - start), "cpu": (cpu_time(cluster) - cpu) / answers})


PEERS = {"peers: oxetcd": measure_oxetcd, "peers: etcd v3": measure_etcd_v3, "peers: ZooKeeper": measure_zookeeper,
         "peers: Redis": measure_redis}
