"""An idle hook of a site lists its keys only if the event history cannot confirm them. Needs root and libfaketime."""

from pathlib import Path

from fixture.processes import kill_tree, wait_for
from fixture.sites import SiteFleet
from fixture.tap import SocketTap

IDLE_SECONDS = 600
EVENTS_MAX = 10
KEYS = "/sites/production/services/web"


class IdleHooks:
    """The hook service of w1, behind a tap and with a clock that the test advances."""

    def __init__(self, site):
        host, processes = site.hosts["w1"], site.processes
        kill_tree(host.process)
        self.tap = processes.enter_context(SocketTap(site.daemons["w1"].socket))
        self.clock = processes.folder / "clock"
        self.clock.write_text("+0")

        # The library leaves files there.
        host.run("mount", "-t", "tmpfs", "none", "/dev/shm")
        [library] = Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1")
        variables = [f"LD_PRELOAD={library}", f"FAKETIME_TIMESTAMP_FILE={self.clock}", "FAKETIME_NO_CACHE=1"]
        processes.start("idle-hooks", *host.enter, *variables, f"ETCDCTL_PEERS={self.tap.url}", "etcdctl", "hook", "run", "--all")

    def count_listings(self):
        return self.tap.count_requests(f"{KEYS}?quorum=true")

    def count_renderings(self):
        # The hook asks for the host's address whenever it renders.
        return self.tap.count_requests("address=true")

    def advance_clock(self):
        later = self.clock.with_suffix(".new")
        later.write_text(f"+{int(self.clock.read_text()) + IDLE_SECONDS}")
        later.rename(self.clock)

    def pass_interval(self):
        """Return the number of listings in one idle interval."""
        before = self.count_listings()
        renderings = self.count_renderings()
        self.advance_clock()
        wait_for(lambda: self.count_renderings() > renderings, "the hook renders")
        return self.count_listings() - before


def test_an_idle_hook_lists_its_keys_after_an_event_that_its_watch_has_missed(programs, processes):
    site = SiteFleet(programs, processes)
    kill_tree(site.member.process)
    site.fleet.start_member(site.member, "-watch-history", str(EVENTS_MAX)).wait_until_served()
    [host] = site.start_site(["w1"])
    hooks = IdleHooks(site)
    site.write_groups({"web": {"hosts": ["w1"], "services": ["web"]}})
    site.write_service("web", {"/srv/page": "one"})
    site.apply()

    # The first event is still in the history, and the second has left it.
    for page, later_events in [("two", 0), ("three", 2 * EVENTS_MAX)]:
        # The jump of the clock may time a request out, which also causes a listing.
        wait_for(lambda: hooks.pass_interval() == 0, "an interval passes without a listing", interval=0.5)

        hooks.tap.mute("stream=true")
        site.member.ctl("set", f"{KEYS}/files/srv~2Fpage", page)
        for _ in range(later_events):
            site.member.ctl("set", "/other", "value")

        hooks.advance_clock()
        wait_for(lambda page=page: host.read("/srv/page") == page, "the hook finds the change")
