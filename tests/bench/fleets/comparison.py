"""The parts that give oxetcd and Consul the same work at the same time."""

import signal
import time
from argparse import Namespace
from collections.abc import Mapping
from statistics import median

from fixture.processes import send_signal, wait_for

from .machine import Machine, Meter
from .site import Hook, Site, make_hooks

# The values of a part, by side and quantity.
Figures = dict[str, dict[str, float]]
Sites = Mapping[str, Site]

STALL_SECONDS = 10
RECOVERY_SECONDS = 15
CHANGES = 5
# The report of a change follows with the worker's next heartbeat.
REPORT_SECONDS = 2.5


def provide_full_host(site: Site) -> Machine:
    """Return the first host that has ten hooks and three services. Start it if there is none."""
    if not site.announcing:
        site.announce(site.add_hosts(1, make_hooks(), has_own_programs=True))
    return site.announcing[0]


def measure_host(args: Namespace, sites: Sites) -> Figures:
    hosts = {}
    for side, site in sites.items():
        full = site.add_hosts(1, make_hooks(), has_own_programs=True)
        hosts[side] = full + site.add_hosts(1, make_hooks(2)) + site.add_hosts(1, make_hooks(20))
        site.announce(hosts[side])
    time.sleep(args.settle)

    meters = {side: [Meter([host]) for host in hosts[side]] for side in sites}
    time.sleep(args.duration)

    figures = {}
    for side, site in sites.items():
        ten, two, twenty = (meter.read_per_minute() for meter in meters[side])
        figures[side] = {
            "traffic": ten.traffic_kb,
            "cpu": ten.cpu_seconds,
            "growth": twenty.traffic_kb / two.traffic_kb,
            "connections": hosts[side][0].count_connections(),
            "memory": hosts[side][0].read_memory_mb(),
        }
        assert site.has_all_services(), f"{side} has lost a service"
    return figures


def measure_latency(args: Namespace, sites: Sites) -> Figures:
    hooks = [Hook("template"), Hook("event", has_template=False)]
    hosts = {side: site.add_hosts(1, hooks)[0] for side, site in sites.items()}
    figures: Figures = {side: {} for side in sites}

    for hook in hooks:
        delays_ms: dict[str, list[float]] = {side: [] for side in sites}
        for number in range(args.writes):
            # The sides alternate, because the speed of a machine varies.
            for side, site in sites.items():
                time.sleep(0.1)
                runs = len(hook.list_runs(hosts[side]))
                written = site.put(f"{hook.key}/value", str(number))
                delays_ms[side].append((hook.wait_for_run(hosts[side], runs + 1) - written) * 1e3)

        for side in sites:
            figures[side][hook.name] = median(delays_ms[side])
    return figures


def measure_change(args: Namespace, sites: Sites) -> Figures:
    hook = Hook("tree", has_second_key=True)
    hosts = {}
    for side, site in sites.items():
        site.fill(hook.key, {f"key{number:05}": f"value-{number:014}" for number in range(args.keys)})
        [hosts[side]] = site.add_hosts(1, [hook])
        site.announce([hosts[side]])
    time.sleep(REPORT_SECONDS)

    meters = {side: Meter([host]) for side, host in hosts.items()}
    for number in range(CHANGES):
        for side, site in sites.items():
            runs = len(hook.list_runs(hosts[side]))
            site.put(f"{hook.key}/key00000", f"changed-{number}")
            hook.wait_for_run(hosts[side], runs + 1)
        time.sleep(REPORT_SECONDS)

    figures = {}
    for side, meter in meters.items():
        used = meter.read_per(CHANGES)
        figures[side] = {"traffic": used.traffic_kb, "cpu": used.cpu_seconds * 1e3}

        rendered = (hosts[side].folder / f"{hook.name}.conf").read_text()
        assert rendered.count("key") == args.keys, f"the file of {side} lacks keys"
    return figures


def measure_stall(_args: Namespace, sites: Sites) -> Figures:
    hosts = {side: provide_full_host(site) for side, site in sites.items()}
    time.sleep(REPORT_SECONDS)
    before = {side: host.count_connection_attempts() for side, host in hosts.items()}

    pids = [pid for site in sites.values() for server in site.servers for pid in server.list_pids()]
    send_signal(pids, signal.SIGSTOP)
    time.sleep(STALL_SECONDS)
    send_signal(pids, signal.SIGCONT)
    time.sleep(RECOVERY_SECONDS)

    figures: Figures = {}
    for side, site in sites.items():
        # A host that never reconnects would have the best count, so check that it follows a change.
        hook = make_hooks()[1]
        runs = len(hook.list_runs(hosts[side]))
        site.put(f"{hook.key}/value", "resumed")
        hook.wait_for_run(hosts[side], runs + 1)
        figures[side] = {"attempts": hosts[side].count_connection_attempts() - before[side]}

    for side, site in sites.items():
        wait_for(site.has_all_services, f"{side} has its services after the stall", interval=0.5)
    return figures


def measure_members(args: Namespace, sites: Sites) -> Figures:
    for site in sites.values():
        site.announce(site.add_hosts(args.hosts, make_hooks()))
    return measure_idle_sites(args, sites)


def measure_idle_sites(args: Namespace, sites: Sites) -> Figures:
    """Return what the servers, and all hosts together, use in a minute."""
    time.sleep(args.settle)
    entries = {side: site.count_log_entries() for side, site in sites.items()}
    meters = {side: [Meter(site.servers), Meter(site.hosts)] for side, site in sites.items()}
    time.sleep(args.duration)

    figures = {}
    for side, site in sites.items():
        servers, hosts = (meter.read_per_minute() for meter in meters[side])
        figures[side] = {
            "cpu": servers.cpu_seconds,
            "total_cpu": servers.cpu_seconds + hosts.cpu_seconds,
            "traffic": hosts.traffic_kb,
            "entries": (site.count_log_entries() - entries[side]) * 60 / args.duration,
        }
        assert site.has_all_services(), f"{side} has lost a service"
    return figures
