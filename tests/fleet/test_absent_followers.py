"""The cluster remembers a follower whose hook service or daemon is away, and the backends that it skips. Needs root."""

import pytest
from fixture.backends import RESTART, Site
from fixture.fleet import Host
from fixture.hooks import HookHost
from fixture.processes import TIMEOUT, wait_for


class Balancer(HookHost):
    """A worker whose hook lists the backends."""

    def __init__(self, site, api):
        fleet = site.member.fleet
        self.daemon = Host(fleet, "lb")
        self.start_daemon()
        super().__init__(fleet.programs, site.processes, "lb", f"unix://{self.daemon.socket}", api)
        self.configure().start().wait_for("up to date", "w1;w2;")
        wait_for(lambda: "up to date" in site.ctl("host", "show", "lb"), "the balancer reports", interval=0.2)

    def configure(self, condition="true", **settings):
        inline = "{% for backend in ls('/services/web') if " + condition + " %}{{ backend.value }};{% endfor %}"
        templates = [{"dest": str(self.file), "inline": inline}]
        return super().configure(key="/services/web", templates=templates, command="true", on_failure=None, **settings)

    def start_daemon(self):
        self.daemon.start("-proxy", "on", "-peers", self.daemon.fleet.peers).wait_until_served()

    def stop(self):
        self.process.terminate()
        assert self.process.wait(TIMEOUT) == 0


def wait_for_absent(site, hosts):
    def list_absent():
        return [follower["host"] for follower in site.read_rollout().get("absentFollowers", [])]

    wait_for(lambda: list_absent() == hosts, f"the absent followers are {hosts}", interval=0.2)


@pytest.mark.parametrize(("api", "away"), [("v2", "hook service"), ("v3", "daemon")])
def test_no_listed_backend_restarts_while_the_balancer_is_away(programs, processes, api, away):
    site = Site(programs, processes, api, 2)
    balancer = Balancer(site, api)
    routed = processes.folder / "restarted-under-traffic"
    backends = site.start_hooks(services=["web"], command=f'! grep -q "$HOST;" {balancer.file} || touch {routed}\n{RESTART}')
    holds = [backend.flag("hold-second") for backend in backends]

    job = site.start_apply("second")
    wait_for(lambda: site.list_restarts("second"), "the first backend restarts")
    (balancer.daemon if away == "daemon" else balancer).stop()
    for hold in holds:
        hold.unlink()

    def is_named():
        assert not routed.exists()
        return "the hook app on lb is stopped or silent" in processes.read_log("apply")

    wait_for(is_named, "the job names the follower", interval=0.2)
    if away == "daemon":
        balancer.start_daemon()
    else:
        balancer.start()

    assert job.wait(2 * TIMEOUT) == 0
    assert site.list_served() == ["second", "second"] and not routed.exists()


def test_a_follower_is_remembered_across_restarts_until_it_is_released(programs, processes):
    site = Site(programs, processes, "v2", 2)
    balancer = Balancer(site, "v2")
    backends = site.start_hooks(services=["web"])
    balancer.stop()
    wait_for_absent(site, ["lb"])

    # Afterwards, no process has the status of the hook.
    balancer.daemon.stop()
    site.member.stop()
    site.member.start().wait_until_served()
    balancer.start_daemon()

    job = site.start_apply("second")
    for backend in backends:
        site.wait_for_blocker(backend, "absent-follower", "second")
    site.run_advice(site.ctl("rollout", "status"), "rollout release")
    assert job.wait(2 * TIMEOUT) == 0


def test_a_follower_that_opts_out_or_is_removed_is_forgotten(programs, processes):
    site = Site(programs, processes, "v2", 2)
    balancer = Balancer(site, "v2")
    site.start_hooks(services=["web"])
    balancer.stop()
    wait_for_absent(site, ["lb"])

    balancer.configure(follower=False).start()
    wait_for_absent(site, [])
    balancer.stop()
    assert site.start_apply("second").wait(TIMEOUT) == 0

    balancer.configure().start().wait_for("up to date", "w1;w2;")
    assert site.start_apply("third").wait(TIMEOUT) == 0
    balancer.hook_file.unlink()
    balancer.stop()
    assert site.start_apply("fourth").wait(TIMEOUT) == 0
    assert "stopped or silent" not in processes.read_log("apply")


@pytest.mark.parametrize("api", ["v2", "v3"])
def test_a_skipped_backend_is_no_substitute(programs, processes, api):
    site = Site(programs, processes, api, 2)
    balancer = Balancer(site, api)
    balancer.configure("backend.value == 'w2' or backend.value is backend").wait_for("up to date", "w2;")
    skipped, used = site.start_hooks(services=["web"])

    job = site.start_apply("second")
    wait_for(lambda: site.list_restarts("second"), f"{skipped.name} restarts")
    site.wait_for_blocker(used, "last-listed-instance", "second")
    assert site.list_served() == ["second", "first"]

    balancer.configure()
    assert job.wait(2 * TIMEOUT) == 0
