"""First hook files that differ by host and have the same mistake, on hosts with a live service. Needs root."""

from fixture.backends import Site
from fixture.processes import wait_for


def start_bad_hooks(site, backends):
    for backend in backends:
        backend.configure(before="bad ").start()
    site.wait_for_phase("waiting", *backends)


def assert_halts_until_corrected(site, restarts):
    """Correct the first host, check the number of bad restarts in the fleet, and then correct the other hosts."""
    corrected, *others = site.backends
    corrected.configure()
    site.wait_for_phase("applied", corrected)

    def are_halted():
        assert len(site.list_restarts("bad")) <= restarts, site.list_restarts("bad")
        hosts = [site.read_host(backend) for backend in others]
        return all((host["waitsFor"] or {}).get("kind") == "halted" for host in hosts)

    wait_for(are_halted, "the other hosts are halted", interval=0.2)
    assert "the rollout is halted" in site.ctl("rollout", "wait", "/config/app", status=5)
    assert site.list_served() == ["first"] * 3

    for backend in others:
        backend.configure()
    site.wait_for_phase("applied", *others)
    assert not site.read_rollout()["halt"] and len(site.list_restarts("bad")) == restarts


def test_files_that_wait_when_the_first_one_fails_restart_no_further_host(programs, processes):
    site = Site(programs, processes, "v2", 3)
    first, *others = site.backends
    hold = first.flag("hold-bad")
    first.configure(before="bad ").start().wait_for_count("begins", "bad")
    start_bad_hooks(site, others)
    hold.unlink()
    site.wait_for_phase("rolled-back", first)

    assert_halts_until_corrected(site, restarts=1)


def test_files_that_arrive_during_the_halt_restart_one_further_host(programs, processes):
    site = Site(programs, processes, "v3", 3)
    first, *others = site.backends
    first.configure(before="bad ").start()
    site.wait_for_phase("rolled-back", first)

    # The cluster cannot tell these files from a correction that has reached the other hosts first.
    start_bad_hooks(site, others)
    assert_halts_until_corrected(site, restarts=2)
