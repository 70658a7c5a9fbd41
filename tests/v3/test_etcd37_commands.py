"""The output that etcd 3.7's programs have changed. The expected texts are theirs, and `--upstream37` runs them too."""

import json
import re
import shutil
import subprocess
from pathlib import Path

import pytest
from fixture.gateway import Gateway, encode
from fixture.members import ROOT, UpstreamCluster
from fixture.namespaces import enter_private_network
from fixture.ports import free_ports
from fixture.processes import TIMEOUT, run, wait_for

RECORDED = Path(__file__).parents[1] / "data/old_etcd"
LEASE = 0x1AB
SIZE = r"[\d.]+ [kM]?B"

STATUS_TABLE = """\
┌──────────┬──────────┬────────────┬────────────┬─────────┐
│   HASH   │ REVISION │ TOTAL KEYS │ TOTAL SIZE │ VERSION │
├──────────┼──────────┼────────────┼────────────┼─────────┤
│ e4f9fcae │       17 │          7 │      20 kB │   3.7.0 │
└──────────┴──────────┴────────────┴────────────┴─────────┘
"""
HASH_TABLE = """\
┌───────────┬───────────────┬──────────────────┐
│   HASH    │ HASH REVISION │ COMPACT REVISION │
├───────────┼───────────────┼──────────────────┤
│ 116066956 │            17 │                5 │
└───────────┴───────────────┴──────────────────┘
"""
STATUS_COLUMNS = (
    "│ ENDPOINT │ ID │ VERSION │ STORAGE VERSION │ DB SIZE │ IN USE │ PERCENTAGE NOT IN USE │ QUOTA │ IS LEADER │ IS LEARNER │ "
    "RAFT TERM │ RAFT INDEX │ RAFT APPLIED INDEX │ ERRORS │ DOWNGRADE TARGET VERSION │ DOWNGRADE ENABLED │"
)
STATUS_FIELDS = (
    "ClusterID MemberID Revision RaftTerm Version StorageVersion DBSize DBSizeInUse DBSizeQuota Leader IsLearner RaftIndex "
    "RaftAppliedIndex Errors Endpoint DowngradeTargetVersion DowngradeEnabled"
)


@pytest.fixture(params=["programs", "upstream37"])
def tools(request):
    """The folder of the programs whose output is checked."""
    return request.getfixturevalue(request.param)


@pytest.fixture
def member(tools, processes):
    options = ["--quota-backend-bytes=20000000"]
    with UpstreamCluster(tools / "etcd", processes, size=1, election_ms=500, options=options) as cluster:
        yield cluster.members[0]


def to_command(tools, endpoints, line):
    return ["env", "ETCDCTL_API=3", tools / "etcdctl", f"--endpoints={endpoints}", *line.split()]


def attempt(command):
    return subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT, check=False)


@pytest.fixture
def ctl(tools, member):
    return lambda line, **options: run(*to_command(tools, member.url, line), **options)


def read_ids(member):
    header = member.gateway.call("maintenance/status")["header"]
    return f"{int(header['cluster_id']):x}", f"{int(header['member_id']):x}"


def test_etcdutl_reads_recorded_snapshots(tools, folder):
    def show(line, version="3.7", status=0):
        # etcd's program writes to the file.
        file = shutil.copyfile(RECORDED / version / "etcd.snap", folder / "etcd.snap")
        return run(tools / "etcdutl", *line.split(), file, status=status)

    for line, expected in {
        "snapshot status": "e4f9fcae, 17, 7, 20 kB, 3.7.0\n",
        "snapshot status -w json": '{"hash":3841588398,"revision":17,"totalKey":7,"totalSize":20480,"version":"3.7.0"}\n',
        "snapshot status -w fields": '"Hash" : 3841588398\n"Revision" : 17\n"Keys" : 7\n"Size" : 20480\n"Version" : 3.7.0\n',
        "--write-out=table snapshot status": STATUS_TABLE,
        "--timeout 1s hash": "116066956, 17, 5\n",
        "hashkv --rev 5": "2527972603, 5, 5\n",
        "hashkv --rev 9": "1319338484, 9, 5\n",
        "hashkv --rev 14": "4029875990, 14, 5\n",
        "hashkv -w json": '{"hash":116066956,"hashRevision":17,"compactRevision":5}\n',
        "hashkv -w fields": '"Hash" : 116066956\n"Hash revision" : 17\n"Compact revision" : 5\n',
        "hashkv -w table": HASH_TABLE,
    }.items():
        assert show(line) == expected, line

    assert show("snapshot status", "3.6") == "bcea643e, 9, 6, 20 kB, 3.6.0\n"
    assert show("hashkv", "3.6") == "3742272896, 9, -1\n"
    assert "required revision has been compacted" in show("hashkv --rev 4", status=1)
    assert "required revision is a future revision" in show("hashkv --rev 18", status=1)


