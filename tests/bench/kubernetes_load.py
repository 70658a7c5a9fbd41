"""Three members with kubeadm's options, an API server on them, and its callers and watchers."""

import base64
import collections
import contextlib
import os
import queue
import random
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPException

from options import ROOT
from usage import cpu_time

sys.path.insert(0, str(ROOT / "tests"))
from fixture.kube_apiserver import KubeApiServer, KubeClient, get_version, to_config_map, to_path
from fixture.members import UpstreamCluster
from fixture.ports import free_ports
from fixture.processes import TIMEOUT

CALLERS = 8


class KubeadmCluster(UpstreamCluster):
    """Members of either program, with mutual TLS and the options that kubeadm gives etcd 3.5."""

    def __init__(self, program, processes):
        super().__init__(program, processes, has_tls=True, election_ms=None)
        self.tls.load_cert_chain(self.cert, self.key)

    def to_options(self, member):
        return [
            *(str(option).replace("http://", "https://") for option in super().to_options(member)),
            "--client-cert-auth", f"--trusted-ca-file={self.ca}",
            "--peer-client-cert-auth", f"--peer-trusted-ca-file={self.ca}",
            f"--peer-cert-file={self.cert}", f"--peer-key-file={self.key}", "--snapshot-count=10000",
            "--experimental-initial-corrupt-check", "--experimental-watch-progress-notify-interval=5s",
        ]


class ControlPlane:
    """Numbered ConfigMaps in namespaces that each have one watcher. Every write must reach its watcher."""

    def __init__(self, args, program, processes, *options, value_bytes=4000):
        self.value_bytes = value_bytes
        cluster = self.cluster = processes.enter_context(KubeadmCluster(program, processes))
        self.server = KubeApiServer(
            processes, *free_ports(1), args.apiserver.absolute(),
            "--etcd-servers=" + ",".join(one.url for one in cluster.members),
            f"--etcd-cafile={cluster.ca}", f"--etcd-certfile={cluster.cert}", f"--etcd-keyfile={cluster.key}",
            *options, *(["--watch-cache-sizes=configmaps#0"] if args.no_watch_cache else []),
        )
        self.server.start()
        self.namespaces = [f"n{number}" for number in range(args.watchers)]
        self.choices, self.events, self.writes = random.Random(0), queue.SimpleQueue(), {}
        for namespace in self.namespaces:
            version = get_version(self.server.create_namespace(namespace))
            events = KubeClient(self.server, timeout=None).watch(to_path(namespace), version)
            threading.Thread(target=self.receive, args=[events], daemon=True).start()
        self.clients = [processes.enter_context(KubeClient(self.server)) for _ in range(CALLERS)]
        self.callers = processes.enter_context(ThreadPoolExecutor(CALLERS))

    def receive(self, events):
        # `take_turn` fails if a watch ends early.
        with contextlib.suppress(OSError, HTTPException):
            for event in events:
                self.events.put((event["object"]["metadata"]["name"], time.monotonic()))

    def request(self, client, verb, number):
        namespace, name = self.namespaces[number % len(self.namespaces)], f"o{number}"
        # Random, so that no store gains by compression.
        item = to_config_map(name, base64.b64encode(os.urandom(self.value_bytes * 3 // 4)).decode())
        event = {"metadata": {"name": name}, "involvedObject": {"namespace": namespace}}
        request = {
            "create": ("POST", to_path(namespace), item),
            "update": ("PUT", to_path(namespace, name), item),
            "delete": ("DELETE", to_path(namespace, name)),
            "get": ("GET", to_path(namespace, name)),
            "list": ("GET", to_path(namespace) + "?limit=10"),
            "record": ("POST", to_path(namespace, resource="events"), event),
        }[verb]
        started = time.monotonic()
        if verb in ("create", "update", "delete"):
            self.writes[name] = started
        client.send(*request).read()
        return time.monotonic() - started

    def take_turn(self, requests, seconds=0):
        """Spread pairs of a verb and a distinct object over this time. Return the latencies, and the CPU time in µs."""
        latencies, started, cpu = collections.defaultdict(list), time.monotonic(), cpu_time(self.cluster)

        def call(caller):
            for index in range(caller, len(requests), CALLERS):
                time.sleep(max(0, started + seconds * index / len(requests) - time.monotonic()))
                latencies[requests[index][0]].append(self.request(self.clients[caller], *requests[index]))

        list(self.callers.map(call, range(CALLERS)))
        while self.writes:
            name, arrived = self.events.get(timeout=TIMEOUT)
            latencies["watch"].append(arrived - self.writes.pop(name))
        return latencies, cpu_time(self.cluster) - cpu
