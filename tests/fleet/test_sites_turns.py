"""A site's turn waits for evidence instead of fixed times. Needs root."""

import json
import re
from concurrent.futures import ThreadPoolExecutor

import pytest
from fixture.balanced import EDGE, BalancedSite
from fixture.fleet import request
from fixture.processes import wait_for
from fixture.sites import FAILED

# Only the hook has this variable. Its first check of an edit passes, and the second fails in the hold.
FAILS_ONCE = """
[ -n "$ETCD_HOOK_NAME" ] && grep -q edited /srv/edge.conf || exit 0
echo >>/run/checks
[ "$(wc -l </run/checks)" != 2 ]
"""


@pytest.fixture
def site(programs, processes):
    """w1 runs `shop` and `job`, which has no port. w2 runs the balancer."""
    site = BalancedSite(programs, processes, ["w1", "w2"])
    site.place(shop=["w1"], job=["w1"], edge=["w2"])
    site.write_shop()
    site.write_service("job", {}, restart="job")
    site.write_edge(health="/")
    site.apply()
    return site


def read_announcer(site, service):
    report = json.loads(request(site.daemons["w1"].as_root(), "GET", "/v2/local/report")[1])
    items = (item for item in report["services"] if item["name"] == f"production.{service}")
    return next((item for item in items if item["state"] == "announced"), {})


def has_settled(announcer):
    return announcer and not announcer.get("isSettling")


def test_a_confirmed_return_ends_before_the_stop_delay(site, processes):
    w1 = site.hosts["w1"]
    assert "stopDelay" not in read_announcer(site, "job")
    assert "stopDelay" in read_announcer(site, "shop")

    w1.run("systemctl", "stop", "etcd-announce@production.shop")
    entry = "/services/production.shop/w1", f"127.0.0.1:{site.ports['w1']['shop_port']}"
    options = "--check", "etcdctl site probe --unit shop.service", "--stop-delay", "10m"
    probe = 'ETCD_ANNOUNCE_PROBE={"units": ["shop.service"]}'
    processes.start("announcer", *w1.enter, "env", probe, "etcdctl", "announce", *entry, *options)

    wait_for(lambda: read_announcer(site, "shop").get("stopDelay") == 600, "the new announcer writes the key")
    wait_for(lambda: has_settled(read_announcer(site, "shop")), "the balancer's confirmation ends the return")


def test_a_missing_backend_excuses_a_balancers_failure_and_a_wrong_route_fails_early(site, processes):
    w1, w2 = site.hosts.values()

    (w2.root / "run/health").write_text(FAILS_ONCE)
    w1.run("systemctl", "stop", "etcd-announce@production.shop")
    site.write_edge(EDGE + "# edited", health="sh /run/health", **{"healthy-for": 1})
    with ThreadPoolExecutor(1) as pool:
        # The exit status depends on whether the backend returns before `apply` judges the site.
        applying = pool.submit(site.attempt, "apply", ".")
        wait_for(lambda: len(w2.read("/run/checks") or "") > 2, "the check runs again after its failure")
        w1.run("systemctl", "start", "etcd-announce@production.shop")
    assert "has failed" not in applying.result().stderr
    assert "# edited" in w2.read("/srv/edge.conf")
    wait_for(lambda: has_settled(read_announcer(site, "shop")), "the balancer has its backend again")

    site.write_edge(EDGE.replace("proxy_pass http://shop;", "return 502;"), health="/")
    assert "was undone" in site.ctl("apply", ".", status=FAILED)
    assert float(re.findall(r"did not pass within ([\d.]+) s", processes.read_log("w2-hooks"))[0]) < 30
