"""Scripts that copy, move or delete the folder `member` give etcd's result, or fail. Needs root."""

import os
import shutil
import subprocess

import pytest
from fixture.gateway import encode
from fixture.manual import guide_block
from fixture.processes import TIMEOUT, run, wait_for
from fixture.switch import put_back_etcd_files

DATA_ERROR = 65
CHANGES = "mkdir,mkdirat,link,linkat,symlink,symlinkat,rename,renameat,renameat2,unlink,unlinkat,rmdir"


@pytest.fixture
def switched(start_etcd):
    """A member in which etcd has stored k=old, and oxetcd k=new."""
    cluster = start_etcd(size=1)
    (member,) = cluster.members
    member.gateway.put("k", "old")
    member.stop()
    cluster.switch(member)
    member.gateway.put("k", "new")
    return cluster, member


@pytest.fixture
def fresh(start_etcd):
    """A member that has never run etcd, with k=new."""
    cluster = start_etcd(size=1)
    (member,) = cluster.members
    member.stop()
    shutil.rmtree(member.directory)
    cluster.switch(member)
    member.gateway.put("k", "new")
    return cluster, member


@pytest.fixture
def outside(switched):
    """A member that 0.9.0 has switched, after its upgrade."""
    cluster, member = switched
    member.stop()
    to_outer_layout(member)
    cluster.switch(member)
    return cluster, member


@pytest.fixture(params=["switched", "fresh"])
def any_member(request, version):
    return request.getfixturevalue(request.param)


@pytest.fixture(params=["switched", "fresh", "outside"])
def any_layout(request, version):
    return request.getfixturevalue(request.param)


def read_after_start(cluster, member):
    cluster.switch(member)
    keys = member.gateway.list("k")
    member.stop()
    return keys.get("k")


def start_failing(cluster, member):
    cluster.start_ours(member)
    assert member.process.wait(TIMEOUT) == DATA_ERROR
    return cluster.read_our_log(member).splitlines()[-1]


def save_and_restore(programs, member, folder):
    """Save a snapshot, write k=later, and return a restored folder `member`."""
    run(programs / "etcdctl", "v3", "--endpoints", member.url, "snapshot", "save", folder / "backup")
    member.gateway.put("k", "later")
    member.stop()
    run(programs / "etcdutl", "snapshot", "restore", folder / "backup", "--data-dir", folder / "restored")
    return folder / "restored/member"


def to_flat_layout(directory):
    """Put the files where 0.9.0 has those of a member that never ran etcd."""
    own = (directory / "member/oxetcd").rename(directory.with_name("flat"))
    shutil.rmtree(directory)
    own.rename(directory)
    (directory / "defaults").unlink()
    (directory / "guarded").unlink()


def to_outer_layout(member):
    """Put the files where 0.9.0 has them after a switch."""
    put_back_etcd_files(member)
    (member.directory / "oxetcd").unlink()
    (member.directory / "defaults").unlink()
    own = (member.directory / "member/oxetcd").rename(member.directory / "oxetcd")
    (own / "takeover.retired").rename(own / "takeover")


def find_layout_warnings(programs, member):
    done = subprocess.run([programs / "etcdctl", "--peers", member.url, "doctor"], capture_output=True, text=True, timeout=TIMEOUT, check=False)
    assert "quorum" in done.stdout, done
    return [line for line in done.stdout.splitlines() if f"{member.name}: the keys are outside the folder member" in line]


def test_an_archive_of_member_has_the_present_keys(any_member, folder):
    cluster, member = any_member
    member.stop()
    run("tar", "czf", folder / "night.tgz", "-C", member.directory, "member")
    shutil.rmtree(member.directory)
    member.directory.mkdir()
    run("tar", "xzf", folder / "night.tgz", "-C", member.directory)
    assert read_after_start(cluster, member) == "new"


@pytest.mark.parametrize("flag", ["-a", "-L"])
def test_a_copy_of_the_directory_has_the_present_keys(any_layout, folder, flag):
    cluster, member = any_layout
    member.stop()
    run("cp", "-r", flag, member.directory, folder / "copy")
    shutil.rmtree(member.directory)
    (folder / "copy").rename(member.directory)
    member.start()
    assert member.process.wait(TIMEOUT) != 0
    assert read_after_start(cluster, member) == "new"


