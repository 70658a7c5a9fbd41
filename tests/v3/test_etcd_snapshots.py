"""Snapshots of etcd in `snapshot status`, `snapshot restore` and `import`. etcd's own restore is the judge."""

import base64
import hashlib
import json
import random
import struct
import subprocess
from pathlib import Path

import pytest
from fixture.gateway import Gateway, Refused, get_revision
from fixture.members import ROOT
from fixture.processes import TIMEOUT, run

RECORDED = Path(__file__).parents[1] / "data/etcd-snapshots"
PAGE = 4096
EVERYTHING = {"key": "AA==", "range_end": "AA=="}


def b64(data):
    return base64.b64encode(data).decode()


def put(key, value=b"", lease=0):
    return {"request_put": {"key": b64(key), "value": b64(value), "lease": lease}}


def delete(key, end=b""):
    return {"request_delete_range": {"key": b64(key), "range_end": b64(end)}}


def commit(gateway, *operations):
    return get_revision(gateway.call("kv/txn", {"success": operations}))


def compact(gateway, revision):
    gateway.call("kv/compaction", {"revision": revision, "physical": True})


def write_nothing(_gateway, _choices):
    pass


def write_mixture(gateway, choices):
    leases = [1, 0x74, 2**63 - 1]
    for lease in [*leases, 9, 10]:
        gateway.call("lease/grant", {"ID": str(lease), "TTL": 600 + lease % 100})
    commit(gateway, put(b"/revoked", lease=9))
    gateway.call("lease/revoke", {"ID": 9})
    keys = [b"\0", b"\xff\xfe", b"/a", b"/a/", b"k" * 5000, *(choices.randbytes(9) for _ in range(400))]
    for step in range(60):
        # One revision has 128 puts, so that the place in the transaction passes the byte of a deletion's mark.
        chosen = choices.sample(keys, 128 if step == 50 else choices.randint(1, 40))
        sizes = [0, 1, 100, 100, PAGE, 3 * PAGE]
        values = {key: choices.randbytes(choices.choice(sizes)) for key in chosen}
        commit(gateway, *(put(key, value, str(choices.choice([0, 0, *leases]))) for key, value in values.items()))
        first = choices.randrange(250)
        revision = commit(gateway, delete(bytes([first]), bytes([first + 5])))
        if step == 30:
            compact(gateway, revision)
    commit(gateway, put(b"/large", choices.randbytes(1_400_000)), put(b"/last"))


def write_compacted_deletion(gateway, _choices):
    """Leave the last revision only in the record of the compaction."""
    commit(gateway, put(b"/kept", b"1"), put(b"/deleted"))
    compact(gateway, commit(gateway, delete(b"/deleted")))


def read_state(gateway):
    ids = (lease["ID"] for lease in gateway.call("lease/leases").get("leases", []))
    found = (gateway.call("lease/timetolive", {"ID": lease, "keys": True}) for lease in ids)
    leases = {}
    for lease in found:
        assert int(lease["TTL"]) > int(lease["grantedTTL"]) - TIMEOUT
        leases[lease["ID"]] = (lease["grantedTTL"], sorted(lease.get("keys", [])))
    return gateway.call("kv/range", EVERYTHING).get("kvs", []), leases


def without_revisions(kvs):
    return [(kv["key"], kv.get("value"), kv.get("lease")) for kv in kvs]


def replace_data(member, *restore):
    """Start a member again on the directory that a command restores."""
    member.kill()
    member.directory = member.directory.with_suffix(".restored")
    output = run(*restore, "--data-dir", member.directory, "--name", member.name)
    member.start()
    member.cluster.wait_until_serving()
    return output


def run_with_input(*command, data):
    return subprocess.run(command, input=data, capture_output=True, timeout=TIMEOUT, check=True)


def seal(database):
    return database + hashlib.sha256(database).digest()


def patch(database, offset, data):
    return database[:offset] + data + database[offset + len(data) :]


