"""A large fleet of real hosts: its cost, and its announcements while members fail and restart."""

import signal
import time
from argparse import Namespace

from fixture.processes import TIMEOUT, wait_for

from .comparison import Figures, measure_idle_sites
from .machine import Machine
from .oxetcd import TTL_SECONDS, OxetcdSite, call, encode
from .site import make_hooks

RESTART_PAUSE_SECONDS = 5
SENTINEL = "/services/sentinel"


class LossObserver:
    """A further host, whose event hooks record each announcement that is deleted or expires."""

    def __init__(self, site: OxetcdSite) -> None:
        self.site = site
        host = Machine(site.processes, "observer")
        self.journal = host.folder / "events"
        self.journal.touch()

        command = 'echo "$ETCD_HOOK_NAME $ETCD_WATCH_ACTION $ETCD_WATCH_KEY" >>events'
        hook = {"key": "/services/", "recursive": True, "command": command}
        site.start_worker(host)
        site.start_hooks(host, {api: hook | {"api": api} for api in site.apis})
        self.catch_up()

    def list_removals(self) -> list[tuple[str, str]]:
        events = [line.split() for line in self.journal.read_text().splitlines()]
        return [(api, key) for api, action, key in events if action in ("delete", "compareAndDelete", "expire")]

    def catch_up(self) -> None:
        """Remove a key on purpose until the hooks record that, which also proves that they notice a loss."""
        key = f"{SENTINEL}{time.monotonic_ns()}"

        def is_noticed() -> bool:
            self.site.put(key, "present")
            leader = self.site.find_leader()
            call(leader, "DELETE", f"/v2/keys{key}")
            call(leader, "POST", "/v3/kv/deleterange", {"key": encode(key)})
            return all((api, key) in self.list_removals() for api in self.site.apis)

        wait_for(is_noticed, "the observer notices a removed key", interval=0.5)

    def count_losses(self) -> int:
        self.catch_up()
        return sum(not key.startswith(SENTINEL) for _, key in self.list_removals())


def restart(site: OxetcdSite, member: Machine, stop_signal: signal.Signals, downtime: float) -> None:
    process = member.started.pop()
    process.send_signal(stop_signal)
    process.wait(TIMEOUT)
    time.sleep(downtime)

    site.start_member(member)
    site.wait_for_member(member)
    time.sleep(RESTART_PAUSE_SECONDS)


def measure_survival(args: Namespace, small: OxetcdSite, large: OxetcdSite) -> Figures:
    small.announce(small.add_hosts(args.real_hosts // 10, make_hooks()))
    large.announce(large.add_hosts(args.real_hosts, make_hooks()))
    figures = measure_idle_sites(args, {"small": small, "large": large})

    # The leader stays down for more than a TTL, so a host that waits for it loses its keys.
    observer = LossObserver(large)
    restart(large, large.find_leader(), signal.SIGKILL, downtime=TTL_SECONDS + 5)
    for member in large.servers:
        restart(large, member, signal.SIGTERM, downtime=0)

    time.sleep(TTL_SECONDS)
    figures["large"]["lost"] = observer.count_losses()

    # Every host must still follow its keys.
    hook = make_hooks()[1]
    runs = {host: len(hook.list_runs(host)) for host in large.hosts}
    large.put(f"{hook.key}/value", "restarted")
    for host in large.hosts:
        hook.wait_for_run(host, runs[host] + 1)
    return figures
