"""`min-healthy` with real hooks and announcers. Needs root."""

from fixture.backends import Site
from fixture.processes import TIMEOUT, wait_for

REASON = "the instance on w3 is down, and /services/web must keep 2 of 3 instances healthy"


def test_a_majority_stays_up_until_the_failed_instance_is_repaired(programs, processes):
    site = Site(programs, processes, "v2", 3)
    first, second, failed = site.start_hooks(services=["web"], min_healthy="majority")
    failed.kill()
    failed.flag("hung")
    site.wait_for_health("failed", failed)

    job = site.start_apply("second")
    for backend in first, second:
        site.wait_for_blocker(backend, "min-healthy", "second")
    wait_for(lambda: REASON in processes.read_log("apply"), "the job names the cause")
    assert "leaves 1 of 3 instances of /services/web healthy, run etcdctl rollout override" in site.ctl("rollout", "status")
    refusal = site.ctl("host", "drain", "w1", status=4)
    assert REASON in refusal and "drain --force w1" in refusal

    failed.start()
    assert job.wait(2 * TIMEOUT) == 0, processes.read_log("apply")
    assert site.list_restarts("second")[0] == "w3" and site.list_served() == ["second"] * 3
