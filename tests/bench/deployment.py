"""Three members as they are deployed: with a delay between them, and optionally with TLS and access control."""

import base64
import contextlib
import json
import os
import select
import ssl
import subprocess
import time
import urllib.request
from pathlib import Path

from relay import relays
from usage import run

from cluster import OURS, Cluster, fetch

LEADER, FOLLOWER = 0, 1
USER = "bench:secret"
ACCESS_CONTROL = (
    "user add root:secret",
    f"user add {USER}",
    "role add bench",
    "role grant bench --path /* --readwrite",
    "user grant bench --roles bench",
    "auth enable",
    "-u root:secret role revoke guest --path /* --readwrite",
)


class Deployment(Cluster):
    """A cluster whose links go through relays, unless the shared value `round_trip_ms` is None."""

    def __init__(self, kind, path, args, round_trip_ms):
        super().__init__(kind, path, 3, args.dir)
        self.round_trip_ms, self.etcdctl = round_trip_ms, [args.etcdctl, "--no-sync"]
        self.stack, self.relayed, self.tls = contextlib.ExitStack(), None, None

    def __exit__(self, *error):
        super().__exit__(*error)
        self.stack.close()
        self.relayed = None

    def address(self, number, peer=False):
        if not peer or self.round_trip_ms is None:
            return super().address(number, peer)
        self.relayed = self.relayed or self.stack.enter_context(relays(self.ports[1::2], self.round_trip_ms))
        return self.relayed[number]

    def spawn(self, number, args):
        bound = super().address(number, peer=True)
        listen = ["-peer-bind-addr", bound] if self.kind in OURS else ["--listen-peer-urls", f"http://{bound}"]
        return super().spawn(number, args + listen)

    def url(self, number):
        return f"{'https' if self.tls else 'http'}://{self.address(number)}"

    def leads(self, number):
        if not self.tls:
            return super().leads(number)
        headers = {"Authorization": b"Basic " + base64.b64encode(b"root:secret")}
        request = urllib.request.Request(f"{self.url(number)}/v2/stats/self", headers=headers)
        with urllib.request.urlopen(request, timeout=5, context=self.tls) as response:
            return json.load(response)["state"] == "leader"

    def command(self, role):
        """Return the etcdctl command line for the leader or a follower."""
        return [*self.etcdctl, "-C", self.url(self.leader_first()[role])]

    def secure(self):
        """Require a password, and restart the members with TLS for clients. Peer links always use TLS."""
        command, files = self.command(LEADER), f"{self.dir}/tls/m"
        run([*command, "tls", "init", f"{self.dir}/tls", "--hosts", "m=127.0.0.1"])
        for line in ACCESS_CONTROL:
            run(command + line.split())
        self.options = ["-cert-file", f"{files}/etcd.cert", "-key-file", f"{files}/etcd.key"]
        self.etcdctl += ["--ca-file", f"{files}/etcd.ca", "-u", USER]
        self.tls = ssl.create_default_context(cafile=f"{files}/etcd.ca")
        for number, member in enumerate(self.members):
            member.terminate()
            member.wait()
            self.members[number] = self.start(number)
            write = [*self.etcdctl, "-C", self.url(number), "set", "/ready", "1"]
            self.until(
                number, lambda write=write: not subprocess.run(write, capture_output=True, check=False).returncode
            )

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
        url = f"{self.urls()[LEADER]}/v2/keys/hooked"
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
                self.until(0, lambda: sample(0.3))
                times = [sample(5) for _ in range(samples)]
            finally:
                hook.terminate()
        if None in times:
            raise RuntimeError("the hook missed a change")
        return times
