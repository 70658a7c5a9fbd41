"""A host that only sends the requests of a worker, its hooks and its announcers; see docs/development/protocols.md.

It never changes its member, and any failed request ends the simulation.
"""

import asyncio
import hashlib
import json
import random
import ssl
import struct
import time
from collections import Counter
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from urllib.parse import quote

import grpc_client as protobuf

from .http2 import Connection, RefusedError, Response
from .oxetcd import CLIENT_PORT, TTL_SECONDS
from .site import SERVICES, Hook, make_hooks

CHECK_IN_SECONDS = 15
FORWARDED = {"via": "1.1 oxetcd", "x-oxetcd-as-host": "true", "x-oxetcd-socket": "true"}
FORM = {"content-type": "application/x-www-form-urlencoded"}
GRPC = {"content-type": "application/grpc", "te": "trailers"}

# The value whose arrival the hosts record.
CHANGED_VALUE = "changed-for-all"


@dataclass
class Crowd:
    """What all simulated hosts share."""

    token: str
    ca_ids: list[str]
    heartbeat_seconds: float
    # The report of a real host for each API.
    reports: dict[str, dict[str, Any]]
    tasks: asyncio.TaskGroup = field(default_factory=asyncio.TaskGroup)
    # The number of requests, by method and path.
    requests: Counter[str] = field(default_factory=Counter)
    lost_keys: set[str] = field(default_factory=set)
    # The time at which each host got CHANGED_VALUE.
    arrivals: dict[str, float] = field(default_factory=dict)


async def repeat(step: Callable[[], Awaitable[None]], seconds: float) -> None:
    """Run a step at a fixed rate, with a random offset."""
    due = time.monotonic() + random.uniform(0, seconds)
    while True:
        await asyncio.sleep(due - time.monotonic())
        await step()
        due = max(due + seconds, time.monotonic())


