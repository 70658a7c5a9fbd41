"""The sync of a site's steps. The case `power` of tests/system has the power cuts. Needs root."""

import os
from pathlib import Path

import pytest
from fixture.processes import kill_tree, wait_for
from fixture.sites import FAILED, SiteFleet

# Nothing reads the requests of this mount, so every access blocks, as with a lost server.
STUCK_MOUNT = """
mkdir /srv/remote
exec 3<>/dev/fuse
mount --internal-only --no-canonicalize -t fuse.sshfs -o fd=3,rootmode=40000,user_id=0,group_id=0 server: /srv/remote
touch /run/mounted
exec sleep infinity
"""


@pytest.mark.skipif(not os.path.exists("/dev/fuse"), reason="needs FUSE")
def test_a_stuck_network_mount_delays_no_step(programs, processes):
    site = SiteFleet(programs, processes)
    [host] = site.start_site(["w1"])
    processes.start("mount", *host.enter, "sh", "-ec", STUCK_MOUNT)
    wait_for(lambda: host.read("/run/mounted") is not None, "the mount exists")
    assert host.run("sh", "-c", "timeout 1 ls /srv/remote; echo $?").strip() == "124"

    site.write_groups({"web": {"hosts": ["w1"], "services": ["web"]}})
    site.write_service("web", {}, restart="web", prepare="echo 1 >/srv/release")
    assert site.apply() == {"w1": "changed"}
    assert "cannot sync /srv/remote" not in processes.read_log("w1-hooks")


# Like a thin volume, it accepts more than its backing store holds, and fails only when the kernel writes the data back.
THIN_VOLUME = """
mkdir -p /run/store "$0"
mount -t tmpfs -o size=8m none /run/store
truncate -s 64M /run/store/image
mkfs.ext4 -q -b 4096 -O ^has_journal -E lazy_itable_init=0 /run/store/image
mount -o loop,errors=continue /run/store/image "$0"
"""
needs_loop_device = pytest.mark.skipif(not os.path.exists("/dev/loop-control"), reason="needs loop devices")


@pytest.fixture
def site(programs, processes):
    site = SiteFleet(programs, processes)
    [site.host] = site.start_site(["w1"])
    site.write_groups({"web": {"hosts": ["w1"], "services": ["web"]}})
    return site


def to_lost_write(directory):
    return f"head -c 20M /dev/urandom >{directory}/release"


@needs_loop_device
@pytest.mark.parametrize("settings", [{}, {"prepare": "true"}], ids=["turn", "prepare"])
def test_an_earlier_error_fails_no_step(site, processes, settings):
    site.host.run("sh", "-ec", THIN_VOLUME, "/opt")
    site.host.run("sh", "-ec", f"{to_lost_write('/opt')}; if sync /opt/release; then exit 1; fi")
    site.host.run("sh", "-ec", "mount -o remount,size=64m /run/store; rm /opt/release")

    site.write_service("web", {"/etc/note.txt": "1"}, **settings)
    assert site.apply() == {"w1": "changed"}
    assert "an earlier write to /opt has failed" in processes.read_log("w1-hooks")


@needs_loop_device
def test_a_link_hides_no_lost_write(site):
    site.host.run("sh", "-ec", THIN_VOLUME, "/run/data")
    site.host.run("ln", "-s", "../run/data", "/srv/app")

    site.write_service("web", {"/srv/app/note.txt": "1"}, prepare=to_lost_write("/srv/app"))
    assert "cannot write /run/data" in site.ctl("apply", ".", status=FAILED)


@needs_loop_device
@pytest.mark.parametrize(("step", "status"), [("prepare", 0), ("after-start", FAILED)])
@pytest.mark.parametrize("disk", ["/var/lib/etcd-hooks", "/opt", "/run/data"])
def test_the_sync_of_another_program_hides_no_lost_write(site, processes, disk, step, status):
    kill_tree(site.host.process)
    site.host.run("sh", "-ec", THIN_VOLUME, disk)
    site.host.process = processes.start("w1-hooks", *site.host.enter, "etcdctl", "hook", "run", "--all")

    # The volume works again before the step ends, so the repetition of `prepare` passes.
    command = f"{to_lost_write(disk)}; sync -f {disk} || true; mount -o remount,size=64m /run/store; sync -f {disk} || true"
    site.write_service("web", {}, restart="web", **{step: command})
    site.ctl("apply", ".", status=status)

    log = processes.read_log("w1-hooks")
    assert f"cannot write {disk}" in log
    assert log.count("running prepare") == (2 if step == "prepare" else 0)


@needs_loop_device
@pytest.mark.parametrize("directory", ["/run/data", "/opt"])
def test_a_command_can_unmount_a_disk_lazily(site, directory):
    site.host.run("sh", "-ec", THIN_VOLUME, directory)
    site.write_service("web", {}, restart="web", prepare=f"umount --lazy {directory}")
    assert site.apply() == {"w1": "changed"}


@needs_loop_device
def test_a_disk_that_an_error_has_made_read_only_fails_only_its_host(programs, processes):
    site = SiteFleet(programs, processes)
    broken, sound = site.start_site(["w1", "w2"])
    broken.run("sh", "-ec", THIN_VOLUME.replace("errors=continue", "errors=remount-ro"), "/srv")
    site.write_groups({"web": {"hosts": ["w1", "w2"], "services": ["web", "tool"]}})
    site.write_service("web", {"/srv/conf/a.txt": "1"})
    site.write_service("tool", {"/etc/tool.txt": "1"})
    site.apply()

    device = os.path.basename(broken.run("findmnt", "-no", "SOURCE", "/srv").split()[-1])
    Path(f"/sys/fs/ext4/{device}/trigger_fs_error").write_text("a test")

    # A service that writes elsewhere still changes.
    site.write_service("tool", {"/etc/tool.txt": "2"}, prepare="touch /etc/prepared")
    assert site.apply() == {"w1": "changed", "w2": "changed"}

    site.write_service("web", {"/srv/conf/a.txt": "2"})
    assert "the change is not blamed" in site.ctl("apply", ".", "--first", "w1", status=FAILED)
    assert (broken.read("/srv/conf/a.txt"), sound.read("/srv/conf/a.txt")) == ("1", "2")


@needs_loop_device
def test_an_interrupted_first_prepare_still_fails_for_its_lost_write(site, processes):
    site.host.run("sh", "-ec", THIN_VOLUME, "/opt")
    first_run = f"{to_lost_write('/opt')}; sync /opt/release || true; mount -o remount,size=64m /run/store; touch /run/written"
    site.write_service("web", {}, restart="web", prepare=f"[ -e /run/written ] || {{ {first_run}; sleep 600; }}")
    site.ctl("apply", ".", "--timeout", "1s", status=FAILED)
    wait_for(lambda: site.host.read("/run/written") is not None, "the write is lost")

    kill_tree(site.host.process)
    site.host.process = processes.start("w1-hooks", *site.host.enter, "etcdctl", "hook", "run", "--all")
    wait_for(lambda: "cannot write /opt" in processes.read_log("w1-hooks"), "the repetition fails")
    assert "an earlier write" not in processes.read_log("w1-hooks")
