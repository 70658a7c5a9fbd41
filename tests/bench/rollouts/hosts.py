"""Hosts that boot Debian with its systemd in containers, through tests/system/hosts.sh."""

import os
import shutil
import subprocess
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TypeVar

LIBRARY = Path(__file__).resolve().parents[2] / "system/hosts.sh"
DEFAULTS = {"HOSTS_STATE": "/run/oxetcd-bench", "HOSTS_BRIDGE": "oxb0", "HOSTS_NET": "10.79.200"}
SETTINGS = {name: os.environ.get(name, default) for name, default in DEFAULTS.items()}
HOSTS_AT_ONCE = 8

Result = TypeVar("Result")


def call(*words: str | Path, stdin: str = "", **variables: str) -> str:
    """Call a function of hosts.sh, and return its output."""
    command = ["bash", "-euc", '. "$0"; "$@"', LIBRARY, *words]
    environment = os.environ | SETTINGS | variables
    done = subprocess.run(command, input=stdin, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{words}: status {done.returncode}\n{done.stdout}{done.stderr}"
    return done.stdout


class Host:
    """A host whose name ends in a number, from which its address follows."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.address = call("host_address", name).strip()
        self.disk = Path(SETTINGS["HOSTS_STATE"], name, "root")

    def run(self, command: str, stdin: str = "") -> str:
        return call("host_run", self.name, command, stdin=stdin)

    def write(self, path: str, text: str) -> None:
        file = self.disk / path[1:]
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)

    def read(self, path: str) -> str | None:
        file = self.disk / path[1:]
        return file.read_text() if file.exists() else None

    def find_group(self) -> Path | None:
        """Return its control group, or None without cgroup v2."""
        groups = map(Path, call("host_groups", self.name).split())
        return next((group for group in groups if (group / "cpu.stat").exists()), None)


def read_cpu_seconds(group: Path) -> float:
    """Return the CPU time of all processes that have ever run in a control group."""
    return int((group / "cpu.stat").read_text().split()[1]) / 1e6


def map_hosts(function: Callable[[Host], Result], hosts: Iterable[Host]) -> list[Result]:
    with ThreadPoolExecutor(HOSTS_AT_ONCE) as pool:
        return list(pool.map(function, hosts))


def find_obstacle() -> str:
    """Return why hosts cannot be booted here, or an empty text."""
    if missing := call("hosts_missing").strip():
        return missing

    network = f"{SETTINGS['HOSTS_NET']}.0/24"
    is_taken = call("ip", "route", "show", "root", network)
    return f"the network {network} is in use; set HOSTS_NET to another one" if is_taken else ""


def prepare_image() -> str:
    """Return the folder of a minimal Debian with Python and nginx. It is built once."""
    commands = "systemctl disable nginx; rm /etc/nginx/sites-enabled/default"
    return call("hosts_derive", "bench-1", commands, "python3", "nginx").strip()


def install_package(image: str, package: Path, layer: Path) -> str:
    """Install a package in a layer above an image, and return the image that has both. All hosts share its files."""
    host = Host("t0")
    call("host_make", host.name, HOSTS_BASE=image)
    try:
        copy = Path(shutil.copy(package, host.disk / "root/oxetcd.deb"))
        call("chroot", host.disk, "dpkg", "--install", "/root/oxetcd.deb")
        copy.unlink()
        call("host_save", host.name, layer)
    finally:
        call("hosts_end")
    return f"{layer}:{image}"


class Fleet:
    """The hosts of one measurement."""

    # The CPU time of the hosts of all fleets that have ended.
    spent_cpu_seconds = 0.0

    def __init__(self, image: str, prepare: Callable[[Host], None] = lambda _: None) -> None:
        self.image = image
        # What is done to each host before it boots.
        self.prepare = prepare
        self.hosts: list[Host] = []
        # The files that each host gets before it boots, by path.
        self.files: dict[str, str] = {}

    def boot(self, letter: str, count: int, image: str | None = None) -> list[Host]:
        hosts = [Host(f"{letter}{len(self.hosts) + number}") for number in range(1, count + 1)]
        self.hosts += hosts
        for host in hosts:
            call("host_make", host.name, HOSTS_BASE=image or self.image)
            (host.disk / "etc/credstore/etcd.peer-secret").unlink()
            for path, text in self.files.items():
                host.write(path, text)
            self.prepare(host)
        map_hosts(lambda host: call("host_boot", host.name), hosts)
        return hosts

    def close(self) -> None:
        try:
            Fleet.spent_cpu_seconds += sum(read_cpu_seconds(group) for host in self.hosts if (group := host.find_group()))
        finally:
            call("hosts_end")
