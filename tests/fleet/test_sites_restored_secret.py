"""The guides' restore of a running cluster, after its secret was replaced. Needs root."""

from fixture.manual import guide_block
from fixture.processes import run
from fixture.sites import SiteFleet

UNAUTHENTICATED = 3


def test_an_earlier_backup_does_not_bring_the_old_secret_back(programs, processes):
    site = SiteFleet(programs, processes)
    site.start_site([])
    fleet, member = site.fleet, site.member
    backup, aside = fleet.folder / "backup", fleet.folder / "aside"
    member.ctl("snapshot", "save", backup)
    site.ctl("site", "replace-secret", "--yes")

    member.stop()
    aside.mkdir()
    move = "\n".join(line for line in guide_block("backup/empty").lines if line.startswith("find "))
    run("sh", "-ec", move.replace("/var/lib/etcd", str(member.data)).replace("$old", str(aside)))

    # The member's secret file still has the old secret.
    fleet.ctl("snapshot", "restore", backup, "--data-dir", member.data, "--name", member.label)
    fleet.start_member(member).wait_until_served()

    site.ctl("member", "list")
    login = ["site", "login", "--name", "intruder", "--secret-file", fleet.secret_file]
    assert "this secret was replaced" in site.ctl(*login, status=UNAUTHENTICATED)