@pytest.fixture
def etcd(start_cluster):
    return start_cluster(is_upstream=True, size=1, election_ms=500).members[0]


@pytest.fixture
def member(start_cluster):
    return start_cluster(size=1, election_ms=1000).members[0]


@pytest.fixture
def database():
    return (RECORDED / "3.5.snap").read_bytes()[:-32]


@pytest.mark.parametrize("write", [write_nothing, write_mixture, write_compacted_deletion])
def test_restore_equals_that_of_etcd(write, etcd, member, programs, upstream, folder, pytestconfig):
    write(etcd.gateway, random.Random(pytestconfig.getoption("seed")))
    ours, theirs, file = programs / "etcdctl", upstream / "etcdctl", folder / "etcd.snap"
    run(theirs, "--endpoints", etcd.url, "snapshot", "save", file)
    saved = file.read_bytes()
    later = commit(etcd.gateway, put(b"/after-the-snapshot"))
    peer = f"http://{etcd.peer_address}"
    replace_data(etcd, theirs, "snapshot", "restore", file, "--initial-cluster", f"{etcd.name}={peer}",
                 "--initial-advertise-peer-urls", peer)
    kvs, leases = read_state(etcd.gateway)
    revision = get_revision(etcd.gateway.call("kv/range", EVERYTHING))
    assert revision == later - 1

    status = json.loads(run(ours, "-o", "json", "snapshot", "status", file))
    assert status["v3"] == {"revision": revision, "keys": len(kvs), "leases": len(leases)}

    run(ours, "--endpoints", member.url, "import", file)
    imported, imported_leases = read_state(member.gateway)
    assert (without_revisions(imported), imported_leases) == (without_revisions(kvs), leases)

    replace_data(member, ours, "snapshot", "restore", file)
    assert read_state(member.gateway) == (kvs, leases)
    # A client that knows a revision of etcd has to list again, and never sees that revision a second time.
    with pytest.raises(Refused, match="compacted"):
        member.gateway.call("kv/range", {**EVERYTHING, "revision": later})
    assert commit(member.gateway, put(b"/new")) > later
    assert file.read_bytes() == saved


def test_restored_cluster_of_3_5_grows_and_goes_on(member, programs):
    expected = json.loads((RECORDED / "3.5.range.json").read_text())["kvs"]
    restore = [programs / "etcdctl", "snapshot", "restore", RECORDED / "3.5.snap", "--keep-expired", "--bump-revision", str(10**15)]
    assert "with 9 v3 keys and 2 leases at revision 12" in replace_data(member, *restore)
    cluster = member.cluster
    second = type(member)(cluster, "second")
    cluster.members.append(second)
    second.start()
    cluster.wait_until_serving()
    assert read_state(second.gateway)[0] == expected
    assert commit(second.gateway, put(b"/a", b"4")) > 10**15
    [changed] = member.gateway.call("kv/range", {"key": b64(b"/a")})["kvs"]
    assert (changed["create_revision"], changed["version"]) == ("2", "4")
    member.gateway.call("lease/revoke", {"ID": str(0x1122334455667788)})
    assert second.gateway.list("/leased") == {}
    assert len(set(cluster.store_hashes())) == 1


def test_bumped_revision_and_alarm_are_read(programs):
    def status(name):
        command = [programs / "etcdctl", "-o", "json", "snapshot", "status", RECORDED / name]
        return subprocess.run(command, capture_output=True, text=True, check=True, timeout=TIMEOUT)

    bumped = status("3.5-bumped.snap")
    assert json.loads(bumped.stdout)["v3"]["revision"] > 10**9
    assert bumped.stderr == ""
    assert "the alarm CORRUPT for its member" in status("3.5-corrupt-alarm.snap").stderr


