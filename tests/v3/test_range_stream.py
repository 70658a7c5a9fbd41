"""`RangeStream` gives the response of `Range` in chunks. The judges are `Range`, and etcd 3.7."""

import itertools
import time

import pytest
from fixture.gateway import Gateway, encode
from fixture.grpc_client import Connection, Failed, parse_message, to_message
from fixture.members import ROOT, UpstreamCluster
from fixture.memory import read_memory
from fixture.processes import run, wait_for

MB = 1_000_000
FIELDS = {"key": 1, "end": 2, "limit": 3, "revision": 4, "order": 5, "target": 6, "serializable": 7, "keys_only": 8,
          "count_only": 9, "min_mod": 10, "max_mod": 11, "min_create": 12, "max_create": 13}
COMPACTED = (11, "etcdserver: mvcc: required revision has been compacted")


def to_request(**options):
    return to_message(*((FIELDS[name], value) for name, value in ({"key": b"k", "end": b"l"} | options).items()))


def put_all(client, numbers, value):
    """Write keys in transactions, and return the last revision."""
    numbers, size = iter(numbers), max(1, min(125, MB // (len(value) + 1)))
    while batch := list(itertools.islice(numbers, size)):
        puts = (to_message((2, to_message((1, b"k%06d" % number), (2, value)))) for number in batch)
        response = client.call("etcdserverpb.KV/Txn", to_message(*((2, put) for put in puts)))
    return summarize(response)["revision"]


def delete(client, first, end):
    client.call("etcdserverpb.KV/DeleteRange", to_message((1, b"k%06d" % first), (2, b"k%06d" % end)))


def compact(client, revision):
    client.call("etcdserverpb.KV/Compact", to_message((1, revision), (2, 1)))


def summarize(response):
    fields = parse_message(response)
    return {"revision": parse_message(fields[1][0])[3][0], "kvs": fields[2], "more": fields[3], "count": fields[4]}


def read_plain(client, **options):
    return summarize(client.call("etcdserverpb.KV/Range", to_request(**options)))


def open_stream(client, **options):
    return (parse_message(response)[1][0] for response in client.open("etcdserverpb.KV/RangeStream", to_request(**options)))


def merge(chunks):
    *earlier, last = chunks = list(chunks)
    assert all(set(parse_message(chunk)) == {2} for chunk in earlier), "only the last chunk has more than keys"
    assert not earlier or parse_message(last)[2], "Kubernetes expects the header with the last keys"
    return summarize(b"".join(chunks))


def try_stream(client, **options):
    try:
        return merge(open_stream(client, **options))
    except Failed as failed:
        return failed.args


def write_history(client):
    """Leave long runs of keys that are deleted, newer or overwritten, and a value that is longer than a chunk."""
    put_all(client, range(0, 12_000, 2), b"first")
    put_all(client, [7], b"long" * 50_000)
    old = put_all(client, range(100, 200), b"second")
    delete(client, 1000, 11_000)
    put_all(client, range(20_000, 25_000), b"newer")
    return old


def list_cases(old):
    cases = [{}, {"revision": -1}, {"serializable": 1}, {"keys_only": 1}, {"order": 1}, {"count_only": 1, "limit": 1},
             {"key": b"k000007", "end": b""}, {"key": b"none", "end": b""}, {"end": b"\0"}, {"end": b"a"}]
    cases += [{"limit": limit} for limit in (-1, 1, 4, 5, 2000, 6050, 6051, 6052)]
    return cases + [case | {"revision": old} for case in cases]


def test_a_stream_equals_the_plain_list_also_through_a_worker(start_cluster):
    cluster = start_cluster(size=1)
    with Connection(cluster.members[0].url) as client, Connection(cluster.start_worker()) as worker:
        for case in [*list_cases(write_history(client)), {"target": 4}, {"target": 3, "limit": 3000}]:
            assert merge(open_stream(client, **case)) == merge(open_stream(worker, **case)) == read_plain(client, **case), case
        assert len(list(open_stream(client))) > 2


def test_results_and_refusals_are_those_of_etcd(start_cluster, upstream37, processes):
    refused = [{"key": b""}, {"key": b"", "order": 2}, {"order": 2}, {"order": 1, "target": 3}, {"order": 9}, {"revision": 2},
               {"revision": 10**6}, *({name: 1} for name in ("min_mod", "max_mod", "min_create", "max_create"))]

    def run_cases(member):
        with Connection(member.url) as client:
            old = write_history(client)
            compact(client, old)
            return [try_stream(client, **case) for case in list_cases(old) + refused]

    member = start_cluster(size=1).members[0]
    with UpstreamCluster(upstream37 / "etcd", processes, size=1) as etcd:
        assert run_cases(member) == run_cases(etcd.members[0])
    get = [upstream37 / "etcdctl", "--endpoints", member.url, "get", "k", "--prefix"]
    assert run(*get, "--stream") == run(*get)


def test_writes_and_compactions_do_not_change_a_stream(start_cluster):
    with Connection(start_cluster(size=1).members[0].url) as client:
        revision = put_all(client, range(0, 2000, 2), b"a" * 2000)
        expected, chunks = read_plain(client), []
        for number, chunk in enumerate(open_stream(client)):
            chunks.append(chunk)
            put_all(client, range(1900 - 40 * number, 1920 - 40 * number), b"b")
            delete(client, 1920 - 40 * number, 1940 - 40 * number)
            if number == 3:
                compact(client, revision)
        assert len(chunks) > 10 and merge(chunks) == expected


def test_a_stream_fails_once_its_revision_is_compacted(start_cluster):
    with Connection(start_cluster(size=1).members[0].url) as client:
        put_all(client, range(1000), b"a" * 2000)
        stream = open_stream(client)
        next(stream)
        compact(client, put_all(client, [999], b"b"))
        with pytest.raises(Failed) as failed:
            list(stream)
        assert failed.value.args == COMPACTED


@pytest.mark.parametrize("has_worker", [False, True])
def test_readers_that_stop_hold_little_memory_and_no_old_keys(start_cluster, has_worker):
    cluster = start_cluster(size=1)
    member = cluster.members[0]
    with Connection(member.url) as client, Connection(cluster.start_worker() if has_worker else member.url) as stalled:
        put_all(client, range(3000), b"a" * 20_000)
        member.gateway.call("maintenance/defragment")
        before = read_memory(member, "RssAnon")
        streams = [open_stream(stalled) for _ in range(50)]
        assert all(next(stream) for stream in streams)
        # Fifty copies of the list would take 3 GB.
        assert read_memory(member, "RssAnon") < before + 25 * MB
        assert len(merge(open_stream(stalled, limit=100))["kvs"]) == 100

        delete(client, 0, 3000)
        compact(client, put_all(client, [0], b"b"))
        member.gateway.call("maintenance/defragment")
        wait_for(lambda: read_memory(member, "RssAnon") < before - 35 * MB, "the 60 MB of deleted values are freed")


def test_stalled_chunks_use_up_the_connection_until_the_write_timeout(start_cluster):
    member = start_cluster(size=1, options=["-http-write-timeout", "3"]).members[0]
    with Connection(member.url) as client:
        put_all(client, range(1000), b"a" * 2000)
        started = time.monotonic()
        # A connection may have 16 MiB of unsent responses.
        first, *_ = [open_stream(client) for _ in range(300)]
        assert len(merge(open_stream(client))["kvs"]) == 1000
        assert time.monotonic() - started > 3
        with pytest.raises(Failed, match="reset"):
            list(first)


def test_a_stream_needs_the_right_to_its_range_until_its_end(start_cluster):
    cluster = start_cluster(size=1)
    member = cluster.members[0]
    with Connection(member.url) as client:
        put_all(client, range(1000), b"a" * 2000)
        cluster.enable_access_control()
        assert try_stream(client) == (3, "etcdserver: user name is empty")

    root, permitted = Gateway(member.v3_port, login=ROOT), {"key": encode("k"), "range_end": encode("l")}
    root.call("auth/role/add", {"name": "reader"})
    root.call("auth/role/grant", {"name": "reader", "perm": permitted})
    root.call("auth/user/add", {"name": "ann", "password": "pw"})
    root.call("auth/user/grant", {"user": "ann", "role": "reader"})
    token = Gateway(member.v3_port).call("auth/authenticate", {"name": "ann", "password": "pw"})["token"]
    with Connection(member.url, token) as client:
        assert try_stream(client) == read_plain(client)
        assert try_stream(client, end=b"m") == (7, "etcdserver: permission denied")
        stream = open_stream(client)
        next(stream)
        root.call("auth/role/revoke", {"role": "reader", **permitted})
        with pytest.raises(Failed, match="permission denied"):
            list(stream)


def test_a_standby_forwards_a_stream(start_cluster):
    cluster = start_cluster(size=2, election_ms=1000, options=["-cluster-sync-interval", "3600"])
    member, standby = cluster.leader(), cluster.follower()
    run("curl", "-sf", "-XDELETE", f"{member.client_url}/v2/cluster/machines/{standby.name}")
    wait_for(lambda: "forwarding" in standby.read_log(), "the standby forwards")
    with Connection(member.url) as client, Connection(standby.url) as forwarded:
        put_all(client, range(1000), b"a" * 2000)
        assert merge(open_stream(forwarded)) == read_plain(client)
