"""`etcd -dry-run` beside a running etcd, and what a host reports while the cluster switches."""

import contextlib
import os
import shutil
import signal
import socket
import subprocess
import threading

import pytest
from fixture.processes import TIMEOUT, run, wait_for
from fixture.switch import Writers, hash_files


def dry_run(cluster, *words, **options):
    """Return the obstacles and the whole output."""
    done = subprocess.run([cluster.ours, "-dry-run", *map(str, words)], capture_output=True, text=True, check=False,
                          timeout=TIMEOUT, **options)
    obstacles = [line for line in done.stdout.splitlines() if line.startswith("obstacle: ")]
    assert (done.returncode, done.stderr) == (bool(obstacles), ""), done.stdout
    return obstacles, done.stdout


def beside(member, *words):
    return dry_run(member.cluster, "-pid", member.process.pid, *words)


def assert_listed(obstacles, *texts):
    assert [sum(text in line for line in obstacles) for text in texts] == [1] * len(obstacles), obstacles


@pytest.mark.parametrize("version", ["3.4", "3.5"])
def test_a_writing_etcd_has_no_obstacle_and_nothing_changes(start_etcd):
    cluster = start_etcd(size=1, options=["--snapshot-count", "20", "--backend-batch-interval", "5ms"])
    (member,) = cluster.members
    with Writers(cluster, 2) as writers:
        for _ in range(3):
            writers.wait_for_more(20)
            assert beside(member)[1].endswith("no obstacle: this host can switch\n")
    member.stop()
    files = hash_files(cluster.folder)
    assert dry_run(cluster, "--", *cluster.to_options(member))[0] == []
    assert hash_files(cluster.folder) == files and os.listdir(member.directory) == ["member"]


def test_all_obstacles_are_listed_at_once(start_etcd, theirs):
    cluster = start_etcd(options=["--enable-v2"])
    member, down = cluster.leader(), cluster.follower()
    for key in "k%e4", "k%f6":
        member.request("PUT", f"/v2/keys/{key}", {"value": "x" * 700_000})
    for words in ["user", "add", "root:secret"], ["auth", "enable"]:
        run("env", "ETCDCTL_API=2", theirs / "etcdctl", "--endpoints", member.url, *words)
    member.gateway.put("/large", "x" * 700_000)
    down.kill()
    of_data = ["not UTF-8", "authentication of its own", f"{down.name} (http://{down.peer_address}) does not respond"]
    assert_listed(beside(member)[0], *of_data)
    options = [*cluster.to_options(member), "--first", "1", "--tls-min-version=SSL", "--second", "--quota-backend-bytes=1100000"]
    variables = {"DAEMON_ARGS": "--third=1", "ETCD_FORCE_NEW_CLUSTER": "true", "ETCD_CLIENT_CERT_AUHT": "true"}
    assert_listed(dry_run(cluster, "--", *options, env=variables)[0], *of_data, '"-first"', '"-second"', '"-third"', '"SSL"',
                  "ETCD_FORCE_NEW_CLUSTER", "ETCD_CLIENT_CERT_AUHT", "raise quota-backend-bytes")


def test_a_faulty_file_hides_no_other_obstacle(start_etcd, folder):
    cluster = start_etcd(size=2, election_ms=500)
    member, down = cluster.members
    down.kill()
    options, file = cluster.to_options(member), folder / "options"
    tls = ["--cert-file", folder / "absent.crt", "--key-file", folder / "absent.key"]

    def check(words, *texts):
        assert_listed(dry_run(cluster, "--", *words)[0], f"{down.peer_address}) does not respond", *texts)

    check([*options, *tls, "--config", file, "--tls-min-version=SSL"], "cannot read the configuration file", '"SSL"', "no https URL", "absent.crt")
    file.write_text('ETCD_CERT_FIEL=a\nETCD_CORS="b\nkey_fiel = "c"\nsnapshot_count = []\n')
    check([*options, *tls, "--config", file], *(f"{file}:{line}:" for line in range(1, 5)), "no https URL", "absent.crt")
    valid = "".join(f"{flag[2:]}: {value}\n" for flag, value in zip(options[::2], options[1::2], strict=True))
    file.write_text("cert-fiel: a\ncors: {b: c}\ntrusted-ca-file: d\ntls-min-version: SSL\n" + valid)
    check(["--config-file", file], *(f"{file}:{line}:" for line in range(1, 5)))
    check(["--data-dir", member.directory, "--heartbeat-interval=900", "--tls-min-version=SSL"], "twice the heartbeat", '"SSL"')


def test_data_that_cannot_be_read_hides_no_other_obstacle(start_etcd, folder):
    cluster = start_etcd()
    member, down = cluster.leader(), cluster.follower()
    down.kill()
    (folder / "bad/member/wal").mkdir(parents=True)
    (folder / "bad/member/wal/0000000000000000-0000000000000000.wal").write_text("no log")
    for name, obstacle in ("bad", "the data of etcd in"), ("typo", "there is no data"):
        obstacles, output = dry_run(cluster, "--", *cluster.to_options(member), "--data-dir", folder / name, f"--quota-backend-bytes={2**50}")
        assert_listed(obstacles, obstacle, f"{down.peer_address}) does not respond")
        assert "cannot hold the quota" in output and "0 of 3 voters" in output


