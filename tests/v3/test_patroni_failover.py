"""Three hosts follow the leader key of a real Patroni, whatever a bad change does to them. Needs root."""

import json
import urllib.request

from fixture.fleet import Fleet, Host
from fixture.patroni import FAILOVER_TIMEOUT, Patroni, query, write
from fixture.processes import kill_tree, wait_for
from fixture.turns import Rollout

LEADER = "/service/pg/leader"
TEMPLATE = f"{{{{ get('/config/app/value') }}}}\n{{{{ get('{LEADER}', 'none') }}}}"
STREAMING = "select count(*) from pg_stat_replication where state = 'streaming'"


def switch_over(primary, replica):
    wait_for(lambda: query(primary.port, STREAMING), f"{replica.name} streams", FAILOVER_TIMEOUT, 0.5)

    def is_accepted():
        body = json.dumps({"leader": primary.name, "candidate": replica.name}).encode()
        try:
            urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"http://127.0.0.1:{primary.api_port}/switchover", body).close()
        except OSError:
            # Patroni refuses until it has learned the replica's position.
            return write(replica.port)
        return True

    wait_for(is_accepted, "Patroni switches over", FAILOVER_TIMEOUT, 1)
    wait_for(lambda: write(replica.port), f"{replica.name} is promoted", FAILOVER_TIMEOUT, 0.5)


def list_leaders(host):
    """List the successive leaders that the host has loaded."""
    names = [name for name in (host.folder / "loaded").read_text().split() if name != "none"]
    return [name for index, name in enumerate(names) if names[index - 1 : index] != [name]]


def test_all_hosts_follow_a_failover_during_a_rollback_a_power_cut_and_a_halt(programs, processes):
    fleet = Fleet(programs, processes, 1, logging=())
    [member] = fleet.members
    member.start("-v3-addr", f"127.0.0.1:{member.v3_port}").wait_until_served()
    options = ["-proxy", "on", "-peers", fleet.peers]
    daemons = [Host(fleet, name).start(*options).wait_until_served() for name in ("w1", "w2", "w3")]

    store = {"hosts": [f"127.0.0.1:{member.v3_port}"]}
    pg1 = Patroni("pg1", store, processes)
    wait_for(lambda: write(pg1.port), "pg1 is the primary", FAILOVER_TIMEOUT, 0.5)
    pg2 = Patroni("pg2", store, processes)

    rollout = Rollout(processes, daemons, "v3")
    rollout.admin.put("first")
    for host in rollout.hosts:
        template = {"dest": str(host.file), "inline": TEMPLATE}
        verify = "echo $(tail -n 1 app.conf) >>loaded"
        host.configure(key=["/config/app", LEADER], templates=[template], verify=verify, on_failure=None, timeout=600).start()
    for host in rollout.hosts:
        host.wait_for("up to date", "first\npg1")

    # The failover happens while the first host runs the bad change, so its rollback must bring the new leader.
    holds = [host.flag("hold-bad") for host in rollout.hosts]
    rollout.admin.put("bad")
    first, others = rollout.find_first("bad")
    switch_over(pg1, pg2)
    for host in others:
        wait_for(lambda host=host: list_leaders(host) == ["pg1", "pg2"], f"{host.name} follows while it waits")

    rollback_hold, runs = first.flag("hold-first"), first.count("begins", "first")
    for hold in holds:
        hold.unlink()
    first.wait_for_count("begins", "first", runs + 1)
    assert first.read() == "first\npg2"

    # The power fails in that rollback, and the hook starts before its daemon.
    daemon = daemons[rollout.hosts.index(first)]
    first.kill()
    kill_tree(daemon.process)
    rollback_hold.unlink()
    first.start()
    wait_for(lambda: list_leaders(first) == ["pg1", "pg2"], "the rollback ends without a cluster")
    assert first.read() == "first\npg2"

    switch_over(pg2, pg1)
    daemon.start(*options).wait_until_served()
    first.wait_for("rolled back", "first\npg1")
    for host in others:
        host.wait_for("halted", "first\npg1")

    switch_over(pg1, pg2)
    first.wait_for("rolled back", "first\npg2")
    for host in others:
        host.wait_for("halted", "first\npg2")
    assert [list_leaders(host) for host in rollout.hosts] == [["pg1", "pg2", "pg1", "pg2"]] * 3
    assert [host.count("begins", "bad") for host in others] == [0, 0]