class SimulatedHost:
    def __init__(self, crowd: Crowd, name: str, api: str, member_address: str) -> None:
        self.crowd = crowd
        self.name = name
        self.api = api
        self.member_address = member_address
        self.instance = random.getrandbits(63)
        self.start_time = time.monotonic()
        self.endorsements: list[str] = []
        # The index or revision of each announced key.
        self.announced: dict[str, int] = {}

        report = crowd.reports[api] | {"isStarting": False}
        self.report = json.dumps(report, separators=(",", ":")).replace(report["name"], name).encode()

    async def connect(self, address: str, identity: Path) -> None:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
        context.set_alpn_protocols(["h2"])
        context.load_cert_chain(identity)

        self.connection = Connection(f"{self.member_address}:{CLIENT_PORT}")
        await asyncio.get_running_loop().create_connection(
            lambda: self.connection, self.member_address, CLIENT_PORT, ssl=context, local_addr=(address, 0)
        )

    async def start(self, address: str, identity: Path) -> None:
        """Enrol with the key and certificate in the file `identity`, and start the tasks of an idle host."""
        await self.connect(address, identity)
        await self.check_in(self.crowd.token)

        # Reconnect, because a connection that began with an unknown key serves only the enrolment.
        self.connection.transport.close()
        await self.connect(address, identity)

        spawn = self.crowd.tasks.create_task
        spawn(repeat(self.check_in, CHECK_IN_SECONDS))
        spawn(repeat(self.send_heartbeat, self.crowd.heartbeat_seconds))

        for service in SERVICES:
            key = f"/services/{service}/{self.name}"
            self.announced[key] = await self.announce(key, f"{address}:8080")
            spawn(self.watch(key, is_recursive=False))
            spawn(self.follow_drains())
        spawn(repeat(self.renew, TTL_SECONDS / 3))

        for hook in make_hooks():
            spawn(self.watch(hook.key, is_recursive=True))
            if hook.has_rollout:
                spawn(self.follow_rollout(hook, await self.report_applied(hook, seen=0)))

    def send(self, method: str, target: str, headers: dict[str, str], body: bytes = b"") -> Response:
        path = target.partition("?")[0]
        self.crowd.requests[f"{method} {path}"] += 1

        if path.startswith("/v2/self"):
            headers = headers | {"x-oxetcd-host": self.name}
        if path.startswith(("/v2/self", "/v2/leader", "/v2/fleet")):
            uptime_ms = int((time.monotonic() - self.start_time) * 1e3)
            headers = headers | {"x-oxetcd-instance": f"{self.instance:x}+{uptime_ms}"}
        return self.connection.send(method, target, headers, body, stays_open=path.endswith("/Watch"))

    async def post(self, path: str, headers: dict[str, str], body: object) -> Any:
        return await self.send("POST", path, headers, json.dumps(body).encode()).read_json()

    def open_call(self, method: str, message: bytes) -> Response:
        frame = struct.pack(">BI", 0, len(message)) + message
        return self.send("POST", f"/etcdserverpb.{method}", FORWARDED | GRPC, frame)

    async def call(self, method: str, message: bytes) -> dict[int, list[Any]]:
        frame = await self.open_call(method, message).read()
        return protobuf.decode(frame[5:])

    async def check_in(self, token: str | None = None) -> None:
        body = {"name": self.name, "token": token, "cas": self.crowd.ca_ids, "endorsements": self.endorsements}
        verdict = await self.post("/v2/enrolment", {}, body)
        self.endorsements = verdict.get("endorsements", [])

    async def send_heartbeat(self) -> None:
        digest = hashlib.sha256(self.report).hexdigest()[:16]
        headers = {"x-oxetcd-report": f"{self.name}={digest}", "x-oxetcd-quorum": "recent"}
        response = self.send("GET", "/v2/leader", headers)
        await response.read()

        if response.headers["x-oxetcd-report"] != "known":
            await self.send("PUT", "/v2/fleet", {}, self.report).read()

    async def announce(self, key: str, value: str) -> int:
        if self.api == "v2":
            form = f"value={value}&ttl={TTL_SECONDS}".encode()
            event = await self.send("PUT", f"/v2/keys{key}", FORWARDED | FORM, form).read_json()
            return event["node"]["modifiedIndex"]

        [lease] = (await self.call("Lease/LeaseGrant", protobuf.field(1, TTL_SECONDS)))[2]
        put = protobuf.field(1, key.encode()) + protobuf.field(2, value.encode()) + protobuf.field(3, lease)
        [header] = (await self.call("KV/Put", put))[1]
        [revision] = protobuf.decode(header)[3]
        return revision

    async def renew(self) -> None:
        common = {"api": self.api, "ttl": TTL_SECONDS}
        renewals = [common | {"key": key, "index": index} for key, index in self.announced.items()]
        results = await self.post("/v2/renewals", FORWARDED, renewals)

        for key, index in zip(self.announced, results["indices"], strict=True):
            if index is None:
                self.crowd.lost_keys.add(key)
            else:
                self.announced[key] = index

    async def watch(self, key: str, *, is_recursive: bool) -> None:
        if self.api == "v2":
            query = f"recursive={json.dumps(is_recursive)}&wait=true&stream=true"
            response = self.send("GET", f"/v2/keys{key}?{query}", FORWARDED)
        else:
            range_end = protobuf.field(2, f"{key}0".encode()) if is_recursive else b""
            progress_notify = protobuf.field(4, 1)
            create = protobuf.field(1, key.encode()) + range_end + progress_notify
            response = self.open_call("Watch/Watch", protobuf.field(1, create))

        while chunk := await response.read_chunk():
            if CHANGED_VALUE.encode() in chunk:
                self.crowd.arrivals[self.name] = time.time()
        raise RefusedError(f"the member has ended {self.name}'s watch of {key}")

    async def follow_drains(self) -> None:
        while True:
            own = await self.send("GET", "/v2/self", FORWARDED).read_json()
            await self.send("GET", f"/v2/self?wait=true&after={own['revision']}&long=true", FORWARDED).read()

    def describe_rollout(self, hook: Hook) -> dict[str, str]:
        return {"api": self.api, "key": hook.key, "hook": hook.name}

    async def report_applied(self, hook: Hook, seen: int) -> dict[str, Any]:
        """Report that a hook is up to date, and return the news of its rollout."""
        digest = hashlib.sha256(hook.name.encode()).hexdigest()
        view = {"index": 1, "state": f"{digest[:32]}+{digest[:31]}", "content": digest}
        services = [f"v3:{key}" if self.api == "v3" else key for key in sorted(self.announced)]
        step = {
            "seen": seen,
            "atOnce": 100,
            "recursive": True,
            "step": {"kind": "applied", "view": view},
            "facts": {"keys": [hook.key], "file": digest, "services": services, "hasHeld": True},
        }
        response = await self.post("/v2/self/rollout", FORWARDED, self.describe_rollout(hook) | step)
        return response["news"]

    async def follow_rollout(self, hook: Hook, news: dict[str, Any]) -> None:
        while True:
            # A real hook keeps this digest out of the URL.
            news.pop("proven", None)
            turn = quote(json.dumps({"group": self.describe_rollout(hook), "known": news}), safe="")
            target = f"/v2/self?wait=true&after={news['revision']}&turn={turn}&long=true"
            news = await self.send("GET", target, FORWARDED).read_json()
            news = await self.report_applied(hook, seen=news["revision"])