def test_a_lost_working_directory_hides_no_other_check(start_etcd, theirs, processes, folder):
    cluster = start_etcd(size=1)
    (member,) = cluster.members
    member.kill()
    (folder / "lost").mkdir()
    member.process = processes.start(member.name, theirs / "etcd", *cluster.to_options(member), cwd=folder / "lost")
    wait_for(member.is_serving, "etcd serves")
    (folder / "lost").rmdir()
    obstacles, output = beside(member)
    assert_listed(obstacles, "cannot enter the working directory")
    assert "0 of 1 voter" in output


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_options_are_checked_as_the_caller_in_a_directory_of_another_user(start_etcd):
    cluster = start_etcd(size=1)
    (member,) = cluster.members
    member.stop()
    for path in member.directory, member.directory / "member":
        shutil.chown(path, "nobody")
    obstacles, output = dry_run(cluster, "--", *cluster.to_options(member))
    assert obstacles == [] and "the files are checked as root" in output


def test_a_directory_without_data_is_an_obstacle(programs, folder):
    done = subprocess.run([programs / "etcd", "-dry-run", "--", "--data-dir", folder / "typo"], capture_output=True, text=True, check=False)
    assert done.returncode == 1 and "obstacle: there is no data of etcd" in done.stdout
    assert not (folder / "typo").exists()


def test_each_client_certificate_is_judged(start_etcd, folder):
    cluster = start_etcd(size=1, has_tls=True)
    run("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-521", "-nodes", "-subj", "/CN=app",
        "-keyout", folder / "p521.key", "-out", folder / "p521.crt", "-CA", cluster.ca, "-CAkey", cluster.folder / "ca.key")
    options = ["--", *cluster.to_options(cluster.members[0]), "--trusted-ca-file", cluster.ca]
    assert "none was checked" in dry_run(cluster, *options)[1]
    obstacles, output = dry_run(cluster, "-client-cert", folder / "p521.crt", "-client-cert", cluster.cert, *options)
    assert_listed(obstacles, "p521.crt")
    assert f"{cluster.cert}: accepted" in output


@contextlib.contextmanager
def follow_status(member):
    """Start oxetcd, and yield a function that waits for a status with a text, as systemd would get it."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        path = str(member.cluster.folder / "notify")
        manager.bind(path)
        manager.settimeout(TIMEOUT)
        member.cluster.start_ours(member, env={**os.environ, "NOTIFY_SOCKET": path})
        yield lambda text: wait_for(lambda: text in (status := manager.recv(4096).decode()) and status, f"the status has {text!r}")


def test_the_status_says_when_nobody_serves_and_when_to_stop_etcd(start_etcd):
    cluster = start_etcd(size=4)
    first, second, third, last = cluster.members
    first.kill()
    with follow_status(first) as wait_for_status:
        status = wait_for_status("the next switch ends etcd's quorum: stop all remaining etcds together")
        assert "1 of 4 voters" in status and "SERVED" not in status
        second.kill()
        cluster.start_ours(second)
        wait_for_status("NO CLIENT IS SERVED, since etcd has no quorum either: switch 1 more voter now, and stop all remaining etcds")
        third.kill()
        cluster.start_ours(third)
        wait_for_status(f"not joined: {last.name} (if etcd still runs there, stop it now")
    obstacles, output = beside(last)
    assert not obstacles and "3 of 4 voters switched" in output


def test_an_even_number_of_voters_gets_a_warning(start_etcd):
    obstacles, output = beside(start_etcd(size=2).members[0])
    assert not obstacles and "warning: with 1 of 2 voters switched, neither etcd nor oxetcd has a quorum" in output


def test_a_slow_member_is_no_obstacle(start_etcd):
    member, slow = start_etcd(size=2).members
    slow.process.send_signal(signal.SIGSTOP)
    threading.Timer(2, slow.process.send_signal, [signal.SIGCONT]).start()
    assert beside(member)[0] == []


def list_names(member):
    return {int(one["ID"]): one["name"] for one in member.gateway.call("cluster/member/list")["members"] if one.get("clientURLs")}


@pytest.mark.parametrize(("names", "wanted"), [
    (["default"] * 3, ["default-{:x}"] * 3),
    (["dc/1", "dc-1", "${HOST}"], ["dc-1-{:x}", "dc-1-{:x}", "--HOST-"]),
    (["..", "a\tb ", "n" * 300], ["--", "a-b-", "n" * 250]),
])
def test_any_names_are_taken_over(start_etcd, names, wanted):
    cluster = start_etcd()
    ids = [int(member.gateway.call("maintenance/status")["header"]["member_id"]) for member in cluster.members]
    for member, name in zip(cluster.members, names, strict=True):
        member.options = ["--name", name]
    cluster.go_back(*cluster.members)
    wait_for(lambda: all(list_names(member) == dict(zip(ids, names, strict=True)) for member in cluster.members), "etcd has the names")
    wanted = {number: name.format(number) for number, name in zip(ids, wanted, strict=True)}
    for _ in "switch", "restart":
        cluster.kill()
        cluster.switch(*cluster.members)
        wait_for(lambda: list_names(cluster.members[0]) == wanted, "each member has a name of its own")


def test_differing_copies_get_a_warning(start_etcd):
    cluster = start_etcd(size=2, election_ms=1000)
    cluster.members[0].gateway.put("/key", "the-original")
    databases = [member.directory / "member/snap/db" for member in cluster.members]
    wait_for(lambda: all(b"the-original" in path.read_bytes() for path in databases), "etcd writes its databases")
    # A defragmentation completes that write.
    for member in cluster.members:
        member.gateway.call("maintenance/defragment")
    cluster.kill()
    databases[0].write_bytes(databases[0].read_bytes().replace(b"the-original", b"another-text"))
    cluster.switch(*cluster.members)
    for member in cluster.members:
        (line,) = (line for line in cluster.read_our_log(member).splitlines() if "copies of the data differ" in line)
        assert all(f"{one.name} (http://{one.peer_address}) has revision 2" in line for one in cluster.members)
