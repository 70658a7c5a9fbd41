"""A rolling restart of two Patroni whose hosts announce the primary. Needs root."""

import json
import os
import signal
from pathlib import Path

from fixture.fleet import Fleet, Host, request
from fixture.hooks import HookHost
from fixture.keys_file import Checkout, flatten
from fixture.patroni import FAILOVER_TIMEOUT, Patroni, query, write
from fixture.processes import TIMEOUT, kill_tree, wait_for

# The test is the service manager: it restarts Patroni when the file `restart` appears, and then removes the file.
RESTART = 'echo "$HOST restarts patroni" >>"$JOURNAL"; touch restart; while [ -e restart ]; do sleep 0.2; done'

STREAMING = "select count(*) from pg_stat_replication where state = 'streaming'"


class DatabaseHost(HookHost):
    """A worker with Patroni, an announcer for the role of the primary, and a hook that renders Patroni's configuration."""

    def __init__(self, fleet, name):
        daemon = Host(fleet, name).start("-proxy", "on", "-peers", fleet.peers).wait_until_served()
        super().__init__(fleet.programs, fleet.processes, name, f"unix://{daemon.socket}", "v3")

        self.patroni = Patroni(f"{name}-patroni", {"hosts": [f"127.0.0.1:{fleet.members[0].v3_port}"]}, self.processes)
        wait_for(lambda: query(self.patroni.port, "select 1"), f"PostgreSQL runs on {name}", FAILOVER_TIMEOUT, 0.5)

        curl = f"curl -fsS -o /dev/null http://127.0.0.1:{self.patroni.api_port}"
        announcement = [f"/services/primary/{name}", str(self.patroni.port), "--ttl", "10", "--check", f"{curl}/primary"]
        self.processes.start(f"{name}-announcer", *self.etcdctl, "announce", *announcement)

        config = self.patroni.config
        template = {"dest": str(config), "inline": config.read_text().replace("16MB", "{{ get('/config/app/buffers') }}")}
        self.configure(
            templates=[template],
            command=RESTART,
            verify=f"{curl}/health",
            timeout=2 * FAILOVER_TIMEOUT + TIMEOUT,
            rollout={"at-once": 1},
            healthy_for=None,
        )

    def read_buffers(self):
        return wait_for(lambda: query(self.patroni.port, "show shared_buffers"), f"{self.name} responds", interval=0.5)

    def restart_as_replica(self, successor):
        """Serve the hook's request for a restart. Patroni gives up its leader key when it stops."""
        wait_for(lambda: query(self.patroni.port, STREAMING), f"{successor.name} streams", FAILOVER_TIMEOUT, 0.5)

        unshare = self.patroni.process
        child = Path(f"/proc/{unshare.pid}/task/{unshare.pid}/children").read_text()
        os.kill(int(child), signal.SIGTERM)
        wait_for(lambda: write(successor.patroni.port), f"{successor.name} is promoted", FAILOVER_TIMEOUT, 0.5)

        # Patroni can hang at its exit after it has stopped PostgreSQL, so end it as systemd would.
        pid_file = self.patroni.config.with_name("data") / "postmaster.pid"
        wait_for(lambda: not pid_file.exists(), f"PostgreSQL has stopped on {self.name}")
        kill_tree(unshare)

        self.patroni.start()
        (self.folder / "restart").unlink()


def test_a_rolling_restart_moves_the_announced_primary(programs, processes, folder):
    fleet = Fleet(programs, processes, 1, logging=())
    [member] = fleet.members
    member.start("-v3-addr", f"127.0.0.1:{member.v3_port}").wait_until_served()
    site = Checkout(programs, folder, "v3", options=["-C", f"unix://{member.socket}"])
    site.apply({"buffers": "16MB"})

    def list_announced():
        status, body = request(member.as_root(), "GET", "/v2/keys/services/primary")
        return list(flatten(json.loads(body)["node"])) if status == 200 else []

    def list_restarts():
        return [host for host, *_ in first.read_journal()]

    first = DatabaseHost(fleet, "db1").start()
    second = DatabaseHost(fleet, "db2").start()
    wait_for(lambda: list_announced() == ["/services/primary/db1"], "db1 is announced", interval=0.5)
    wait_for(lambda: site.ctl("rollout", "status").count("applied") == 2, "the hooks adopt the files", interval=0.5)

    # Let the primary ask first, so that each host is the primary when its turn begins.
    second.kill()
    job = processes.start("apply", *site.etcdctl, "apply", site.write({"buffers": "24MB"}), "--undo-on-failure")
    wait_for((first.folder / "restart").exists, "db1 has the turn")
    second.start()
    first.restart_as_replica(second)

    wait_for(lambda: len(list_restarts()) > 1, "the turn of db1 ends", FAILOVER_TIMEOUT)
    assert list_restarts() == ["db1", "db2"]
    second.restart_as_replica(first)

    assert job.wait(FAILOVER_TIMEOUT) == 0, processes.read_log("apply")
    assert list_restarts() == ["db1", "db2"]
    assert [host.read_buffers() for host in (first, second)] == ["24MB", "24MB"]
    wait_for(lambda: list_announced() == ["/services/primary/db1"], "only db1 is announced", interval=0.5)
