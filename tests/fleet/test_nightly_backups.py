"""Which hosts make nightly backups, the disk space that these leave to a member, and the advice of `doctor`. Needs root."""

import json
import os
import subprocess

import pytest
from fixture.fleet import Fleet
from fixture.namespaces import NamespaceHost
from fixture.processes import TIMEOUT, run

MIB = 1 << 20
BACKUPS = "/var/lib/etcd-backup"
TIMER_LINK = "/etc/systemd/system/timers.target.wants/etcd-backup.timer"

# The space that a member's log needs, besides its snapshots.
LOG_BYTES = 64 * MIB


class MemberHost(NamespaceHost):
    """A host with the files of a running etcd.service."""

    def __init__(self, processes, programs):
        super().__init__(processes, programs, "h1")
        self.sh(f"mkdir -p /run/etcd {BACKUPS} {os.path.dirname(TIMER_LINK)}; touch /var/lib/etcd/member")

    def sh(self, script):
        return self.run("sh", "-ec", script)

    def is_due(self, *variables):
        return json.loads(self.run(*variables, "etcdctl", "-o", "json", "snapshot", "due"))["isDue"]

    def has_backup_metrics(self):
        self.sh("mkdir -p /var/lib/etcd-hooks; etcdctl hook metrics /run/hooks.prom")
        return "\noxetcd_backup_failing " in (self.root / "run/hooks.prom").read_text()

    def leave_free(self, size):
        """Resize /var/lib, so that this many bytes are free."""
        total = os.statvfs(self.root / "var/lib")
        used = (total.f_blocks - total.f_bfree) * total.f_frsize
        self.sh(f"mount -o remount,size={used + size} /var/lib")

    def list_backups(self, directory=BACKUPS):
        return self.run("ls", "-A", directory).split()


@pytest.fixture
def host(programs, processes):
    return MemberHost(processes, programs)


@pytest.mark.parametrize("change", [
    "rm /var/lib/etcd/member; touch /var/lib/etcd/members",
    "rm /var/lib/etcd/member; touch /var/lib/etcd/enrolment",
    "touch /var/lib/etcd/standby",
    "rmdir /run/etcd",
    "mkdir /run/data /var/lib/etcd-service; touch /run/data/standby; printf /run/data >/var/lib/etcd-service/data-dir",
], ids=["worker", "enrolled", "standby", "unused", "moved"])
def test_a_former_member_makes_no_backups_and_reports_none(host, change):
    assert host.is_due()
    host.sh(f"ln -s /nowhere {TIMER_LINK}; echo success 26 >{BACKUPS}/.last-result")
    assert host.has_backup_metrics()

    host.sh(change)
    assert not host.is_due()
    assert not host.has_backup_metrics()

    assert host.is_due("ETCD_BACKUP_ANY_HOST=true")
    assert host.has_backup_metrics()


def test_a_member_that_has_lost_its_data_is_still_due(host):
    host.sh("rm -r /var/lib/etcd")
    assert host.is_due()


def test_a_host_that_has_made_backups_as_a_client_continues(host):
    host.sh("rmdir /run/etcd")
    assert not host.is_due()

    host.sh(f"echo success 26 >{BACKUPS}/.last-result")
    assert host.is_due()


def test_a_renamed_backup_is_not_deleted(programs, processes):
    member = Fleet(programs, processes, 1).members[0].start().wait_until_served()
    folder = processes.folder / "backups"
    folder.mkdir()

    member.ctl("snapshot", "save", "--keep", "1", folder)
    [first] = folder.iterdir()
    renamed = first.rename(folder / "etcd-before-the-upgrade.snap")
    generated = folder / "etcd-20000101T000000Z.snap"
    generated.write_bytes(renamed.read_bytes())

    member.ctl("snapshot", "save", "--keep", "1", folder)
    assert (renamed.exists(), generated.exists()) == (True, False)


def test_backups_leave_a_member_the_space_for_its_snapshots(programs, processes, host):
    member = Fleet(programs, processes, 1, logging=()).members[0].start().wait_until_served()
    run(programs / "etcdctl", "-C", f"unix://{member.socket}", "set", "/large", stdin=os.urandom(MIB // 2).hex())

    def save(directory=BACKUPS, status=0):
        run(*host.enter, "etcdctl", "-C", f"unix://{member.socket}", "snapshot", "save", "--keep", "14", directory, status=status)
        return host.list_backups(directory)

    for _ in range(4):
        earlier = save()
    assert len(earlier) == 4
    size = (host.root / BACKUPS.lstrip("/") / earlier[0]).stat().st_size

    # A backup that would not leave room for one snapshot fails, and removes nothing.
    host.leave_free(LOG_BYTES + size * 3 // 2)
    assert save(status=1) == earlier

    # Another disk has no such limit.
    host.sh(f"mkdir /run/other; mount -t tmpfs -o size={size * 5 // 2} none /run/other")
    assert [len(save("/run/other")) for _ in range(2)] == [1, 2]

    # Old backups make room for three snapshots and the next backup, which takes two of them here.
    host.leave_free(LOG_BYTES + size * 7 // 2)
    later = save()
    assert len(later) == 3 and later[:2] == earlier[2:]
    assert save()[:2] == later[1:]


def test_doctor_advises_a_service_without_the_timer(programs, processes, host):
    fleet = Fleet(programs, processes, 1, logging=())
    [member] = fleet.members
    member.process = processes.start("n1", *host.enter, "OXETCD_DATA_DIR_RECORD=/run/data-dir", *member.command())
    member.wait_until_served()

    def list_levels():
        # The status of `doctor` also depends on the load of the machine.
        command = [programs / "etcdctl", "-C", f"unix://{member.socket}", "-o", "json", "doctor"]
        done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT, check=False)
        return [finding["level"] for finding in json.loads(done.stdout) if finding["check"] == "backups"]

    assert list_levels() == ["warning"]

    stamp, mask = "/var/lib/systemd/timers/stamp-etcd-backup.timer", "/etc/systemd/system/etcd-backup.timer"
    for remedy, reversal in [
        (f"ln -s /nowhere {TIMER_LINK}", f"rm {TIMER_LINK}"),
        (f"ln -s /dev/null {mask}", f"rm {mask}"),
        (f"install -D /dev/null {stamp}", f"touch -d '2 days ago' {stamp}"),
    ]:
        host.sh(remedy)
        assert list_levels() == []
        host.sh(reversal)
        assert list_levels() == ["warning"]
