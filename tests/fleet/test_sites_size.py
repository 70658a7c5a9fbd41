"""Large sites: what their changes log, and how they reach the hosts. Needs root."""

import json
import re

import pytest
from fixture.fleet import request
from fixture.sites import FAILED, MISTAKE, SiteDirectory, SiteFleet, read_tree


def make_dashboard(title, size):
    """Return JSON of about `size` bytes, which all depend on the last letter of `title`."""
    return json.dumps({"title": title, "panels": [title[-1] * 996] * (size // 1000)})


def make_dashboards(count, size, version):
    return {f"/srv/boards/{number}.json": make_dashboard(f"{number} {version}", size) for number in range(count)}


def read_boards(host):
    return {path: content.decode() for path, (content, _) in read_tree(host.root, "srv/boards/*").items()}


def count_logged_bytes(site):
    metrics = request(site.member.as_root(), "GET", "/metrics")[1]
    return int(re.search(r"^oxetcd_wal_written_bytes_total (\d+)$", metrics, re.MULTILINE)[1])


def test_an_apply_logs_only_what_differs(programs, processes):
    site = SiteFleet(programs, processes)
    [host] = site.start_site(["w1"])
    site.write_service("web", {"/srv/version.j2": "{{ version }}\n", **make_dashboards(2, 500_000, "a")})
    site.write_groups({"web": {"hosts": ["w1"], "services": ["web"], "vars": {"version": "one"}}})
    site.apply()

    before = count_logged_bytes(site)
    assert before > 1_000_000
    assert site.apply() == {"w1": "unchanged"}
    site.replace("site.yaml", '"one"', '"two"')
    site.replace("services/web/files/srv/boards/0.json", '"panels"', '"rows"')
    site.apply()

    assert host.read("/srv/version") == "two\n" and '"rows"' in host.read("/srv/boards/0.json")
    assert count_logged_bytes(site) - before < 55_000


def test_thirty_dashboards_reach_a_host_and_are_undone(programs, processes):
    site = SiteFleet(programs, processes)
    site.timeout = 300
    [host] = site.start_site(["w1"])
    site.write_groups({"web": {"hosts": ["w1"], "services": ["web"]}})
    good = make_dashboards(30, 500_000, "a")
    site.write_service("web", good, check="! grep -q b /srv/boards/7.json")
    site.ctl("apply", ".")
    assert read_boards(host) == good

    site.write_service("web", make_dashboards(30, 500_000, "b"), check="! grep -q b /srv/boards/7.json")
    assert "was undone" in site.ctl("apply", ".", status=FAILED)
    assert read_boards(host) == good

    site.write_service("web", good, check="! grep -q b /srv/boards/7.json")
    site.ctl("plan", ".")


def test_a_request_has_room_for_the_escapes_of_the_largest_site(programs, processes):
    member = SiteFleet(programs, processes).member
    # JSON doubles the length of quotes and line ends. Spaces stand in for those, because they are parsed faster.
    body = json.dumps({"prefixes": ["/config"], "keys": []}) + " " * (33 << 20)
    status, _ = request(member.as_root(), "POST", "/v2/history/diff", body, {"Content-Type": "application/json"})
    assert status == 200


def test_a_site_beyond_the_limit_is_refused_with_its_largest_files(programs, tmp_path):
    site = SiteDirectory(programs, tmp_path)
    groups = {"web": {"hosts": ["w1"], "services": ["web"]}}
    site.write("site.yaml", {"name": "production", "members": {"n1": "127.0.0.1"}, "groups": groups})
    sizes = {"a": 1, "b": 6, "c": 1, "d": 5, "e": 4}
    site.write_service("web", {f"/srv/{name}": "x" * (size << 20) for name, size in sizes.items()})

    printed = site.ctl("render", ".", status=MISTAKE)
    assert re.findall(r"files/srv/(\w):1:.*above the limit of 16 MiB", printed) == ["b", "d", "e"]


ALIASES = f"text: &text {'a' * 100_000}\nlist: [{', '.join(['*text'] * 70)}]\n"
LARGE = "{{ 'x' * 30000000 }}"
ENDLESS = "{% for i in range(100000) %}{% for j in range(100000) %}{% endfor %}{% endfor %}"

# The numbers of hosts and services, the files with a placeholder for each of 40 numbers, and the limit.
EXPANSIONS = {
    "aliases in many files": (40, 1, {"host_vars/h%d.yml": ALIASES}, "64 MiB"),
    "a variable of many services": (1, 40, {"services/s%d/files/srv/a.j2": "{{ text[0] }}{{ list[0][0] }}", "group_vars/all.yml": ALIASES}, "64 MiB"),
    "a setting of many hosts": (1000, 1, {"services/s0/service.yaml": f"prepare: echo {'a' * 100_000}"}, "64 MiB"),
    "large templates": (1, 1, {"services/s0/files/srv/%d.j2": LARGE}, "64 MiB"),
    "large templates after a wrong one": (1, 1, {"services/s0/files/srv/a%d.j2": LARGE, "services/s0/files/srv/0.j2": "{{ 1 / 0 + [] }}"}, "64 MiB"),
    "a large template of many hosts": (40, 1, {"services/s0/files/srv/a.j2": LARGE}, "256 MiB"),
    "endless templates": (1, 1, {"services/s0/files/srv/%d.j2": ENDLESS}, "4 s"),
    "endless services": (1, 40, {"services/s%d/files/srv/a%d.j2": ENDLESS}, "4 s"),
    "hosts": (10_001, 1, {}, "10000 hosts"),
    "instances": (3000, 40, {}, "100000 instances"),
}


@pytest.mark.parametrize("name", EXPANSIONS)
def test_what_a_site_expands_to_has_a_limit(programs, tmp_path, name):
    hosts, services, files, limit = EXPANSIONS[name]
    site = SiteDirectory(programs, tmp_path)
    group = {"hosts": [f"h{number}" for number in range(hosts)], "services": [f"s{number}" for number in range(services)]}
    site.write("site.yaml", {"name": "production", "members": {"m1": "10.0.0.1"}, "groups": {"web": group}})
    for service in group["services"]:
        site.write(f"services/{service}/service.yaml", "")
    for path, text in files.items():
        for number in range(40 if "%d" in path else 1):
            site.write(path.replace("%d", str(number)), text)

    printed = site.ctl("render", ".", status=MISTAKE, wrapper=["prlimit", f"--data={1 << 30}", "--cpu=10"])
    assert limit in printed
    assert printed.count("\n") <= 3, printed