def test_a_copy_of_etcds_database_fails(any_layout, folder):
    _, member = any_layout
    run("cp", member.directory / "member/snap/db", folder / "night.db", status=1)


@pytest.mark.parametrize("version", ["3.4", "3.5"])
def test_etcd_does_not_start_on_the_directory(any_layout):
    cluster, member = any_layout
    member.stop()
    member.start()
    assert member.process.wait(TIMEOUT) != 0
    assert read_after_start(cluster, member) == "new"


def test_etcd_3_7_does_not_start_on_the_directory(any_layout, upstream37):
    cluster, member = any_layout
    member.stop()
    assert subprocess.run([upstream37 / "etcd", *cluster.to_options(member)], capture_output=True, timeout=TIMEOUT, check=False).returncode
    assert read_after_start(cluster, member) == "new"


def test_a_restore_can_be_taken_back(any_member, programs, folder):
    cluster, member = any_member
    restored, data = save_and_restore(programs, member, folder), member.directory / "member"
    kept = data.rename(member.directory / "member.bak")
    restored.rename(data)
    assert read_after_start(cluster, member) == "new"

    shutil.rmtree(data)
    kept.rename(data)
    assert read_after_start(cluster, member) == "later"


@pytest.mark.parametrize("is_flat", [False, True])
def test_a_wipe_after_a_restore_leaves_no_key(fresh, programs, folder, is_flat):
    cluster, member = fresh
    restored, data = save_and_restore(programs, member, folder), member.directory / "member"
    if is_flat:
        to_flat_layout(member.directory)
    run("rm", "-r", data)
    restored.rename(data)
    assert read_after_start(cluster, member) == "new"

    shutil.rmtree(data)
    assert read_after_start(cluster, member) is None


@pytest.mark.parametrize("wipe", ["rm -r member", "rm -r member/*", "mv member member.bak"])
def test_a_wipe_keeps_etcds_default_ports(switched, programs, wipe):
    cluster, member = switched
    member.stop()
    for _ in range(2):
        run("sh", "-c", f'cd "$0" && rm -rf member.bak && {wipe}', member.directory)
        assert "localhost:2380" in run(programs / "etcd", "-config=", "-print-config", "-data-dir", member.directory)
        assert read_after_start(cluster, member) is None
        assert "localhost:2380" in run(programs / "etcd", "-config=", "-print-config", "-data-dir", member.directory)


@pytest.mark.parametrize(("unwanted", "value"), [("member/oxetcd", None), ("member/oxetcd/guarded", "new")])
def test_a_wipe_of_only_etcds_folders_needs_a_choice(any_member, folder, unwanted, value):
    cluster, member = any_member
    member.stop()
    run("rm", "-rf", member.directory / "member/wal", member.directory / "member/snap")

    assert "has been deleted or replaced" in start_failing(cluster, member)
    (member.directory / unwanted).rename(folder / "unwanted")
    assert read_after_start(cluster, member) == value


@pytest.mark.parametrize(("unwanted", "value"), [("member/oxetcd", "old"), ("member/oxetcd/guarded", "new")])
def test_an_archive_of_etcd_over_member_needs_a_choice(switched, folder, version, unwanted, value):
    cluster, member = switched
    member.stop()
    run("tar", "czf", folder / "old.tgz", "-C", member.directory / "member/before-switch", ".")
    shutil.rmtree(member.directory / "member/before-switch")
    run("tar", "xzf", folder / "old.tgz", "-C", member.directory / "member")

    assert "has been deleted or replaced" in start_failing(cluster, member)
    (member.directory / unwanted).rename(folder / "unwanted")
    assert read_after_start(cluster, member) == value


def test_a_wipe_leaves_the_operators_files_alone(any_member):
    cluster, member = any_member
    member.stop()
    (member.directory / "night.tgz").write_text("kept")
    shutil.rmtree(member.directory / "member")
    assert read_after_start(cluster, member) is None
    assert (member.directory / "night.tgz").read_text() == "kept"


@pytest.mark.parametrize("program", ["etcdutl", "etcdctl"])
def test_a_restore_needs_only_member_to_be_deleted(any_member, programs, folder, program):
    cluster, member = any_member
    save_and_restore(programs, member, folder)
    shutil.rmtree(member.directory / "member")
    name = ["--name", member.name] if program == "etcdctl" else []
    run(programs / program, "snapshot", "restore", folder / "backup", "--data-dir", member.directory, *name)
    assert read_after_start(cluster, member) == "new"


