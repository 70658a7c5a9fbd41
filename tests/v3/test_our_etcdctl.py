"""`etcdctl v3` beside upstream's etcdctl, and an export from an etcd with TLS and access control."""

import json
import re
import subprocess

from fixture.gateway import encode
from fixture.members import ROOT
from fixture.processes import TIMEOUT, run

# Quotes, controls, bytes that are not UTF-8, and characters with and without a glyph.
VALUE = b"\"\\'\x01\x07\t\n\x7f\xff\xc3 " + "ü\xa0\u200b e\u0301😀\U000e0001\ufffd".encode()

READS = [
    "get c/a", "get missing", "get c/ --prefix", "get c/ --prefix --keys-only --limit 2", "get c/e --from-key",
    "get c/a c/z", "get c/ --prefix --order descend --sort-by modify", "get c/a --rev 2 --consistency s",
    "get c/a --rev 9999", "get c/ --prefix --print-value-only", "del missing", "put c/a 1 --lease 5",
    "lease timetolive 5 --keys", "lease revoke 5", "lease keep-alive 5", "lease keep-alive 5 --once",
    "lease keep-alive 7fffffffffffff01 --once", "lease list",
]
# Their revisions, ids or times differ between two runs.
CHANGING = ["put m x --prev-kv", "put m --ignore-value", "del m --prev-kv", "lease timetolive 7fffffffffffff01 --keys"]
FORMATS = ["-w simple", "-w json", "-w fields", "--hex"]


def test_output_is_that_of_upstream(start_cluster, programs, upstream):
    member = start_cluster(size=1, election_ms=1000).members[0]
    theirs = [upstream / "etcdctl", "--endpoints", member.url]
    ours = [programs / "etcdctl", "--endpoints", member.url, "v3"]
    member.gateway.call("lease/grant", {"ID": str(0x7FFFFFFFFFFFFF01), "TTL": 900})
    for words in (["c/a", "1"], [b"c/\xff", VALUE, "--lease", "7fffffffffffff01"], ["c/e", ""], ["c/a", "2"]):
        run(*ours, "put", *words)

    def output(program, line, is_changing):
        if is_changing:
            run(*ours, "put", "m", VALUE)
        done = subprocess.run([*program, *line.split()], capture_output=True, timeout=TIMEOUT, check=False)
        return done.returncode == 0, re.sub(rb"[0-9a-f]{16}\b|\d+", b"N", done.stdout) if is_changing else done.stdout

    for lines, is_changing in ((READS, False), ([*CHANGING, "lease grant 900"], True)):
        for line in (f"{command} {form}" for command in lines for form in FORMATS):
            assert output(ours, line, is_changing) == output(theirs, line, is_changing), line

    def first_response(program, form):
        words = ["watch", "c/", "--prefix", "--rev", "2", "--prev-kv", *form.split(), "--", "false"]
        printed = subprocess.run([*program, *words], capture_output=True, timeout=TIMEOUT, check=False).stdout
        # etcd 3.4 lacks this field.
        return printed.replace(b',"CancelReason":""', b"")

    for form in FORMATS:
        assert first_response(ours, form) == first_response(theirs, form) != b"", form


def test_export_logs_in_over_tls_and_a_data_directory_names_its_v3_keys(start_cluster, programs):
    cluster = start_cluster(is_upstream=True, size=1, has_tls=True, election_ms=1000)
    member = cluster.members[0]
    member.gateway.call("kv/put", {"key": encode("/a"), "value": "/w=="})
    cluster.enable_access_control()
    export = [programs / "etcdctl", "--endpoints", member.url, "--cacert", cluster.ca, "export"]
    assert "user name is empty" in run(*export, status=4)
    exported = json.loads(run(*export, "--user", ":".join(ROOT)))
    assert exported["v3"]["keys"] == [{"key": "/a", "value": {"base64": "/w=="}}]

    member.process.terminate()
    member.process.wait(TIMEOUT)
    words = [programs / "etcdctl", "export", "--data-dir", member.directory]
    assert "member/snap/db is not exported; for its v3 keys, start etcd" in run(*words, status=4)
    assert json.loads(run(*words, "--api", "v2"))["format"] == "etcd-v2-tree/1"


def test_doctor_says_that_it_needs_oxetcd(start_cluster, programs):
    member = start_cluster(is_upstream=True, size=1, election_ms=500).members[0]
    assert "doctor needs oxetcd" in run(programs / "etcdctl", "--endpoints", member.url, "doctor", status=2)
