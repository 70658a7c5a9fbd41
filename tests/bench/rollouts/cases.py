"""The cases. Each measures one tool on a new fleet, and yields the title and the value of its rows."""

import json
import math
import random
import time
from collections.abc import Callable, Iterator
from functools import partial
from typing import NamedTuple

from fixture.sites import NOT_EMPTY

from .hosts import Host
from .oxetcd import Oxetcd
from .tool import Shop, Tool, wait_until_served

OURS, PREVIOUS, ANSIBLE, CONSUL = "this build", "previous", "Ansible", "Consul"
HEALTH_TIMEOUT = 30
IDLE_SECONDS = 10
# The highest ratio of a figure to that of the previous release.
REGRESSION_MAX = 1.1
FILE_SERVICES = [f"app{number}" for number in range(5)]


class Size(NamedTuple):
    hosts: int
    at_once: str


# The value of each row for each tool.
Results = dict[str, dict[str, float]]


class Row(NamedTuple):
    title: str
    value: float
    # Returns the highest value that this build may have, given the row's values and all results.
    limit: Callable[[dict[str, float], Results], float] | None = None
    is_published: bool = True


def find_regression_limit(row: dict[str, float], _: Results) -> float:
    return REGRESSION_MAX * row.get(PREVIOUS, math.inf)


def describe_access(has_balancer: bool) -> str:
    return "behind a balancer" if has_balancer else "without a port"


def measure_further_host(tool: Tool, size: Size, has_balancer: bool) -> Iterator[Row]:
    """Compare two rollouts of one host at a time, so that the canary's hold cancels out."""
    where = describe_access(has_balancer)
    balancer = tool.add_hosts(1)[0] if has_balancer else None
    backends = tool.add_hosts(size.hosts)

    few, many = (tool.time_good_change(tool.set_up(Shop(hosts, balancer))) for hosts in (backends[:3], backends))
    yield Row(f"one value on 3 hosts {where}, s", few)
    yield Row(f"one value on {size.hosts} hosts {where}, s", many)
    yield Row(f"a further host {where}, s", (many - few) / (size.hosts - 3), find_regression_limit)


def measure_balanced(tool: Tool, size: Size) -> Iterator[Row]:
    return measure_further_host(tool, size, has_balancer=True)


def measure_portless(tool: Tool, size: Size) -> Iterator[Row]:
    return measure_further_host(tool, size, has_balancer=False)


def measure_few(tool: Tool, size: Size) -> Iterator[Row]:
    balancer, *backends = tool.add_hosts(1 + size.hosts)
    shop = tool.set_up(Shop(backends, balancer))
    yield Row(f"one value on {size.hosts} hosts, one at a time, s", tool.time_good_change(shop))
    yield Row("the fixed waits of those turns, s", tool.sum_fixed_waits(shop))

    shop = tool.set_up(Shop(backends, balancer, has_holds=False))
    title = f"one value on {size.hosts} hosts with `healthy-for: 0`, s"
    yield Row(title, tool.time_good_change(shop), lambda row, _: row.get(ANSIBLE, math.inf))
    yield Row("the fixed waits without holds, s", tool.sum_fixed_waits(shop))


def measure_batches(tool: Tool, size: Size) -> Iterator[Row]:
    balancer, *backends = tool.add_hosts(1 + size.hosts)
    shop = tool.set_up(Shop(backends, balancer, size.at_once))

    title = f"`plan` or `--check --diff` on {size.hosts} hosts, s"
    yield Row(title, tool.time_preview(shop))

    def find_limit(row: dict[str, float], results: Results) -> float:
        return min(find_regression_limit(row, results), row.get(ANSIBLE, math.inf))

    yield Row(f"one value on {size.hosts} hosts in batches, s", tool.time_good_change(shop), find_limit)
    yield Row("the fixed waits of those batches, s", tool.sum_fixed_waits(shop))


def measure_broken(tool: Oxetcd, size: Size) -> Iterator[Row]:
    balancer, *backends = tool.add_hosts(1 + size.hosts)
    shop = tool.set_up(Shop(backends, balancer))
    baseline = f"one value on {size.hosts} healthy hosts, s"
    yield Row(baseline, tool.time_good_change(shop))

    for count in 1, 2:
        backends[-count].run("touch /etc/shop.broken; systemctl restart shop")
        wait_until_served(shop, backends[:-count], tool.version)
        seconds = tool.time_good_change(shop, broken=count)
        yield Row(f"the same with {count} of them broken, s", seconds, lambda _, rows: rows[baseline][OURS] + HEALTH_TIMEOUT + 10)


