"""Three members as they are deployed: with a delay between them, and optionally with TLS and access control."""

import contextlib
import json
import os
import select
import subprocess
import time
from pathlib import Path

from side import list_leader_first, prepare_cluster
from usage import run

from cluster import fetch

LEADER, FOLLOWER = 0, 1
USER = "bench:secret"
ACCESS_CONTROL = (
    "user add root:secret",
    f"user add {USER}",
    "role add bench",
    "role grant bench --path /* --readwrite",
    "user grant bench --roles bench",
    "auth enable",
)


class Deployment(contextlib.ExitStack):
    """A cluster whose links go through relays, unless the shared value `round_trip_ms` is None."""

    def __init__(self, kind, path, args, round_trip_ms):
        super().__init__()
        self.kind, self.etcdctl = kind, [args.etcdctl, "--no-sync"]
        self.cluster = self.enter_context(prepare_cluster(kind, path, args.dir, round_trip_ms=round_trip_ms))
        self.dir = self.cluster.folder
        if kind == "etcd":
            self.cluster.options = ["--enable-v2"]

    def __enter__(self):
        self.enter_context(self.cluster)
        return self

    def url(self, role):
        """Return the client URL of the leader or a follower."""
        return list_leader_first(self.cluster)[role].client_url

    def command(self, role):
        """Return the etcdctl command line for the leader or a follower."""
        return [*self.etcdctl, "-C", self.url(role)]

    def secure(self):
        """Require a password, and restart the members with TLS for clients. Peer links always use TLS."""
        command, cluster = self.command(LEADER), self.cluster
        for line in ACCESS_CONTROL:
            run(command + line.split())
        cluster.tls, cluster.login = cluster.create_certificates(), ("root", "secret")
        self.etcdctl += ["--ca-file", str(cluster.ca), "-u", USER]
        for member in cluster.members:
            member.stop()
            member.start()
        cluster.wait_until_serving()

    def bench(self, workload, role, clients, seconds):
        """Return the rate and the median latency of one turn."""
        options = f"-o json bench --workload {workload} --clients {clients} --duration {seconds} --keys 64"
        report = json.loads(run(self.command(role) + options.split()))
        if report["failed"]:
            raise RuntimeError(f"requests to {self.kind} failed: {report}")
        return {"rate": report["per_second"], "p50": report["latency_ms"]["p50"]}

    def time_hook(self, samples):
        """Return the milliseconds from each PUT at the leader to the command of a hook at a follower."""
        Path(self.dir, "bench.yaml").write_text("key: /hooked\ncommand: echo $ETCD_WATCH_VALUE\n", encoding="utf-8")
        url = f"{self.url(LEADER)}/v2/keys/hooked"
        command = [
            *self.command(FOLLOWER),
            "hook",
            "run",
            "bench",
            "--dir",
            self.dir,
            "--state-dir",
            f"{self.dir}/state",
        ]
        with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as hook:

            def sample(timeout):
                start = time.monotonic()
                value = str(start).encode()
                fetch(url, "PUT", b"value=" + value)
                while select.select([hook.stdout], [], [], timeout)[0] and hook.poll() is None:
                    if value in os.read(hook.stdout.fileno(), 4096):
                        return (time.monotonic() - start) * 1e3
                return None

            try:
                # The first changes may precede the watch.
                if not any(sample(0.3) for _ in range(100)):
                    raise RuntimeError("the hook does not run")
                times = [sample(5) for _ in range(samples)]
            finally:
                hook.terminate()
        if None in times:
            raise RuntimeError("the hook missed a change")
        return times
