"""After a restore, an announcer withdraws the revived key of a predecessor, and leaves that of a successor."""

import shutil
import time

import pytest
from fixture.fleet import Fleet, request
from fixture.processes import TIMEOUT, wait_for

KEY = "/services/web/n1"


class Service:
    """The announcers of one key. None renews it during a test."""

    def __init__(self, fleet, api):
        self.fleet, self.api, self.backup = fleet, api, fleet.folder / "backup"
        self.member = fleet.members[0].start().wait_until_served()

    def announce(self, label, *options, until="announcing"):
        command = [self.fleet.programs / "etcdctl", "-C", f"unix://{self.member.socket}", "announce", "--api", self.api]
        process = self.fleet.processes.start(label, *command, "--ttl", "900", *options, KEY, "x")
        wait_for(lambda: until in self.fleet.processes.read_log(label), f"the {label} announcer logs {until!r}")
        return process

    def is_announced(self):
        return KEY in self.member.ctl(*(["v3", "get", KEY] if self.api == "v3" else ["ls", "/services/web"]))

    def save(self):
        self.member.ctl("snapshot", "save", self.backup)

    def lose_member(self):
        self.member.stop()
        shutil.rmtree(self.member.data)

    def recover(self):
        self.member.stop()
        self.member.start("-force-new-cluster").wait_until_served()

    def replace(self):
        self.lose_member()
        self.member.start().wait_until_served()

    def restore(self):
        self.lose_member()
        self.fleet.ctl("snapshot", "restore", self.backup, "--data-dir", self.member.data, "--name", self.member.label)
        self.member.start().wait_until_served()


@pytest.fixture(params=["v2", "v3"])
def service(request, programs, processes):
    return Service(Fleet(programs, processes, 1, logging=()), request.param)


def stop(announcer):
    announcer.terminate()
    assert announcer.wait(TIMEOUT) == 0


@pytest.mark.parametrize("cluster", ["same", "empty", "empty after a recovery"])
def test_a_revived_key_is_withdrawn(service, processes, cluster):
    if cluster == "empty after a recovery":
        service.recover()
        # The next jump is as long as the time since this one.
        time.sleep(1)
    # So that the key in the backup has a higher index than any in the empty cluster.
    stop(service.announce("first"))
    old = service.announce("old")
    service.save()
    stop(old)
    if cluster != "same":
        service.replace()
    new = service.announce("new", "--stop-delay", "60")
    service.restore()
    assert service.is_announced()
    new.terminate()

    def is_stopping():
        return '"stopping"' in request(service.member.as_root(), "GET", "/v2/local/report")[1]

    wait_for(lambda: new.poll() is not None or is_stopping(), "the stop delay begins")
    assert new.poll() is None and not service.is_announced(), processes.read_log("new")


@pytest.mark.parametrize("renew_cluster", [Service.restore, Service.replace])
def test_a_successor_in_a_new_cluster_keeps_its_key(service, processes, renew_cluster):
    # So that the two writes differ in their indices, also in an empty cluster.
    stop(service.announce("first"))
    old = service.announce("old")
    service.save()
    renew_cluster(service)
    service.announce("new")
    stop(old)
    assert f"left {KEY}" in processes.read_log("old") and service.is_announced()


def test_an_owner_keeps_its_key_through_a_recovery(service, processes):
    service.announce("owner")
    other = service.announce("other", "--check", "false", until=f"left {KEY}")
    service.recover()
    stop(other)
    assert "withdrew" not in processes.read_log("other") and service.is_announced()
