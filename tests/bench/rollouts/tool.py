"""What the compared tools have in common: the files that they deploy, and the checks of their results."""

import abc
import asyncio
import contextlib
import itertools
import math
import subprocess
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from fixture.processes import wait_for

from .hosts import Fleet, Host
from .shop import START_SECONDS
from .traffic import Tally, fetch, sending_traffic

CONF = "/etc/shop.conf"
UPSTREAM = "/etc/nginx/conf.d/shop.conf"
STARTS = "/srv/shop.starts"
BAD = "bad"

SHOP_FILES = {
    "/srv/shop.py": Path(__file__).with_name("shop.py").read_text(),
    "/etc/systemd/system/shop.service": (
        "[Service]\nExecStart=/usr/bin/python3 -IS /srv/shop.py\nRestart=on-failure\nRestartSec=2\n"
        "[Install]\nWantedBy=multi-user.target\n"
    ),
}


def to_upstream(servers: str) -> str:
    """Return nginx's file. It must not retry, which would hide a stopped backend, nor prefer one after a reload."""
    route = "location / { proxy_pass http://shop; proxy_next_upstream off; }"
    return f"upstream shop {{\nrandom;\n{servers}}}\nserver {{ listen 80; access_log off; {route} }}\n"


@dataclass
class Shop:
    """Where the service runs. Without a balancer, the tools are not told its port."""

    backends: list[Host]
    balancer: Host | None
    at_once: str = "1"
    # Whether a site keeps its default holds, or sets `healthy-for: 0`. The playbook never holds a host.
    has_holds: bool = True

    def count_rounds(self) -> int:
        """Return the number of batches, of which the first has one host."""
        batch = int(self.at_once.removesuffix("%"))
        if self.at_once.endswith("%"):
            batch = max(1, len(self.backends) * batch // 100)
        return 1 + math.ceil((len(self.backends) - 1) / batch)


class Run(NamedTuple):
    seconds: float
    status: int
    output: str


def time_command(command: list[str | Path], folder: Path, environment: dict[str, str]) -> Run:
    start = time.monotonic()
    options = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
    # A new session has no terminal, on which the command would ask.
    done = subprocess.run(command, input="", cwd=folder, env=environment, start_new_session=True, check=False, **options)
    return Run(time.monotonic() - start, done.returncode, done.stdout)


def read_version(host: Host) -> str | None:
    status, body = asyncio.run(fetch(host.address, 8000, "/"))
    return body.split()[0] if status == 200 else None


def wait_until_served(shop: Shop, backends: list[Host], version: str) -> None:
    for host in backends:
        wait_for(lambda host=host: read_version(host) == version, f"{host.name} serves {version}")
    if balancer := shop.balancer:
        wait_for(lambda: has_routes(balancer, backends), "the balancer lists the backends")
        wait_for(lambda: asyncio.run(fetch(balancer.address, 80, "/"))[0] == 200, "the balancer serves")


def has_routes(balancer: Host, backends: list[Host]) -> bool:
    lines = [line for line in (balancer.read(UPSTREAM) or "").splitlines() if line.endswith(" max_fails=0;")]
    return sorted(lines) == sorted(f"server {host.address}:8000 max_fails=0;" for host in backends)


class Tool(abc.ABC):
    """A tool with a fleet of its own."""

    def __init__(self, fleet: Fleet, folder: Path) -> None:
        self.fleet = fleet
        self.folder = folder
        self.tally = Tally()
        self.versions = (f"v{number}" for number in itertools.count())
        self.version = next(self.versions)

    @abc.abstractmethod
    def add_hosts(self, count: int) -> list[Host]:
        """Boot hosts, and bring them under the tool's control."""

    @abc.abstractmethod
    def install(self, shop: Shop) -> None:
        """Run the present version on exactly these backends."""

    @abc.abstractmethod
    def preview(self, shop: Shop, version: str) -> Run:
        """Show what a version would change."""

    @abc.abstractmethod
    def roll_out(self, shop: Shop, version: str) -> Run:
        """Withdraw, restart, check and return each backend."""

    def sum_fixed_waits(self, shop: Shop) -> float:
        """Return the seconds of a rollout behind a balancer that no faster machine would shorten."""
        return shop.count_rounds() * START_SECONDS

    def set_up(self, shop: Shop) -> Shop:
        self.install(shop)
        wait_until_served(shop, shop.backends, self.version)
        return shop

    @contextlib.contextmanager
    def under_traffic(self, shop: Shop) -> Iterator[None]:
        for host in shop.backends:
            host.write(STARTS, "")
        with contextlib.ExitStack() as stack:
            if shop.balancer:
                stack.enter_context(sending_traffic(shop.balancer.address, len(shop.backends), self.tally))
            yield

    def time_preview(self, shop: Shop) -> float:
        version = next(self.versions)
        run = self.preview(shop, version)
        assert f"+{version}" in run.output, f"the preview lacks the change:\n{run.output}"
        return run.seconds

    def time_good_change(self, shop: Shop, broken: int = 0) -> float:
        """Return the seconds of a rollout, after which each backend but the last `broken` ones must serve the change."""
        version = self.version = next(self.versions)
        healthy = shop.backends[:len(shop.backends) - broken]
        with self.under_traffic(shop):
            run = self.roll_out(shop, version)
            if not shop.balancer:
                # Without a port, a tool knows only that the unit is active.
                wait_until_served(shop, healthy, version)
            served = {host.name: read_version(host) for host in healthy}

        assert (run.status == 0) == (broken == 0), f"status {run.status} beside {broken} broken hosts:\n{run.output}"
        assert set(served.values()) == {version}, f"{version} is not in force: {served}\n{run.output}"
        for host in healthy:
            assert host.read(STARTS) == f"{version}\n", f"{host.name} has started {host.read(STARTS).split()}"
        wait_until_served(shop, healthy, version)
        return run.seconds

    def time_bad_change(self, shop: Shop) -> float:
        """Return the seconds until a version that cannot start has failed on one backend, and has been undone."""
        with self.under_traffic(shop):
            run = self.roll_out(shop, BAD)
            if not shop.balancer:
                wait_until_served(shop, shop.backends, self.version)
            served = {host.name: read_version(host) for host in shop.backends}

        restarted = [host.name for host in shop.backends if host.read(STARTS)]
        assert run.status != 0 and "was undone" in run.output, f"status {run.status}:\n{run.output}"
        assert set(served.values()) == {self.version}, f"{self.version} is not back: {served}\n{run.output}"
        assert len(restarted) == 1, f"the bad change has restarted {restarted}"
        wait_until_served(shop, shop.backends, self.version)
        return run.seconds
