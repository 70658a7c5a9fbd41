"""A site that is set up as in docs/sites/tutorial.md. It changes no delay and no time limit."""

import json
import shutil
from pathlib import Path
from typing import Any

from fixture.processes import wait_for
from fixture.sites import NOT_EMPTY, SiteDirectory

from .hosts import Fleet, Host, map_hosts
from .tool import CONF, SHOP_FILES, UPSTREAM, Run, Shop, Tool, time_command, to_upstream

SERVERS = "{% for backend in backends('shop') %}\nserver {{ backend.endpoint }} max_fails=0;\n{% endfor %}\n"

WITHOUT_MOUNTS = """[Service]
PrivateDevices=no
ProtectControlGroups=no
ProtectHome=no
ProtectKernelLogs=no
ProtectKernelModules=no
ProtectKernelTunables=no
ProtectSystem=no
"""

# The defaults in docs/rollouts/rollouts.md, in seconds.
DRAIN = 2.1
FIRST_HOLD = 10
LATER_HOLD = 1


class Oxetcd(Tool):
    def __init__(self, fleet: Fleet, folder: Path, programs: Path, *, members: int = 3, do_members_serve: bool = False) -> None:
        super().__init__(fleet, folder)
        self.site = SiteDirectory(programs, folder)
        self.site.ctl("init", ".")
        shutil.rmtree(self.site.path / "services")

        self.members = fleet.boot("m", members)
        self.workers: list[Host] = []

        # A member runs services only if a group names it when it joins.
        self.write_groups({"web": {"hosts": [host.name for host in self.members]}} if do_members_serve else {})
        map_hosts(self.join, self.members)
        self.site.ctl("site", "login")

    def write_groups(self, groups: dict[str, Any]) -> None:
        members = {host.name: host.address for host in self.members}
        workers = {"workers": {"hosts": [host.name for host in self.workers]}}
        self.site.write("site.yaml", {"name": "production", "members": members, "groups": workers | groups})

    def place(self, hosts: list[Host], services: list[str], version: str, **groups: Any) -> None:
        web = {"hosts": [host.name for host in hosts], "services": services, "vars": {"version": version}}
        self.write_groups({"web": web, **groups})

    def write_service(self, name: str, files: dict[str, str], **settings: Any) -> None:
        self.site.write(f"services/{name}/service.yaml", settings)
        for path, text in files.items():
            self.site.write(f"services/{name}/files{path}", text)

    def join(self, host: Host) -> None:
        printed = self.site.attempt("site", "user-data", host.name)
        assert printed.returncode == 0, printed.stderr
        host.run("etcd-cloudinit --join -", printed.stdout)

    def add_hosts(self, count: int) -> list[Host]:
        hosts = self.fleet.boot("w", count)
        self.workers += hosts
        self.write_groups({})
        map_hosts(self.join, hosts)

        def have_joined() -> bool:
            reports = json.loads(self.fetch(self.members[0], "/v2/fleet/sites/production"))["hosts"]
            return all(reports.get(host.name, {}).get("hasOptedIn") for host in hosts)

        wait_for(have_joined, "the hosts have joined", interval=1)
        return hosts

    def prefer_members(self) -> None:
        """Raise the members' CPU priority. With one host's share of this machine, they would lose their leader."""
        for member in self.members:
            member.run("file=/proc/$(systemctl show -P MainPID etcd)/autogroup; [ ! -e $file ] || echo -18 >$file")

    def avoid_mounts(self) -> None:
        """Start the `etcd-*` units of later hosts, such as the announcers, without the mounts of their sandboxes.

        The shared kernel has one lock for all mounts, on which a batch of hosts would wait beyond its `health-timeout`.
        """
        self.fleet.files["/etc/systemd/system/etcd-.service.d/without-mounts.conf"] = WITHOUT_MOUNTS

    def fetch(self, member: Host, path: str) -> str:
        return member.run(f"curl --silent --fail --unix-socket /run/etcd/client.sock http://member{path}")

    def read_metric(self, name: str) -> list[float]:
        """Return a metric of each member."""
        lines = [line for member in self.members for line in self.fetch(member, "/metrics").splitlines()]
        return [float(line.split()[1]) for line in lines if line.startswith(f"{name} ")]

    def attempt(self, *arguments: str) -> Run:
        return time_command([self.site.etcdctl, *arguments], self.site.path, {"HOME": str(self.site.home)})

    def ctl(self, *arguments: str, status: int = 0) -> Run:
        run = self.attempt(*arguments)
        assert run.status == status, f"{arguments}: status {run.status}\n{run.output[-5000:]}"
        return run

    def write_shop(self, shop: Shop, version: str) -> None:
        settings = {"restart": "shop"} | ({} if shop.at_once == "1" else {"at-once": shop.at_once})
        if not shop.has_holds:
            settings["healthy-for"] = 0

        groups = {}
        if shop.balancer:
            settings |= {"port": 8000, "health": "/"}
            groups["edge"] = {"hosts": [shop.balancer.name], "services": ["edge"]}
            balancing = {"check": "nginx -t", "reload": "nginx", "port": 80, "health": "/"}
            self.write_service("edge", {f"{UPSTREAM}.j2": to_upstream(SERVERS)}, **balancing)

        self.write_service("shop", {f"{CONF}.j2": "{{ version }}\n", **SHOP_FILES}, **settings)
        self.place(shop.backends, ["shop"], version, **groups)

    def sum_fixed_waits(self, shop: Shop) -> float:
        rounds = shop.count_rounds()
        holds = FIRST_HOLD + (rounds - 1) * LATER_HOLD if shop.has_holds else 0
        return super().sum_fixed_waits(shop) + rounds * DRAIN + holds

    def install(self, shop: Shop) -> None:
        self.write_shop(shop, self.version)
        self.ctl("apply", ".")

    def preview(self, shop: Shop, version: str) -> Run:
        self.write_shop(shop, version)
        return self.ctl("plan", ".", status=NOT_EMPTY)

    def roll_out(self, shop: Shop, version: str) -> Run:
        self.write_shop(shop, version)
        return self.attempt("apply", ".")
