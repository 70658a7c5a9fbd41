"""The work that both products get, and the interface through which they get it."""

from abc import ABC, abstractmethod
from dataclasses import dataclass

from fixture.processes import Processes, wait_for

from .machine import Machine

SERVICES = ("web", "api", "cache")
START_TIMEOUT = 240


@dataclass(frozen=True)
class Hook:
    """Writes the keys below /config/NAME to NAME.conf, and then appends the time to NAME.runs."""

    name: str
    has_rollout: bool = False
    has_second_key: bool = False
    has_template: bool = True

    @property
    def key(self) -> str:
        return f"/config/{self.name}"

    @property
    def command(self) -> str:
        return f"date +%s.%N >>{self.name}.runs"

    def list_runs(self, host: Machine) -> list[float]:
        path = host.folder / f"{self.name}.runs"
        return [float(line) for line in path.read_text().split()] if path.exists() else []

    def wait_for_run(self, host: Machine, count: int) -> float:
        """Wait until the command has run that often, and return the time of that run."""
        wait_for(
            lambda: len(self.list_runs(host)) >= count, f"run {count} of {self.name} in {host.folder}", START_TIMEOUT
        )
        return self.list_runs(host)[count - 1]


def make_hooks(count: int = 10) -> list[Hook]:
    """Return the hooks of a host. Of each ten, three have `rollout`."""
    return [Hook(f"app{number:02}", has_rollout=number % 10 in (0, 3, 6)) for number in range(count)]


class Site(ABC):
    """Three servers of one product, and their hosts."""

    def __init__(self, processes: Processes) -> None:
        self.processes = processes
        self.servers = [Machine(processes, f"n{number}") for number in (1, 2, 3)]
        self.hosts: list[Machine] = []
        self.announcing: list[Machine] = []
        self.filled_keys: set[str] = set()

    def add_hosts(self, count: int, hooks: list[Hook], *, has_own_programs: bool = False) -> list[Machine]:
        """Start hosts, and wait until their hooks have run.

        A host with its own copy of the programs shares none of their pages with other hosts.
        """
        for hook in hooks:
            if hook.key not in self.filled_keys:
                self.put(f"{hook.key}/value", "first")
                self.filled_keys.add(hook.key)

        added = []
        for _ in range(count):
            host = Machine(self.processes, f"w{len(self.hosts):04}")
            self.hosts.append(host)
            added.append(host)
            self.start_host(host, hooks, has_own_programs=has_own_programs)

        for host in added:
            for hook in hooks:
                hook.wait_for_run(host, 1)
        return added

    def announce(self, hosts: list[Machine]) -> None:
        """Announce the services of the hosts, and wait until the servers have them."""
        for host in hosts:
            self.start_services(host)
        self.announcing += hosts
        wait_for(self.has_all_services, "all services are announced", START_TIMEOUT, interval=0.5)

    def has_all_services(self) -> bool:
        return self.count_services() == len(self.announcing) * len(SERVICES)

    @abstractmethod
    def start_host(self, host: Machine, hooks: list[Hook], *, has_own_programs: bool) -> None: ...

    @abstractmethod
    def start_services(self, host: Machine) -> None:
        """Give the host its services, each with a shell command as a health check every 10 s."""

    @abstractmethod
    def count_services(self) -> int:
        """Count the healthy instances that the servers know."""

    @abstractmethod
    def count_log_entries(self) -> int: ...

    @abstractmethod
    def put(self, key: str, value: str) -> float:
        """Write a key at the leader, and return the time just before the request."""

    @abstractmethod
    def fill(self, prefix: str, values: dict[str, str]) -> None:
        """Write many keys below a prefix that has none."""