def test_users_are_restored_and_not_imported(etcd, member, programs, upstream, folder):
    ours, file = programs / "etcdctl", folder / "etcd.snap"
    save = [upstream / "etcdctl", "--endpoints", etcd.url, "snapshot", "save", file]
    etcd.gateway.put("/secret", "1")
    etcd.gateway.call("auth/role/add", {"name": "web"})
    etcd.gateway.call("auth/user/add", {"name": "al\x1bice", "password": "a"})
    etcd.cluster.enable_access_control()
    # The login counts towards the dial timeout, and etcd can need seconds for a password on a busy host.
    run(*save, "--user", ":".join(ROOT), "--dial-timeout=30s")
    status = json.loads(run(ours, "-o", "json", "snapshot", "status", file))["etcd"]
    assert (status["users"], status["roles"], status["authEnabled"]) == (2, 1, True)

    member.cluster.enable_access_control()
    words = [ours, "--endpoints", member.url, "-u", ":".join(ROOT), "import", "--prefix", "/secret"]
    warnings = run_with_input(*words, data=file.read_bytes()).stderr.decode()
    assert 'users are not copied: "al\\x1bice", "root";' in warnings
    assert 'roles are not copied: "web";' in warnings
    assert member.gateway.list("/") == {"/secret": "1"}
    assert "only v3 keys" in run(*words, "--api", "v2", file, status=1)

    replace_data(member, ours, "snapshot", "restore", file)
    assert member.gateway.list("/") == {"/secret": "1"}
    assert member.gateway.call("auth/user/list")["users"] == ["al\x1bice", "root"]
    for login in [None, ("al\x1bice", "a"), (ROOT[0], "wrong")]:
        with pytest.raises(Refused):
            Gateway(member.v3_port, login=login).list("/")


def test_damaged_and_unknown_databases_change_nothing(database, member, programs, folder):
    pages = range(2 * PAGE, len(database), PAGE)
    circular = database
    for branch in (start for start in pages if database[start + 8 : start + 10] == b"\1\0"):
        circular = patch(circular, branch + 24, struct.pack("<Q", branch // PAGE))
    cases = [
        (database, "without the checksum"),
        (seal(database)[:-1000], "without the checksum"),
        (patch(seal(database), 3 * PAGE + 99, b"\xa5"), "SHA-256 is wrong"),
        (seal(database[: 3 * PAGE]), "beyond the end"),
        (seal(patch(patch(database, 64, b"\xff"), PAGE + 64, b"\xff")), "no meta page is valid"),
        (seal(circular), "pages are used twice"),
        (seal(database.replace(b"clusterVersion3.5", b"clusterVersion3.8")), "'etcdctl downgrade enable 3.7'"),
        (seal(database.replace(b"alarm", b"alien")), 'the bucket "alien"'),
    ]
    ours, file, directory = programs / "etcdctl", folder / "etcd.snap", folder / "restored"
    for content, message in cases:
        file.write_bytes(content)
        for words in (["snapshot", "status"], ["snapshot", "restore", "--data-dir", directory], ["import"]):
            assert message in run(ours, "--endpoints", member.url, *words, file, status=1)
    assert not directory.exists()
    assert read_state(member.gateway) == ([], {})


@pytest.mark.parametrize("page", [0, 1])
def test_one_valid_meta_page_is_enough(page, database, programs):
    torn = seal(patch(database, page * PAGE + 24, b"\xff" * 40))
    done = run_with_input(programs / "etcdctl", "snapshot", "status", "/dev/stdin", data=torn)
    assert done.stdout.decode().splitlines()[1].split()[:7] == ["3.5", "12", "9", "2", "0", "1", "off"]


def test_key_of_a_missing_lease_stays(database, member, programs):
    # The end of the key's record: its value, and the first byte of its lease.
    orphaned = seal(database.replace(b"\x2a\x01v\x30\x88", b"\x2a\x01v\x30\x89"))
    done = run_with_input(programs / "etcdctl", "--endpoints", member.url, "import", data=orphaned)
    assert b'1 key has a lease that the snapshot lacks, and will not expire: "/leased"' in done.stderr
    assert (b64(b"/leased"), b64(b"v"), None) in without_revisions(read_state(member.gateway)[0])