def test_a_snapshot_has_the_hash_of_its_member(tools, programs, member, ctl, folder):
    for line in ("put a 1", "put b 1", "put a 2", "del b", "compaction 5 --physical", "put c 1", "del a"):
        ctl(line)
    assert ctl(f"snapshot save {folder}/saved") == f"Snapshot saved at {folder}/saved\nServer version 3.7.0\n"
    assert re.fullmatch(rf"[0-9a-f]+, 7, 1, {SIZE}, 3.7.0\n", run(tools / "etcdutl", "snapshot", "status", folder / "saved"))

    for revision in (6, 7):
        digest = member.gateway.call("maintenance/hashkv", {"revision": revision})["hash"]
        assert ctl(f"endpoint hashkv --rev {revision}") == f"{member.url}, {digest}, {revision}\n"
        assert run(programs / "etcdutl", "hashkv", folder / "saved", f"--rev={revision}") == f"{digest}, {revision}, 5\n"
    assert ctl("endpoint hashkv -w fields").endswith(f'"Hash" : {digest}\n"HashRevision" : 7\n\n')
    assert "│ HASH REVISION │" in ctl("endpoint hashkv -w table")


def test_the_status_of_an_endpoint(tools, member, ctl):
    _, own = read_ids(member)
    ctl("put a 1")
    wait_for(lambda: member.gateway.call("maintenance/status").get("storageVersion"), "it has a storage version")
    row = rf"{member.url}, {own}, 3\.7\.\d+, 3\.7\.0, {SIZE}, {SIZE}, \d+%, 20 MB, true, false, \d+, \d+, \d+, , , false\n"
    assert re.fullmatch(row, ctl("endpoint status"))
    assert re.findall(r'(?m)^"(\w+)"', ctl("endpoint status -w fields")) == STATUS_FIELDS.split()
    assert re.fullmatch(rf"Finished defragmenting etcd member\[{member.url}]\. took [\d.]+[µm]?s\n", ctl("defrag"))

    down = to_command(tools, f"127.0.0.1:{free_ports(1)[0]}", "endpoint status --command-timeout=200ms")
    assert attempt([*down, "-w", "json"]).stdout == "null\n"
    assert attempt([*down, "-w", "table"]).stdout.splitlines()[1:-1] == [STATUS_COLUMNS]


def test_ids_in_hexadecimal(member, ctl):
    cluster, own = read_ids(member)
    member.gateway.call("lease/grant", {"ID": LEASE, "TTL": 900})
    ctl(f"put a 1 --lease {LEASE:x}")
    fields = ctl("get a -w fields --hex")
    assert fields.startswith(f'"ClusterID" : {cluster}\n"MemberID" : {own}\n"Revision" : 2\n')
    assert '"Lease" : 00000000000001ab\n' in fields
    assert ctl("lease list -w fields --hex").endswith('"ID" : 00000000000001ab\n')
    assert f'"ID" : {own}\n' in ctl("member list -w fields --hex")

    listed = json.loads(ctl("member list -w json --hex"))
    assert (listed["header"]["cluster_id"], listed["header"]["member_id"]) == (cluster, own)
    assert "revision" not in listed["header"]
    peer = f"http://{member.peer_address}"
    assert listed["members"] == [{"ID": own, "name": "m0", "peerURLs": [peer], "clientURLs": [member.url]}]

    added = ctl(f"member add new --learner --peer-urls http://127.0.0.1:{free_ports(1)[0]}")
    new = re.match(rf"Member +(\w+) added as learner to cluster +{cluster}\n", added)[1]
    assert json.loads(ctl(f"member remove {new} -w json --hex"))["members"] == listed["members"]


def test_watches_roles_and_options(tools, member, ctl):
    for line in ("put a 1", "put a 2", "compaction 3", "role add all", "role grant-permission all read / --from-key"):
        ctl(line)

    def watch(revision):
        return attempt(to_command(tools, member.url, f"watch a --rev {revision} -w json -- false")).stdout

    assert watch(3).endswith('"value":"Mg=="}}],"CompactRevision":0,"Canceled":false,"Created":false,"CancelReason":""}\n')
    assert watch(2).endswith('},"Events":null,"CompactRevision":3,"Canceled":true,"Created":false,"CancelReason":""}\n')

    member.gateway.try_call("auth/role/add", {"name": "root"})
    assert ctl("role get root") == "Role root\nKV Read:\n\t[, <open ended>\nKV Write:\n\t[, <open ended>\n"
    assert "--auth-jwt-token" in ctl("options")
    ctl("get a --min-mod-rev 3 --max-mod-rev 2", status=4)


