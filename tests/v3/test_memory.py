"""Memory and disk space follow the data. Memory is the resident set, as the kernel reports it."""

import contextlib
import json
import resource
import signal
import socket

import pytest
from fixture.gateway import get_revision
from fixture.members import Member
from fixture.memory import read_memory, read_peak, run_measured
from fixture.processes import TIMEOUT, hold_thread, pause, run, wait_for

MB = 1_000_000
WATCHERS = 10_000


def measure_folder(folder):
    size = 0
    for file in folder.iterdir():
        with contextlib.suppress(FileNotFoundError):
            size += file.stat().st_size
    return size


def put_megabytes(etcdctl, member, keys):
    for key in keys:
        run(etcdctl, "--endpoints", member.url, "--command-timeout", f"{TIMEOUT}s", "put", key, stdin="v" * MB)


def count_keys(member):
    return int(member.gateway.call("kv/range", {"key": "AA==", "range_end": "AA==", "count_only": True})["count"])


def test_backups_and_starts_do_not_hold_the_data_twice(start_cluster, programs, upstream35, folder):
    cluster = start_cluster(size=1)
    member, count = cluster.members[0], 120
    # Half is in a snapshot, and half in the log.
    put_megabytes(upstream35 / "etcdctl", member, map(str, range(count // 2)))
    member.gateway.call("maintenance/defragment")
    put_megabytes(upstream35 / "etcdctl", member, map(str, range(count // 2, count)))
    peak_max = 1.25 * read_memory(member)

    etcdctl = [programs / "etcdctl", "-C", member.client_url, "-o", "json", "snapshot"]
    for verb in ("save", "status"):
        output, peak = run_measured(*etcdctl, verb, folder / "backup.snap")
        assert (output["keys"], output["v3"]["keys"]) == (count, count)
        assert peak < 64 * MB, verb
    _, peak = run_measured(*etcdctl, "restore", folder / "backup.snap", "--data-dir", folder / "restored")
    assert peak <= peak_max

    for options in ([], ["-force-new-cluster"]):
        member.kill()
        member.options = options
        member.start()
        cluster.wait_until_serving()
        assert count_keys(member) == count
        assert read_peak(member) <= peak_max, options

    new = Member(cluster, "new")
    new.start()
    wait_for(new.is_voter, "the new member votes")
    assert count_keys(new) == count
    assert read_peak(new) <= peak_max


def test_disk_space_is_freed_after_a_compaction_and_by_defragment(start_cluster, upstream35):
    cluster = start_cluster(size=1)
    member = cluster.members[0]
    snapshots = member.directory / "snap"
    put_megabytes(upstream35 / "etcdctl", member, ["key"] * 12)
    member.gateway.call("maintenance/defragment")
    assert measure_folder(snapshots) > 12 * MB

    member.gateway.call("kv/compaction", {"revision": get_revision(member.gateway.put("small", "1"))})
    wait_for(lambda: measure_folder(snapshots) < 2 * MB, "an idle member replaces the large snapshot")
    member.kill()
    member.start()
    cluster.wait_until_serving()
    assert count_keys(member) == 2


def test_keys_at_the_end_of_a_long_log_are_not_set_aside(start_cluster, upstream35):
    member = start_cluster(size=1).members[0]
    put_megabytes(upstream35 / "etcdctl", member, "abcd")
    member.kill()
    member.options = ["-peers", f"127.0.0.1:{member.v3_port}"]
    member.start()
    assert member.process.wait(TIMEOUT) != 0
    assert "with 4 client keys" in member.read_log()


@pytest.mark.parametrize("quota", [1 << 50, MB])
def test_a_quota_above_the_memory_is_lowered(start_cluster, programs, quota):
    member = start_cluster(size=1, options=["-quota-backend-bytes", str(quota)]).members[0]
    lines = run("curl", "-s", f"{member.client_url}/metrics").splitlines()
    metrics = dict(line.rsplit(" ", 1) for line in lines if not line.startswith("#"))
    allowed = (float(metrics["oxetcd_memory_limit_bytes"]) * 7 / 8 - (64 << 20)) / 1.5
    assert min(quota, allowed - MB) <= float(metrics["etcd_server_quota_backend_bytes"]) <= min(quota, allowed)
    assert ("lowers the quota" in member.read_log()) == (quota > allowed)

    doctor = run("sh", "-c", '"$@" || true', "sh", programs / "etcdctl", "-C", member.client_url, "-o", "json", "doctor")
    assert [found["level"] for found in json.loads(doctor) if found["check"] == "memory"] == ["ok"]


def test_a_burst_of_watchers_takes_at_most_8_kb_each(start_cluster):
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    limits = ["-max-connections-per-address", str(2 * WATCHERS), "-max-watches-per-address", str(2 * WATCHERS)]
    member = start_cluster(size=1, options=limits).members[0]
    before = read_memory(member)
    with contextlib.ExitStack() as stack:
        address = ("127.0.0.1", member.client_port)
        watchers = [stack.enter_context(socket.create_connection(address, TIMEOUT)) for _ in range(WATCHERS)]
        # It finds all requests at once, however fast it is.
        pause(member.process)
        for watcher in watchers:
            watcher.sendall(b"GET /v2/keys/w?wait=true&recursive=true HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n")
        # The worst case: the driver, which starts each watch, gets no CPU at first.
        with hold_thread(member.process, "peers"):
            member.process.send_signal(signal.SIGCONT)
            # Other requests do not wait behind the watches.
            assert run("curl", "-s", "-o", "/dev/null", "-w", "%{http_code}", f"{member.client_url}/livez") == "503"
        assert all(watcher.recv(1024).startswith(b"HTTP/1.1 200") for watcher in watchers)
        each = (read_memory(member) - before) / WATCHERS
    print(f"bytes for each watcher: {each:.0f}")
    assert each <= 8000


def test_an_idle_member_returns_the_memory_of_closed_connections(start_cluster):
    member = start_cluster(size=1).members[0]
    before = read_memory(member, "RssAnon")
    unfinished = b"PUT /v2/keys/a HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: 400000\r\n\r\nvalue=" + b"x" * 200_000

    with contextlib.ExitStack() as stack:
        for _ in range(400):
            stack.enter_context(socket.create_connection(("127.0.0.1", member.client_port))).sendall(unfinished)
        wait_for(lambda: read_memory(member, "RssAnon") > before + 60 * MB, "the member holds the bodies")

    wait_for(lambda: read_memory(member, "RssAnon") < before + 20 * MB, "the memory is returned")