def test_a_replaced_member_joins(start_etcd):
    cluster = start_etcd()
    first, _, replaced = cluster.members
    first.gateway.put("k", "old")
    cluster.kill()
    cluster.switch(*cluster.members)

    def change(path, message):
        wait_for(lambda: first.gateway.try_call(f"cluster/member/{path}", message), f"member {path} is accepted")

    change("remove", {"ID": replaced.gateway.call("maintenance/status")["header"]["member_id"]})
    replaced.kill()
    shutil.rmtree(replaced.directory / "member")
    change("add", {"peerURLs": [f"http://{replaced.peer_address}"]})
    replaced.options = ["--initial-cluster-state", "existing"]
    assert read_after_start(cluster, replaced) == "old"


def test_scripts_fail_on_member_after_a_switch_by_0_9_0(outside, programs, folder):
    cluster, member = outside
    assert find_layout_warnings(programs, member)
    member.stop()
    data = member.directory / "member"
    run("tar", "czf", folder / "night.tgz", "-C", member.directory, "member", status=2)
    run("mv", data, member.directory / "member.bak", status=1)
    run("rm", "-r", data, status=1)

    # The guide of 0.9.0 advises this.
    run("rm", "-rf", data)
    assert read_after_start(cluster, member) == "new"
    assert not data.exists()


def test_the_operator_can_move_the_keys_of_a_switch_by_0_9_0_into_member(outside, programs):
    cluster, member = outside
    member.stop()
    guide_block("from-etcd/move-keys", {"/var/lib/etcd/default": member.directory}).run()
    cluster.switch(member)
    assert member.gateway.list("k") == {"k": "new"} and not find_layout_warnings(programs, member)

    cluster.go_back(member)
    assert member.gateway.list("k") == {"k": "old"}
    member.stop()
    assert read_after_start(cluster, member) == "new"
    shutil.rmtree(member.directory / "member")
    assert read_after_start(cluster, member) is None


def test_etcd_returns_after_a_switch_by_0_9_0(outside):
    cluster, member = outside
    member.stop()
    run("sh", "-c", 'cd "$0" && rm proxy && mv -T before-switch member', member.directory)
    cluster.go_back(member)
    assert member.gateway.list("k") == {"k": "old"}


@pytest.mark.parametrize("has_restore", [False, True])
def test_the_wipe_of_0_9_0s_guide_leaves_no_key(outside, programs, folder, has_restore):
    cluster, member = outside
    save_and_restore(programs, member, folder)
    run("rm", "-rf", member.directory / "member", member.directory / "oxetcd")
    if has_restore:
        run(programs / "etcdutl", "snapshot", "restore", folder / "backup", "--data-dir", member.directory)
    assert read_after_start(cluster, member) == ("new" if has_restore else None)


def test_a_restore_keeps_the_keys_of_a_switch_by_0_9_0_aside(outside, programs, folder):
    cluster, member = outside
    save_and_restore(programs, member, folder).rename(member.directory / "member")
    assert read_after_start(cluster, member) == "new"

    shutil.rmtree(member.directory / "member/oxetcd")
    next(member.directory.glob("oxetcd.before-*")).rename(member.directory / "member/oxetcd")
    assert read_after_start(cluster, member) == "later"


@pytest.mark.parametrize(("unwanted", "value"), [("member/oxetcd", "new"), ("oxetcd", "later")])
def test_a_restore_by_0_9_0_after_a_downgrade_needs_a_choice(any_member, programs, folder, unwanted, value):
    cluster, member = any_member
    restored = save_and_restore(programs, member, folder)
    # That release renames the link instead of the folder that it leads to.
    (member.directory / "oxetcd").rename(member.directory / "oxetcd.before-1")
    (restored / "oxetcd-restore").rename(member.directory / "oxetcd")

    assert "hold different data" in start_failing(cluster, member)
    (member.directory / unwanted).rename(folder / "unwanted")
    assert read_after_start(cluster, member) == value


def test_a_replaced_store_is_kept_unless_it_is_hard_linked(fresh, folder):
    cluster, member = fresh
    # The copy has the same identity as the member, but lacks its last write.
    run("cp", "-a", member.directory / "member", folder / "copy")
    member.gateway.put("k", "later")
    member.stop()
    to_flat_layout(member.directory)
    (member.directory / "member").unlink()
    (folder / "copy").rename(member.directory / "member")
    assert read_after_start(cluster, member) == "new"

    (kept,) = member.directory.glob("oxetcd.before-*")
    shutil.rmtree(member.directory / "member/oxetcd")
    kept.rename(member.directory / "member/oxetcd")
    assert read_after_start(cluster, member) == "later"