def make_dashboard(seed: str, size: int) -> str:
    """Return JSON that resembles a Grafana dashboard, and shares no panel with that of another seed."""
    dice = random.Random(seed)

    def make_panel() -> dict[str, object]:
        metric = f"metric_{dice.getrandbits(48):x}"
        target = {"expr": f'sum(rate({metric}{{job="$job"}}[5m]))', "refId": "A"}
        position = {axis: dice.randrange(24) for axis in "hwxy"}
        return {"id": dice.getrandbits(24), "title": metric, "type": "timeseries", "gridPos": position, "targets": [target]}

    sample = json.dumps({"panels": [make_panel() for _ in range(100)]}, indent=2)
    return json.dumps({"panels": [make_panel() for _ in range(100 * size // len(sample))]}, indent=2)


def write_file_services(tool: Oxetcd) -> None:
    """Write five services without units. Each has one template and 0.2 MB of other files."""
    for name in FILE_SERVICES:
        files = {f"/srv/{name}/{number}.json": make_dashboard(f"{name}/{number}", 50_000) for number in range(4)}
        tool.write_service(name, {f"/srv/{name}/conf.j2": "{{ inventory_hostname }} {{ version }}\n", **files})


def apply_file_services(tool: Oxetcd, hosts: list[Host], version: str) -> float:
    tool.place(hosts, FILE_SERVICES, version)
    seconds = tool.ctl("apply", ".").seconds
    for host in hosts:
        assert {host.read(f"/srv/{name}/conf") for name in FILE_SERVICES} == {f"{host.name} {version}\n"}
    return seconds


def measure_members(tool: Oxetcd, size: Size) -> Iterator[Row]:
    """Change five services on a sixth of the hosts, and again once the others have joined."""
    write_file_services(tool)
    hosts = []
    costs = []
    for count in size.hosts // 6, size.hosts:
        hosts += tool.add_hosts(count - len(hosts))
        apply_file_services(tool, hosts, tool.version)

        tool.version = next(tool.versions)
        tool.place(hosts, FILE_SERVICES, tool.version)
        yield Row(f"`plan` of five services on {count} hosts, s", tool.ctl("plan", ".", status=NOT_EMPTY).seconds)

        before = sum(tool.read_metric("process_cpu_seconds_total"))
        seconds = apply_file_services(tool, hosts, tool.version)
        costs.append(sum(tool.read_metric("process_cpu_seconds_total")) - before)
        yield Row(f"`apply` of five services on {count} hosts, s", seconds)
        yield Row(f"the members' CPU time for that on {count} hosts, s", costs[-1])
    yield Row("the ratio of these CPU times", costs[1] / costs[0], lambda *_: 7)


def measure_log(tool: Oxetcd, size: Size) -> Iterator[Row]:
    write_file_services(tool)
    hosts = tool.add_hosts(size.hosts)
    apply_file_services(tool, hosts, "one")

    for work, limit in ("one edited value", find_regression_limit), ("an empty apply", None):
        before = tool.read_metric("oxetcd_wal_written_bytes_total")
        apply_file_services(tool, hosts, "two")
        after = tool.read_metric("oxetcd_wal_written_bytes_total")
        written = max(new - old for old, new in zip(before, after, strict=True))
        yield Row(f"log of {work} in a site of 1 MB, kB", written / 1000, limit)


def measure_dashboards(tool: Oxetcd, size: Size) -> Iterator[Row]:
    hosts = tool.add_hosts(size.hosts)
    tool.place(hosts, ["grafana"], "one")
    paths = [f"/srv/dashboards/{number}.json" for number in range(30)]
    first, second = ({path: make_dashboard(version + path, 500_000) for path in paths} for version in ("one", "two"))

    def check_hosts(files: dict[str, str]) -> None:
        for host in hosts:
            assert all(host.read(path) == text for path, text in files.items()), f"a dashboard differs on {host.name}"

    tool.write_service("grafana", first)
    yield Row("`apply` of 30 dashboards of 0.5 MB, s", tool.ctl("apply", ".").seconds)
    check_hosts(first)

    tool.write_service("grafana", second)
    yield Row("`apply` of an edit to each of them, s", tool.ctl("apply", ".").seconds)
    check_hosts(second)

    change = tool.site.read_json("history", "grafana")["changes"][0]["id"]
    yield Row("`undo` of that edit, s", tool.ctl("undo", str(change), "--wait").seconds)
    check_hosts(first)


def measure_large(tool: Oxetcd, size: Size, has_balancer: bool) -> Iterator[Row]:
    tool.prefer_members()
    tool.avoid_mounts()
    where = f"{size.hosts} hosts {describe_access(has_balancer)}"
    balancer = tool.add_hosts(1)[0] if has_balancer else None
    backends = tool.add_hosts(size.hosts)

    start = time.monotonic()
    shop = tool.set_up(Shop(backends, balancer, size.at_once))
    yield Row(f"the first `apply` on {where}, s", time.monotonic() - start)

    yield Row(f"a good change on {where} in batches, s", tool.time_good_change(shop))
    yield Row(f"a bad change on {where}, until it is undone, s", tool.time_bad_change(shop))

    tool.write_shop(shop, tool.version)
    tool.ctl("plan", ".")
    yield Row(f"`status` of {where}, s", tool.ctl("status", ".").seconds)

    start, before = time.monotonic(), sum(tool.read_metric("process_cpu_seconds_total"))
    time.sleep(IDLE_SECONDS)
    minutes = (time.monotonic() - start) / 60
    spent = sum(tool.read_metric("process_cpu_seconds_total")) - before
    yield Row(f"idle CPU time of all three members with {where}, s/min", spent / minutes)

    memory = max(tool.read_metric("process_resident_memory_bytes"))
    yield Row(f"memory of the largest member with {where}, MB", memory / 1e6)


class Case(NamedTuple):
    measure: Callable[..., Iterator[Row]]
    hosts: int
    hosts_min: int
    tools: list[str]


CASES = {
    "balanced": Case(measure_balanced, 8, 4, [OURS, PREVIOUS, ANSIBLE]),
    "portless": Case(measure_portless, 8, 4, [OURS, PREVIOUS, ANSIBLE]),
    "few": Case(measure_few, 3, 2, [OURS, ANSIBLE]),
    "batches": Case(measure_batches, 30, 2, [OURS, PREVIOUS, ANSIBLE]),
    "broken": Case(measure_broken, 5, 4, [OURS, PREVIOUS]),
    "members": Case(measure_members, 60, 6, [OURS, PREVIOUS]),
    "log": Case(measure_log, 3, 1, [OURS, PREVIOUS]),
    "dashboards": Case(measure_dashboards, 2, 1, [OURS, PREVIOUS]),
    "large": Case(partial(measure_large, has_balancer=True), 100, 2, [OURS]),
    "large-portless": Case(partial(measure_large, has_balancer=False), 100, 2, [OURS]),
}
