"""A new host installs the last good release while the present one must wait. Needs root."""

import json
import time

import pytest
from fixture.fleet import Fleet, request
from fixture.hook_group import HookGroup, to_step
from fixture.hooks import HookHost
from fixture.keys_file import PREFIX
from fixture.processes import kill_tree, wait_for
from fixture.sites import SiteFleet
from fixture.sites import to_step as to_site_step
from fixture.turns import Rollout, start_daemons
from test_order import Site as OrderedSite

FIRST_INSTALL_SECONDS = 10


def list_rollouts(member):
    return json.loads(request(member.as_root(), "GET", "/v2/rollouts")[1])["rollouts"]


def list_holders(member):
    return [host["name"] for rollout in list_rollouts(member) for host in rollout["hosts"] if host["hasTurn"]]


@pytest.mark.parametrize("api", ["v2", "v3"])
def test_an_own_hook_does_not_wait_for_the_turn_of_a_destroyed_worker(programs, processes, api):
    daemons = start_daemons(programs, processes)
    rollout = Rollout(processes, daemons, api)
    admin, lost, new = rollout.hosts
    settings = {"prepare": "touch prepared", "verify": "test -s app.conf"}
    rollout.start(lost, **settings)
    lost.flag("hold-two")
    admin.put("two")
    lost.wait_for_count("begins", "two")
    lost.kill()
    kill_tree(daemons[1].process)

    started = time.monotonic()
    rollout.join(new, **settings)
    new.wait_for_count("serves", "first")
    assert time.monotonic() - started < FIRST_INSTALL_SECONDS

    new.wait_for("waiting for its turn", "first")
    assert (new.folder / "prepared").exists() and new.count("begins", "two") == 0
    assert list_holders(rollout.member) == [lost.name]
    assert "postponed" not in new.read_log()


def test_a_hook_from_a_key_does_not_wait_for_the_turn_of_another_host(programs, processes):
    group = HookGroup(programs, processes, "v2")
    hook = group.to_hook(prepare="true")
    group.change(hook)
    [hold] = group.flag("hold-start")
    group.ctl("set", f"{PREFIX}/value", "2")
    wait_for(lambda: ("w1", "start", "A2") in group.read_steps(), "w1 has the turn")

    new = group.add_host("w2")
    new.wait_for("waiting for its turn", "A1")
    assert [step for step in group.read_steps() if step[0] == "w2"] == [("w2", "start", "A1")]
    hold.unlink()
    new.wait_until_settled("A2")


def test_a_hook_from_a_key_gets_its_last_good_definition_during_a_halt(programs, processes):
    group = HookGroup(programs, processes, "v2")
    group.change(group.to_hook())
    group.ctl("apply", group.commit(group.to_hook("B", verify="false", verify_timeout=1)), "--wait", status=5)

    new = group.add_host("w2")
    new.wait_for("halted", "A1")
    assert [step for step in group.read_steps() if step[0] == "w2" and step[1] == "start"] == [("w2", "start", "A1")]

    group.change(group.to_hook("C"))
    new.wait_until_settled("C1")


def test_a_new_hook_from_a_key_takes_turns(programs, processes):
    group = HookGroup(programs, processes, "v2", size=2)
    holds = group.flag("hold-start")
    job = group.start_change(group.to_hook(command="start", verify=to_step("probe") + " && test -s app.conf"))
    [holder] = wait_for(lambda: list_holders(group.member), "one host has the turn")
    [other] = [host for host in group.hosts if host.name != holder]
    other.wait_for("waiting for its turn", None)

    for hold in holds:
        hold.unlink()
    assert job.wait() == 0


def test_a_hook_and_its_predecessor_get_the_last_good_release_during_a_halt(programs, processes):
    site = OrderedSite(programs, processes, turns=["tls", "site"], size=1)
    site.deploy(site.to_hooks())
    site.hosts[0].flag("fail-tls")
    site.ctl("set", f"{PREFIX}/value", "2")
    wait_for(lambda: any(rollout["halt"] for rollout in list_rollouts(site.member)), "the rollout halts")

    new = site.add_host("w2")

    def list_runs():
        return [hook for host, hook, _ in site.read_steps() if host == "w2"]

    wait_for(lambda: list_runs() == ["tls", "site"], "w2 runs both hooks in their order")
    assert [(new.folder / name).read_text() for name in ("a.pem", "site.conf")] == ["A1", "a.pem A1\n"]


