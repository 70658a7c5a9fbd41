"""The traffic of an idle host of a site, beside Consul. The hosts are namespaces, and a script replaces systemd."""

import argparse
import time
from pathlib import Path

from fixture.fleet import write_private
from fixture.namespaces import enter_private_network
from fixture.processes import Processes
from fixture.sites import SiteDirectory, SiteHost
from fleets.comparison import provide_full_host
from fleets.consul import ConsulSite
from fleets.machine import Machine, Meter, become_router
from fleets.oxetcd import OxetcdSite
from fleets.site import SERVICES, make_hooks

CONSTANT = "{{ inventory_hostname }}\n" + "# A line of a configuration file.\n" * 30


def make_processes(parent: Processes, name: str) -> Processes:
    (parent.folder / name).mkdir()
    return Processes(parent.folder / name)


def start_idle_host(programs: Path, cluster: OxetcdSite) -> Machine:
    """Return a worker with as many services and announcers as Consul's host has watches and checks."""
    processes = cluster.processes
    host = Machine(processes, "w0")
    site = SiteDirectory(programs, processes.folder)
    services = [hook.name for hook in make_hooks()]
    for number, name in enumerate(services):
        settings = {"reload": name} if number < len(SERVICES) else {}
        site.write_service(name, {f"/srv/{name}.conf.j2": CONSTANT}, **settings)

    members = {member.name: member.address for member in cluster.servers}
    groups = {"web": {"hosts": [host.name], "services": services}}
    site.write("site.yaml", {"name": "production", "members": members, "groups": groups})
    site.ctl("site", "login", "--secret-file", cluster.fleet.secret_file, "--name", "admin")

    write_private(cluster.token_file, cluster.fleet.make_token(role="production.host"))
    cluster.start_worker(host)
    agents = SiteHost(processes, programs, host.name, host.folder / "socket", "production")
    host.started.append(agents.process)
    site.apply()
    return host


def measure_idle(args: argparse.Namespace, programs: Path, processes: Processes) -> tuple[float, float]:
    """Return the kB per minute of our host and of Consul's."""
    with enter_private_network(), make_processes(processes, "a") as ours, make_processes(processes, "b") as theirs:
        become_router()
        consul = ConsulSite(theirs, args.consul.resolve())
        cluster = OxetcdSite(ours, programs, ["v2"], [])
        hosts = [start_idle_host(programs, cluster), provide_full_host(consul)]
        time.sleep(args.settle)

        meters = [Meter([host]) for host in hosts]
        time.sleep(args.duration)
        our_kb, their_kb = (meter.read_per_minute().traffic_kb for meter in meters)
        assert cluster.count_services() == consul.count_services() == len(SERVICES), "a service is not announced"
    return our_kb, their_kb
