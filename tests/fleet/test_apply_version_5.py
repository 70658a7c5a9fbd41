"""`etcdctl apply` in a cluster that is still at version 5, where the client judges a change and undoes it. Needs root."""

from pathlib import Path

import pytest
from fixture.fleet import Fleet
from fixture.hooks import HookHost
from fixture.keys_file import PREFIX, Checkout
from fixture.processes import run, wait_for

FLEET_OF_0_3_0 = Path(__file__).parents[1] / "data/releases/6f24796d.tar.gz"


@pytest.fixture
def site(programs, processes, folder):
    """A checkout for a restored cluster whose only hook watches PREFIX and an untracked prefix."""
    fleet = Fleet(programs, processes, 1, logging=())
    run("tar", "-xf", FLEET_OF_0_3_0, "-C", fleet.folder, "--strip-components=1", "fleet/backup.snap")
    fleet.restore(fleet.folder / "backup.snap")
    [member] = fleet.members
    assert member.ctl("cluster-version") == "5\n"
    member.ctl("host", "forget", "w1")
    member.ctl("host", "resume", "n1")

    site = Checkout(programs, folder, options=["-C", f"unix://{member.socket}"])
    site.apply({"value": "first"})

    host = HookHost(programs, processes, "n1", f"unix://{member.socket}")
    templates = [{"dest": str(host.file), "inline": "{{ get('/secrets/app/value', get('/config/app/value')) }}"}]
    host.configure(key=[PREFIX, "/secrets/app"], rollout={"at-once": 1}, templates=templates).start()
    host.wait_until_settled("first")
    wait_for(lambda: "n1" in member.ctl("rollout", "status"), "the host has registered")
    return site


def test_the_client_undoes_a_halted_change_and_blames_none_that_has_passed(site):
    said = site.ctl("apply", site.write({"value": "bad"}), "--undo-on-failure", status=5)
    assert "last recorded change: /config/app/value" in said and "was undone, which has ended the halt" in said, said
    assert site.ctl("get", f"{PREFIX}/value") == "first\n"

    site.apply({"value": "second"}, "--wait")
    site.put("/secrets/app/value", "bad")
    said = site.ctl("rollout", "wait", PREFIX, status=5)
    assert "an untracked key" in said and "/secrets/app" in said and "history --show" not in said, said


def test_a_secret_file_and_a_pause_are_refused(site):
    site.file.write_text(f"secret: true\nkeys:\n  {PREFIX}: {{value: s3cret}}\n")
    assert "s3cret" not in site.diff()
    assert "needs cluster version 6" in site.ctl("apply", site.file, status=4)
    assert site.ctl("get", f"{PREFIX}/value") == "first\n"

    assert "needs cluster version 6" in site.ctl("rollout", "pause", PREFIX, status=4)


def test_a_restart_names_the_cluster_version_that_it_needs(site):
    assert "needs cluster version 7" in site.ctl("restart", "app", status=4)
