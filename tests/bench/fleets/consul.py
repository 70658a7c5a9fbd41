"""Consul with mutual TLS and encrypted gossip. Its agents run the watches and checks, which is its cheapest setup."""

import base64
import contextlib
import json
import os
import shutil
import socket
import subprocess
import time
from pathlib import Path
from typing import Any

from fixture.fleet import request
from fixture.processes import TIMEOUT, Processes, wait_for

from .machine import Machine
from .site import SERVICES, Hook, Site

HTTP_PORT = 8500
TRANSACTION_SIZE_MAX = 64


class ConsulSite(Site):
    def __init__(self, processes: Processes, program: Path) -> None:
        super().__init__(processes)
        self.program = program
        self.gossip_key = base64.b64encode(os.urandom(32)).decode()
        for arguments in ("ca create", "cert create -server", "cert create -client"):
            subprocess.run([program, "tls", *arguments.split()], cwd=processes.folder, capture_output=True, check=True)

        for server in self.servers:
            settings = {"server": True, "bootstrap_expect": 3, "client_addr": server.address}
            self.start_agent(server, program, settings)

    def start_agent(self, machine: Machine, program: Path, settings: dict[str, Any]) -> None:
        kind = "server" if machine in self.servers else "client"
        common = {
            "node_name": machine.name,
            "data_dir": "data",
            "bind_addr": machine.address,
            "retry_join": [server.address for server in self.servers],
            "retry_interval": "1s",
            "disable_update_check": True,
            "enable_local_script_checks": True,
            "encrypt": self.gossip_key,
            "ca_file": "../consul-agent-ca.pem",
            "cert_file": f"../dc1-{kind}-consul-0.pem",
            "key_file": f"../dc1-{kind}-consul-0-key.pem",
            "verify_incoming_rpc": True,
            "verify_outgoing": True,
            "verify_server_hostname": True,
        }
        (machine.folder / "agent.json").write_text(json.dumps(common | settings))
        machine.start(program, "agent", "-config-dir", ".")

    def start_host(self, host: Machine, hooks: list[Hook], *, has_own_programs: bool) -> None:
        watches = []
        for hook in hooks:
            script = f"cat >{hook.name}.conf; {hook.command}" if hook.has_template else hook.command
            watches.append({"type": "keyprefix", "prefix": f"{hook.key[1:]}/", "args": ["/bin/sh", "-c", script]})

        # The services are there from the start, because a reload would leave the agent with each watch twice.
        check = {"args": ["/bin/sh", "-c", "true"], "interval": "10s"}
        services = [{"name": name, "port": 8080, "check": check} for name in SERVICES]

        program = Path(shutil.copy(self.program, host.folder)) if has_own_programs else self.program
        self.start_agent(host, program, {"watches": watches, "services": services})

    def start_services(self, host: Machine) -> None:
        """Do nothing, since the agent has started with its services."""

    def call(self, method: str, path: str, body: bytes | None = None, address: str | None = None) -> Any:
        stream = socket.create_connection((address or self.servers[0].address, HTTP_PORT), TIMEOUT)
        status, text = request(stream, method, path, body)
        assert status == 200, f"{method} {path}: {status} {text}"
        return json.loads(text)

    def find_leader(self) -> str:
        def read_address() -> str:
            with contextlib.suppress(ConnectionError):
                return self.call("GET", "/v1/status/leader").partition(":")[0]
            return ""

        return wait_for(read_address, "Consul elects a leader")

    def count_services(self) -> int:
        names = {host.name for host in self.announcing}
        checks = self.call("GET", "/v1/health/state/passing")
        return sum(check["ServiceName"] in SERVICES and check["Node"] in names for check in checks)

    def count_log_entries(self) -> int:
        return int(self.call("GET", "/v1/agent/self")["Stats"]["raft"]["commit_index"])

    def put(self, key: str, value: str) -> float:
        leader = self.find_leader()
        start = time.time()
        self.call("PUT", f"/v1/kv{key}", value.encode(), leader)
        return start

    def fill(self, prefix: str, values: dict[str, str]) -> None:
        leader = self.find_leader()
        operations = [
            {"KV": {"Verb": "set", "Key": f"{prefix[1:]}/{name}", "Value": base64.b64encode(value.encode()).decode()}}
            for name, value in values.items()
        ]
        for first in range(0, len(operations), TRANSACTION_SIZE_MAX):
            self.call("PUT", "/v1/txn", json.dumps(operations[first : first + TRANSACTION_SIZE_MAX]).encode(), leader)