def test_an_alarm(member, ctl):
    for number in range(30):
        member.gateway.try_call("kv/put", {"key": encode(f"big/{number}"), "value": "A" * 1_900_000})
    wait_for(lambda: member.gateway.call("maintenance/alarm").get("alarms"), "the quota is exceeded")

    # Depending on its build, etcd's program has one space or two.
    assert re.fullmatch(rf"memberID:{int(read_ids(member)[1], 16)}  ?alarm:NOSPACE\n", ctl("alarm list"))
    assert ctl("endpoint status").endswith(" alarm:NOSPACE, , false\n")


def test_a_stream_prints_what_a_range_does(member, ctl):
    for number in range(25):
        member.gateway.put(f"k/{number:02}", "v" * 100_000)
    for words in ("k/ --prefix", "k/ --prefix --limit 21", "k/ --prefix --rev 13 --keys-only", "missing"):
        for form in ("simple", "json", "fields"):
            assert ctl(f"get {words} -w {form} --stream") == ctl(f"get {words} -w {form}"), (words, form)
    assert "custom sort orders" in ctl("get k/ --prefix --stream --order descend", status=1)


def test_a_stream_needs_little_memory(programs, start_cluster, processes):
    member = start_cluster(size=1).members[0]
    for number in range(128):
        member.gateway.put(f"k/{number:03}", "v" * 500_000)
    reader = processes.start("get", *to_command(programs, member.url, "get k/ --prefix --stream"), stdout=subprocess.PIPE)

    with reader.stdout:
        assert len(reader.stdout.read(120 * 500_007)) == 120 * 500_007
        anonymous = re.search(r"RssAnon:\s+(\d+)", Path(f"/proc/{reader.pid}/status").read_text())[1]
        assert int(anonymous) * 1024 < 32_000_000
        assert len(reader.stdout.read()) == 8 * 500_007
    assert reader.wait(TIMEOUT) == 0


def test_a_token_replaces_the_user(tools, member, ctl):
    ctl("put a 1")
    member.cluster.enable_access_control()
    token = Gateway(member.v3_port).call("auth/authenticate", {"name": ROOT[0], "password": ROOT[1]})["token"]
    assert "user name is empty" in ctl("get a", status=1)
    assert ctl(f"get a --auth-jwt-token={token} --user nobody") == "a\n1\n"
    assert run("env", f"ETCDCTL_AUTH_JWT_TOKEN={token}", *to_command(tools, member.url, "get a --stream")) == "a\n1\n"
    assert "invalid auth token" in ctl("get a --auth-jwt-token=wrong.1", status=1)


def test_a_token_is_neither_ignored_nor_sent_in_the_clear(programs, start_cluster):
    cluster = start_cluster(size=1, has_tls=True)
    plain = cluster.members[0].url.replace("https", "http")
    assert "without encryption" in run(*to_command(programs, plain, f"get a --cacert {cluster.ca} --auth-jwt-token t"), status=128)
    assert "ls has no --auth-jwt-token" in run(*to_command(programs, plain, "ls --auth-jwt-token t"), status=1)


def test_an_unverified_server_may_have_the_key_of_etcds_auto_tls(programs, upstream35, processes):
    url, peer = (f"https://127.0.0.1:{port}" for port in free_ports(2))
    processes.start("etcd", upstream35 / "etcd", "--auto-tls", "--peer-auto-tls", f"--listen-client-urls={url}",
                    f"--advertise-client-urls={url}", f"--listen-peer-urls={peer}")
    assert run(*to_command(programs, url, "put a 1 --insecure-skip-tls-verify --command-timeout 50s")) == "OK\n"
    assert "certificate" in run(*to_command(programs, url, "get a"), status=1)


def test_health_names_only_the_endpoint_that_is_down(programs, start_cluster):
    up, down = start_cluster(size=1).members[0].url, f"http://127.0.0.1:{free_ports(1)[0]}"
    done = attempt(to_command(programs, f"{up},{down}", "endpoint health --command-timeout 2s"))
    assert done.returncode == 1 and done.stdout.startswith(f"{up} is healthy")
    assert f"warning: cannot reach {down}\n" in done.stderr and "no endpoint" not in done.stderr and up not in done.stderr


def test_etcds_commands_find_port_2379_in_every_mode(programs, processes):
    with enter_private_network():
        url = "http://127.0.0.1:2379"
        processes.start("etcd", programs / "etcd", "--data-dir=data", f"--listen-client-urls={url}", f"--advertise-client-urls={url}")
        wait_for(lambda: Gateway(2379).try_call("kv/range", {"key": encode("a")}), "it serves")
        own = ["env", "ETCDCTL_DEFAULT_API=2", programs / "etcdctl"]
        assert run(*own, "endpoint", "health").startswith(f"{url} is healthy")
        assert run(*own, "auth", "status").startswith("Authentication Status: false")
