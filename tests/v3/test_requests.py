"""Unusual requests that etcd accepts: numbers with fractions, deep transactions, and those longer than the budget."""

import gzip
import json

from fixture.gateway import Refused, encode
from fixture.members import UpstreamCluster
from test_proxies import KEY, PUT, Curl, to_frame

INTEGERS = ["1.0", "1e1", "1E+2", "10e-1", "1.50e1", "-0", "-0.0", "0e99", "0.0e-99", "-1.0", "999999999999999.0"]
LONG_INTEGERS = ["1e15", "1e18", "1234567890123456789.0", "9223372036854775807.0", "-9223372036854775808.0"]
OTHERS = ["1.5", "1e-1", "1e19", "1e400", "9223372036854775808", "1.", ".1e1", "1e", "0x1", "NaN"]
H2C = "--http2-prior-knowledge"


def call(member, path, body):
    """Return the response to a text without its header, or the code of the error."""
    with member.gateway.send("POST", f"/v3/{path}", body.encode()) as stream:
        try:
            return {name: value for name, value in stream.read().items() if name != "header"}
        except Refused as refused:
            return refused.code


def nest_json(depth):
    put = '{"success":[{"request_put":{"key":"YQ=="}}]}'
    return '{"success":[{"request_txn":' * (depth - 1) + put + "}]}" * (depth - 1)


def nest_protobuf(depth):
    message = b"\x12\x03\x0a\x01a"
    for tag in [0x12, *[0x22, 0x12] * (depth - 1)]:
        length = len(message)
        message = bytes([tag, length & 0x7F | 0x80, length >> 7]) + message
    return to_frame(message)


def test_numbers_and_nesting_as_in_etcd(start_cluster, upstream35, processes):
    cluster = start_cluster(size=1)
    [ours] = cluster.members
    with UpstreamCluster(upstream35 / "etcd", processes, size=1) as upstream:
        [theirs] = upstream.members

        def compare(path, body):
            response = call(ours, path, body)
            assert response == call(theirs, path, body), body[:100]
            return response

        for number in [*INTEGERS, *OTHERS, *(f'"{number}"' for number in INTEGERS + LONG_INTEGERS + OTHERS)]:
            assert (compare("lease/timetolive", f'{{"ID":{number}}}') == 3) == (number.strip('"') in OTHERS), number
        for order in ["1.0", "2e0", "1.5"]:
            compare("kv/range", f'{{"key":"YQ==","sort_order":{order}}}')
        for depth in [43, 128, 129, 130, 1000]:
            assert (compare("kv/txn", nest_json(depth)) == 3) == (depth > 128)
        compare("kv/range", '{"key":"Yg==","unknown":' + "[" * 5000 + "]" * 5000 + "}")

        for depth in [51, 128, 129]:
            options = ["/etcdserverpb.KV/Txn", "-H", "content-type: application/grpc"]
            responses = [Curl(processes, one.url, H2C)(*options, body=nest_protobuf(depth)) for one in (ours, theirs)]
            assert [response.headers["grpc-status"] for response in responses] == ["3" if depth > 128 else "0"] * 2

    # As a float, it would name another lease.
    assert call(ours, "lease/timetolive", '{"ID":1234567890123456789.0}') == 3
    ours.kill()
    ours.start()
    cluster.wait_until_serving()
    assert ours.gateway.call("kv/range", KEY)["kvs"][0]["version"] == "4"


def test_one_legal_request_fits_any_budget(start_cluster, processes):
    [member] = start_cluster(size=1, options=["-max-request-bytes", "2000", "-max-value-bytes", "300000"]).members
    value, put = b"%20" * 300_000, json.dumps({**KEY, "value": encode("v" * 1_500_000)}).encode()
    for number, options in enumerate([[], ["-H", "Transfer-Encoding: chunked"], [H2C]]):
        curl = Curl(processes, member.url, "-H", "Expect:", *options)
        assert curl(f"/v2/keys/{number}", "-XPUT", body=b"value=" + value).status == 201
        assert curl(f"/v2/keys/{number}", "-XPUT", body=b"value=" + value + b"&prevValue=" + value).status == 200
        assert curl(f"/v2/keys/{number}", "-XPUT", body=b"value=v" + value + b"v" * 100).status == 413
        assert curl("/v3/kv/put", body=put).status == 200
    assert curl.call(PUT, to_frame(put))[0] == 0
    # Its compressed form is counted too.
    assert curl.call(PUT, to_frame(gzip.compress(put, 0), True), "-H", "grpc-encoding: gzip")[0] == 0