def test_a_service_of_a_site_does_not_wait_for_the_turn_of_a_destroyed_worker(programs, processes):
    site = SiteFleet(programs, processes)
    [old] = site.start_site(["w1"])
    site.write_groups({"web": {"hosts": ["w1"], "services": ["web"]}, "pool": {"role": "production.pool", "services": ["web"]}})
    site.ctl("site", "login", "--name", "admin.production")
    settings = {"restart": "web", "prepare": to_site_step("web", "prepare"), "check": "while grep -q two /srv/web.conf; do sleep 0.2; done"}
    site.write_service("web", {"/srv/web.conf": "one\n"}, **settings)
    site.apply()

    site.write_service("web", {"/srv/web.conf": "two\n"}, **settings)
    site.attempt("apply", ".", "--timeout", "1s")
    wait_for(lambda: list_holders(site.member) == [old.name], "w1 has the turn")
    site.power_off(old.name)

    [new] = site.add_workers(["w2"], role="production.pool")
    wait_for(lambda: ("web", "w2") in site.list_instances(), "w2 serves")
    assert new.read("/srv/web.conf") == "one\n"
    assert list_holders(site.member) == [old.name]


def test_a_service_of_a_site_gets_its_last_good_settings_while_an_edit_has_the_turn(programs, processes):
    site = SiteFleet(programs, processes)
    [old] = site.start_site(["w1"])
    site.write_groups({"web": {"hosts": ["w1"], "services": ["web"]}, "pool": {"role": "production.pool", "services": ["web"]}})
    site.ctl("site", "login", "--name", "admin.production")
    site.write_service("web", {"/srv/web.conf": "one\n"}, restart="web")
    site.apply()

    site.write_service("web", {"/srv/web.conf": "two\n"}, restart="web", check="while [ ! -e /srv/go ]; do sleep 0.2; done")
    site.attempt("apply", ".", "--timeout", "1s")
    wait_for(lambda: list_holders(site.member) == [old.name], "w1 has the turn")

    [new] = site.add_workers(["w2"], role="production.pool")
    wait_for(lambda: ("web", "w2") in site.list_instances(), "w2 serves")
    assert new.read("/srv/web.conf") == "one\n"

    for host in old, new:
        (host.root / "srv/go").touch()
    wait_for(lambda: new.read("/srv/web.conf") == "two\n", "w2 takes its turn")


@pytest.mark.parametrize("settings", [{}, {"verify": "test -e running"}], ids=["plain", "with turns"])
def test_a_service_gets_its_first_files_although_the_command_fails_until_it_runs(programs, processes, settings):
    member = Fleet(programs, processes, 1).members[0].start().wait_until_served()
    host = HookHost(programs, processes, "n1", f"unix://{member.socket}")
    host.put("one")
    host.configure(command="echo >>runs; test -e running", on_failure=None, **settings).start()

    # The first attempt and its rollback are two runs.
    runs = host.folder / "runs"
    wait_for(lambda: runs.exists() and len(runs.read_text()) >= 4, "the hook has tried again twice")
    for _ in range(20):
        assert host.read() == "one"
        time.sleep(0.1)

    (host.folder / "running").touch()
    host.wait_for("up to date", "one")


def test_a_restart_during_the_first_rollback_does_not_leave_the_service_without_files(programs, processes):
    member = Fleet(programs, processes, 1).members[0].start().wait_until_served()
    host = HookHost(programs, processes, "n1", f"unix://{member.socket}")
    host.put("one")
    hold = host.flag("hold")
    command = "test -e app.conf || { touch rolls-back; while test -e hold; do sleep 0.1; done; }; test -e running"
    host.configure(command=command, on_failure=None).start()

    wait_for((host.folder / "rolls-back").exists, "the rollback runs the command")
    host.kill()
    hold.unlink()
    host.start()

    wait_for(lambda: host.read() == "one", "the hook writes the file again")
    host.flag("running")
    host.wait_for("up to date", "one")
