"""Members with managed TLS, and hosts with a worker, a hook service and announcers."""

import base64
import contextlib
import json
import shutil
import socket
import time
from http.client import HTTPException
from pathlib import Path
from typing import Any

from fixture.fleet import Fleet, request, write_private
from fixture.processes import TIMEOUT, Processes, wait_for

from .machine import Machine
from .site import SERVICES, Hook, Site

CLIENT_PORT = 4001
PEER_PORT = 7001
# The default of `etcdctl announce`.
TTL_SECONDS = 30
SECOND_KEY = "/config/password"
TEMPLATE = "{% for node in tree('KEY') %}{{ node.key }}={{ node.value }}\n{% endfor %}"


def encode(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def call(machine: Machine, method: str, path: str, body: str | dict[str, Any] | None = None) -> str:
    """Send a request as root to the daemon of a machine, and return the body of its response."""
    with socket.socket(socket.AF_UNIX) as stream:
        stream.settimeout(TIMEOUT)
        stream.connect(str(machine.folder / "socket"))
        status, text = request(stream, method, path, body)

    if status >= 300:
        raise HTTPException(f"{method} {path} at {machine.folder}: {status} {text}")
    return text


def try_get(machine: Machine, path: str) -> dict[str, Any]:
    """Return a JSON response, which is empty while the daemon does not serve it."""
    with contextlib.suppress(OSError, HTTPException):
        return json.loads(call(machine, "GET", path))
    return {}


def read_metric(member: Machine, name: str) -> float:
    lines = call(member, "GET", "/metrics").splitlines()
    return next(float(line.split()[1]) for line in lines if line.startswith(f"{name} "))


class OxetcdSite(Site):
    """A site whose hosts use the given APIs in turn. `options` go to every daemon."""

    def __init__(self, processes: Processes, programs: Path, apis: list[str], options: list[str]) -> None:
        super().__init__(processes)
        self.apis = apis
        self.options = options
        self.fleet = Fleet(programs, processes, size=0)
        self.token_file = write_private(processes.folder / "token", self.fleet.make_token())

        for member in self.servers:
            self.start_member(member)
        for member in self.servers:
            self.wait_for_member(member)
        self.put(SECOND_KEY, "secret")

    def find_program(self, machine: Machine, name: str) -> Path:
        own_copy = machine.folder / name
        return own_copy if own_copy.exists() else self.fleet.programs / name

    def find_api(self, host: Machine) -> str:
        return self.apis[self.hosts.index(host) % len(self.apis)]

    def start_daemon(self, machine: Machine, *options: str | Path) -> None:
        peers = ",".join(f"{member.address}:{PEER_PORT}" for member in self.servers)
        common = ["-config=", "-name", machine.name, "-data-dir", "data", "-peers", peers, *self.options]
        machine.start(self.find_program(machine, "etcd"), *common, "-unix-socket", machine.folder / "socket", *options)

    def start_member(self, member: Machine) -> None:
        addresses = ["-addr", f"{member.address}:{CLIENT_PORT}", "-peer-addr", f"{member.address}:{PEER_PORT}"]
        files = ["-peer-secret-file", self.fleet.secret_file, "-roles-file", self.fleet.roles_file]
        self.start_daemon(member, "-tls", "managed", "-cluster-size", "3", *addresses, *files)

    def wait_for_member(self, member: Machine) -> None:
        wait_for(lambda: try_get(member, "/health").get("votes"), f"{member.folder} votes")
        wait_for(lambda: try_get(member, "/v2/keys/?quorum=true"), f"{member.folder} serves")

    def start_etcdctl(self, host: Machine, *arguments: str) -> None:
        path = host.folder / "socket"
        variables = [f"ETCDCTL_STATUS_SOCKET={path}", "ETCDCTL_CONFIG=/dev/null", "ETCDCTL_DEFAULT_API=2"]
        host.start("env", *variables, self.find_program(host, "etcdctl"), "-C", f"unix://{path}", *arguments)

    def start_worker(self, host: Machine) -> None:
        self.start_daemon(host, "-proxy", "on", "-join-token-file", self.token_file)
        wait_for(lambda: try_get(host, "/v2/self"), f"{host.folder} is enrolled")

    def start_hooks(self, host: Machine, hooks: dict[str, dict[str, Any]]) -> None:
        (host.folder / "hooks.d").mkdir(0o755)
        for name, settings in hooks.items():
            write_private(host.folder / f"hooks.d/{name}.yaml", json.dumps(settings))
        self.start_etcdctl(host, "hook", "run", "--all", "--dir", "hooks.d", "--state-dir", "state")

    def start_host(self, host: Machine, hooks: list[Hook], *, has_own_programs: bool) -> None:
        if has_own_programs:
            for name in ("etcd", "etcdctl"):
                shutil.copy(self.fleet.programs / name, host.folder)

        self.start_worker(host)
        self.start_hooks(host, {hook.name: self.describe_hook(host, hook) for hook in hooks})

    def describe_hook(self, host: Machine, hook: Hook) -> dict[str, Any]:
        settings: dict[str, Any] = {
            "api": self.find_api(host),
            "key": [hook.key, SECOND_KEY] if hook.has_second_key else hook.key,
            "command": hook.command,
        }
        if not hook.has_template:
            return settings | {"recursive": True, "initial": True}

        if hook.has_rollout:
            # These values only shorten the start of a fleet.
            settings |= {"rollout": {"at-once": 100}, "healthy-for": 0}

        template = {"dest": str(host.folder / f"{hook.name}.conf"), "inline": TEMPLATE.replace("KEY", hook.key)}
        return settings | {"templates": [template], "wait": {"min": 0}}

    def start_services(self, host: Machine) -> None:
        for service in SERVICES:
            options = ["--api", self.find_api(host), "--check", "true"]
            self.start_etcdctl(host, "announce", *options, f"/services/{service}/{host.name}", f"{host.address}:8080")

    def find_leader(self) -> Machine:
        def list_leaders() -> list[Machine]:
            return [
                member
                for member in self.servers
                if try_get(member, "/v2/stats/self").get("state") in ("leader", "StateLeader")
            ]

        return wait_for(list_leaders, "the members elect a leader")[0]

    def count_services(self) -> int:
        leader = self.find_leader()
        directories = try_get(leader, "/v2/keys/services?recursive=true").get("node", {}).get("nodes", [])
        v2_count = sum(len(directory.get("nodes", [])) for directory in directories)

        query = {
            "key": encode("/services/"),
            "range_end": encode("/services0"),
            "count_only": True,
            "serializable": True,
        }
        v3_count = int(json.loads(call(leader, "POST", "/v3/kv/range", query)).get("count", 0))
        return v2_count + v3_count

    def count_log_entries(self) -> int:
        return int(read_metric(self.servers[0], "etcd_server_proposals_committed_total"))

    def put(self, key: str, value: str) -> float:
        leader = self.find_leader()
        start = time.time()
        if "v2" in self.apis:
            call(leader, "PUT", f"/v2/keys{key}", f"value={value}")
        if "v3" in self.apis:
            call(leader, "POST", "/v3/kv/put", {"key": encode(key), "value": encode(value)})
        return start

    def fill(self, prefix: str, values: dict[str, str]) -> None:
        path = self.processes.folder / "keys.yaml"
        for api in self.apis:
            path.write_text(json.dumps({"api": api, "keys": {prefix: values}}, indent=1))
            self.fleet.ctl("-C", f"unix://{self.find_leader().folder}/socket", "apply", path)
