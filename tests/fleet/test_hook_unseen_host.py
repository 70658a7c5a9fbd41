"""A wait on a host whose hooks have no daemon to report through. Needs root."""

from fixture.fleet import Fleet
from fixture.hooks import HookHost
from fixture.processes import run

REFUSED = 4

# It gives a command the state directory "$0" as that of its host.
ON_HOST = 'mount -t tmpfs none /var/lib; mkdir /var/lib/etcd-hooks; mount --bind "$0" /var/lib/etcd-hooks; exec "$@"'


def test_a_wait_is_refused_if_it_cannot_see_the_callers_hook(programs, processes):
    member = Fleet(programs, processes, 1, logging=()).members[0].start().wait_until_served()
    seen = HookHost(programs, processes, "seen", f"unix://{member.socket}")
    unseen = HookHost(programs, processes, "unseen", f"http://127.0.0.1:{member.port}")
    seen.put("one")
    for host in seen, unseen:
        host.configure().start().wait_for("up to date", "one")

    def ctl(host, *arguments, status=0):
        return run("unshare", "--mount", "sh", "-ec", ON_HOST, host.state, *host.etcdctl, *arguments, status=status)

    def write(host, value, status):
        return ctl(host, "set", "/config/app/value", value, "--undo-on-failure", status=status)

    assert "a wait cannot see the hook app of this host" in write(unseen, "two", REFUSED)
    assert seen.ctl("get", "/config/app/value").strip() == "one"
    assert "applied" in write(seen, "three", 0)

    assert "no --wait or automatic undo includes this host" in ctl(unseen, "hook", "status")
    assert "warning" not in ctl(seen, "hook", "status")


def test_a_job_on_a_worker_waits_through_the_members_endpoint(programs, processes):
    fleet = Fleet(programs, processes, 1, logging=())
    member = fleet.members[0].start().wait_until_served()
    worker = fleet.start_worker("worker", None).wait_until_served()
    host = HookHost(programs, processes, "worker", f"unix://{worker.socket}")
    host.put("one")
    host.configure().start().wait_for("up to date", "one")

    job = ["env", f"ETCDCTL_STATUS_SOCKET={worker.socket}", programs / "etcdctl", "-C", f"http://127.0.0.1:{member.port}"]
    printed = run("unshare", "--mount", "sh", "-ec", ON_HOST, host.state, *job, "set", "/config/app/value", "two", "--wait")
    assert "worker: applied" in printed


def test_a_wait_that_finds_no_hook_names_a_missing_socket(programs, processes):
    member = Fleet(programs, processes, 1, logging=()).members[0].start().wait_until_served()

    for endpoint, lacks_socket in (f"http://127.0.0.1:{member.port}", True), (f"unix://{member.socket}", False):
        refusal = run(programs / "etcdctl", "--no-sync", "-C", endpoint, "set", "/config/app/value", "x", "--wait", status=REFUSED)
        assert "no hook watches /config/app/value" in refusal
        assert ("-unix-socket" in refusal) == lacks_socket
