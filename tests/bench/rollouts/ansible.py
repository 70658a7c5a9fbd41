"""The same rollout as a playbook over SSH, with pipelining, open connections, a fork for each host, and no facts.

Each task is costly, so one task drains, restarts and checks a host, and polls ten times a second.
Unlike a site, the playbook does not hold the first host, and has no rollback.
"""

import json
import os
from pathlib import Path
from typing import Any

from fixture.processes import run

from .hosts import Fleet, Host, map_hosts
from .tool import CONF, SHOP_FILES, UPSTREAM, Run, Shop, Tool, time_command, to_upstream

CONFIGURATION = """[defaults]
inventory = hosts
forks = 200
gathering = explicit
interpreter_python = /usr/bin/python3
remote_user = root
private_key_file = {folder}/key
[ssh_connection]
pipelining = True
ssh_args = -F /dev/null -o ControlMaster=auto -o ControlPersist=1h -o UserKnownHostsFile={folder}/known_hosts
control_path_dir = {folder}
"""

BATCH = "{{ ansible_play_batch | map('extract', hostvars, 'ansible_host') | join('|') }}"
IS_DRAINED = """test -z "$(ss -Htn state established 'sport = 8000')\""""


def to_wait(condition: str) -> str:
    return f"(for _ in $(seq 300); do {condition} && exit; sleep 0.1; done; exit 1)"


def to_balancer_edit(balancer: Host, state: str) -> dict[str, Any]:
    """Return one task that gives all backends of the batch a state in nginx."""
    edit = f"sed -Ei 's/^(server ({BATCH}):8000 max_fails=0).*/\\1{state};/' {UPSTREAM}"
    return {"shell": f"{edit} && nginx -t && systemctl reload nginx", "run_once": True, "delegate_to": balancer.name}


def list_tasks(shop: Shop) -> list[dict[str, Any]]:
    render = {"template": {"src": "shop.conf.j2", "dest": CONF}}
    if not shop.balancer:
        return [render, {"shell": "systemctl restart shop && systemctl is-active shop"}]

    # The file is written while the requests in flight finish.
    restart = f"{to_wait(IS_DRAINED)} && systemctl restart shop && {to_wait('curl -sf http://localhost:8000/')}"
    withdraw, bring_back = (to_balancer_edit(shop.balancer, state) for state in (" down", ""))
    return [withdraw, render, {"shell": restart}, bring_back]


class Ansible(Tool):
    def __init__(self, fleet: Fleet, folder: Path, program: Path) -> None:
        super().__init__(fleet, folder)
        self.program = program
        run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", folder / "key")
        (folder / "ansible.cfg").write_text(CONFIGURATION.format(folder=folder))
        (folder / "shop.conf.j2").write_text("{{ version }}\n")

    def add_hosts(self, count: int) -> list[Host]:
        hosts = self.fleet.boot("w", count)
        for host in hosts:
            host.write("/root/.ssh/authorized_keys", (self.folder / "key.pub").read_text())

        keys = [f"{host.address} {host.read('/etc/ssh/ssh_host_ed25519_key.pub')}" for host in self.fleet.hosts]
        (self.folder / "known_hosts").write_text("".join(keys))
        (self.folder / "hosts").write_text("".join(f"{host.name} ansible_host={host.address}\n" for host in self.fleet.hosts))

        # This opens the connections, and lets Python cache its bytecode.
        self.play({"hosts": [host.name for host in hosts], "tasks": [{"ping": {}}]})
        return hosts

    def play(self, play: dict[str, Any], *options: str) -> Run:
        (self.folder / "play.yml").write_text(json.dumps([play]))
        environment = {"PATH": os.environ["PATH"], "HOME": str(self.folder), "LC_ALL": "C.UTF-8"}
        played = time_command([self.program, *options, "play.yml"], self.folder, environment)
        assert played.status == 0, played.output[-5000:]
        return played

    def install(self, shop: Shop) -> None:
        """Write the files directly, because this step is not measured."""

        def start(host: Host) -> None:
            for path, text in (SHOP_FILES | {CONF: f"{self.version}\n"}).items():
                host.write(path, text)
            host.run("systemctl enable --now shop")

        map_hosts(start, shop.backends)
        if shop.balancer:
            servers = "".join(f"server {host.address}:8000 max_fails=0;\n" for host in shop.backends)
            shop.balancer.write(UPSTREAM, to_upstream(servers))
            shop.balancer.run("systemctl reload-or-restart nginx")

    def preview(self, shop: Shop, version: str) -> Run:
        tasks = [task for task in list_tasks(shop) if "template" in task]
        play = {"hosts": [host.name for host in shop.backends], "vars": {"version": version}, "tasks": tasks}
        return self.play(play, "--check", "--diff")

    def roll_out(self, shop: Shop, version: str) -> Run:
        play = {"hosts": [host.name for host in shop.backends], "vars": {"version": version}, "tasks": list_tasks(shop)}
        return self.play(play | {"serial": [1, shop.at_once]})
