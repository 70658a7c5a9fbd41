"""The number of hosts that a bad change reaches, and the recovery from it, with real hooks and announcers. Needs root."""

from fixture.backends import Site
from fixture.processes import TIMEOUT, wait_for

# The settings of cloud-config/fleet-keys/web, and the stop delay of the announcer's unit.
EXAMPLE_ANNOUNCER = ("--ttl", "10", "--check-failures", "2", "--stop-delay", "3")
EXAMPLE_HOOK = {"services": ["web"], "timeout": 15, "healthy_for": None, "wait": None}


def test_a_failure_after_the_hold_leaves_two_of_five_healthy_and_is_undone(programs, processes):
    site = Site(programs, processes, "v2", 5, EXAMPLE_ANNOUNCER)
    site.start_hooks(**EXAMPLE_HOOK)
    job = site.start_apply("late")

    def has_ended():
        served = site.list_served()
        assert len([value for value in served if value]) >= 2, served
        return job.poll() is not None

    wait_for(has_ended, "the job ends", 4 * TIMEOUT, interval=0.1)

    said = processes.read_log("apply")
    assert job.returncode == 5 and "went down after the host had passed" in said, said
    assert "failed and was undone. " in said, said
    assert len(site.list_restarts("late")) <= 3
    assert site.list_served() == ["first"] * 5


def test_a_host_that_cannot_start_does_not_block_the_undo(programs, processes):
    site = Site(programs, processes, "v3", 3)
    faulty, *others = site.start_hooks()
    change = site.apply({"value": "second"}, "--wait")
    for backend in site.backends:
        backend.flag("hung")
    site.wait_for_health("failed", *site.backends)

    # Let the faulty host ask first.
    fault = faulty.flag("cannot-start")
    for backend in others:
        backend.kill()
    job = processes.start("undo", *site.etcdctl, "undo", change, "--wait")
    site.wait_for_phase("failed", faulty)
    for backend in others:
        backend.start()

    assert job.wait(TIMEOUT) == 5
    assert site.list_served() == [None, "first", "first"]
    said = processes.read_log("undo")
    assert "the change is not blamed" in said and "rollout release" not in said, said
    for text in said, site.ctl("rollout", "status"), site.attempt("doctor").stdout, site.ctl("host", "show", "w1"):
        assert "w1 is set aside, because its service was down before the change" in text, text
        assert "etcdctl host drain w1\n" in text, text

    fault.unlink()
    assert "w1 may try again" in site.run_advice(said, "rollout resume")
    assert "applied on 3 hosts" in site.ctl("rollout", "wait", "/config/app")
    assert site.list_served() == ["first"] * 3


def test_an_untried_change_goes_to_one_host_whatever_at_once_is(programs, processes):
    site = Site(programs, processes, "v3", 4)
    backends = site.start_hooks(rollout={"at-once": 3})

    def begin(value):
        """Apply a value, and hold each restart. Return the first backend once all have asked for a turn."""
        for backend in backends:
            backend.flag(f"hold-{value}")
        site.apply({"value": value})
        index = site.list_changes()[0]["index"]

        def have_asked():
            return all(host["index"] >= index for host in site.read_rollout()["hosts"]) and site.list_restarts(value)

        wait_for(have_asked, "all hosts have asked", interval=0.2)
        holders = [backend for backend in backends if site.read_host(backend)["hasTurn"]]
        assert len(holders) == 1
        return holders[0]

    # A good value goes to three hosts at once after the first one has passed.
    first = begin("second")
    (first.folder / "hold-second").unlink()
    wait_for(lambda: len(site.list_restarts("second")) == 4, "the other three hosts restart together")
    for backend in backends:
        (backend.folder / "hold-second").unlink(missing_ok=True)
    site.ctl("rollout", "wait", "/config/app")

    first = begin("bad")
    (first.folder / "hold-bad").unlink()
    assert "the rollout is halted" in site.ctl("rollout", "wait", "/config/app", status=5)
    assert site.list_restarts("bad") == [first.name]


def test_a_bad_edit_that_reaches_other_hosts_during_the_halt_restarts_at_most_one_more(programs, processes):
    site = Site(programs, processes, "v3", 3)
    corrected, *others = site.start_hooks()
    corrected.configure(before="bad ")
    site.wait_for_phase("rolled-back", corrected)

    # The files differ by host, so the cluster cannot tell these late edits from corrections.
    for backend in others:
        backend.configure(before="bad ")
    site.wait_for_phase("waiting", *others)
    corrected.configure(before="good ")
    site.wait_for_phase("applied", corrected)

    assert "the rollout is halted" in site.ctl("rollout", "wait", "/config/app", status=5)
    assert len(site.list_restarts("bad")) <= 2
    wait_for(lambda: site.list_served() == ["good", "first", "first"], "the second host has rolled back")