@pytest.mark.parametrize("layout", ["flat", "switched", "restored"])
def test_a_kill_at_any_step_of_the_migration_loses_nothing(request, version, folder, layout):
    cluster, member = request.getfixturevalue("fresh" if layout == "flat" else "switched")
    member.stop()
    if layout == "flat":
        to_flat_layout(member.directory)
    else:
        to_outer_layout(member)
    if layout == "restored":
        shutil.rmtree(member.directory / "member")
        (member.directory / "oxetcd/takeover").unlink()
    original = member.directory.rename(folder / "original")

    def is_killed(call, count):
        """Start on the original directory, and kill the main thread as it begins that call for the Nth time."""
        shutil.rmtree(member.directory, ignore_errors=True)
        shutil.copytree(original, member.directory)
        inject = ["-e", f"trace={call}", "-e", f"inject={call}:signal=KILL:when={count}"]
        cluster.start_ours(member, wrapper=["strace", "-D", "-qq", "-o", os.devnull, *inject])
        wait_for(lambda: not member.is_running() or member.gateway.try_call("kv/range", {"key": encode("k")}), "it serves or ends")
        has_ended = not member.is_running()
        member.kill()
        return has_ended

    kills = 0
    for call in (f"?{name}" for name in CHANGES.split(",")):
        count = 1
        while is_killed(call, count):
            assert read_after_start(cluster, member) == "new", (call, count)
            assert not (member.directory / "member/snap/db").exists()
            assert not list(member.directory.glob("oxetcd.before-*/member.copy")) or call.startswith(("?unlink", "?rmdir"))
            kills, count = kills + 1, count + 1
    assert kills >= (2 if layout == "switched" else 4)


def test_a_log_on_another_disk_keeps_the_files_in_place(fresh, programs, folder):
    cluster, member = fresh
    member.stop()
    to_flat_layout(member.directory)
    (member.directory / "wal").symlink_to((member.directory / "wal").rename(folder / "disk"))
    assert read_after_start(cluster, member) == "new"
    assert (member.directory / "member").is_file() and "wal is a link or a mount" in cluster.read_our_log(member)
    cluster.switch(member)
    assert find_layout_warnings(programs, member)


def test_a_log_on_another_disk_keeps_a_restore_by_0_9_0_in_place(fresh, programs):
    cluster, member = fresh
    member.stop()
    own = member.directory / "oxetcd"
    own.unlink()
    (member.directory / "member/oxetcd").rename(own)
    shutil.rmtree(member.directory / "member")
    (own / "wal").rename(member.directory / "disk")
    (own / "wal").symlink_to("../disk")
    for _ in range(2):
        assert read_after_start(cluster, member) == "new"
    assert "wal is a link or a mount" in cluster.read_our_log(member) and not (member.directory / "member").exists()
    cluster.switch(member)
    assert find_layout_warnings(programs, member)


def test_the_keys_are_in_member_on_overlayfs(fresh, folder):
    cluster, member = fresh
    member.stop()
    shutil.rmtree(member.directory)
    member.directory.mkdir()
    # The layers are on two file systems, so files and folders report different devices.
    mount = """mkdir "$0"; mount -t tmpfs layer "$0"; mkdir "$0/upper" "$0/work"
        mount -t overlay -o "lowerdir=$1,upperdir=$0/upper,workdir=$0/work,xino=off" data "$1"; shift; exec "$@" """
    cluster.start_ours(member, wrapper=["unshare", "--mount", "sh", "-ec", mount, folder / "layer", member.directory])
    wait_for(lambda: member.gateway.try_call("kv/range", {"key": encode("k")}), "it serves")
    assert os.path.isdir(f"/proc/{member.process.pid}/root{member.directory}/member/oxetcd/wal")


def test_root_takes_over_its_own_files_in_a_directory_of_another_user(start_etcd):
    cluster = start_etcd(size=1)
    (member,) = cluster.members
    member.gateway.put("k", "old")
    member.stop()
    shutil.chown(member.directory, "nobody")
    assert read_after_start(cluster, member) == "old"
