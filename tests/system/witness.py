"""A client that writes to etcd and to PostgreSQL while their hosts are switched, and then checks what was acknowledged.

    witness.py ADDRESS...

It runs on a host of case_takeover, in a directory with the certificates. It appends the member's address to `writes` for
each acknowledged put, and checks once the file `stop` exists.
"""

import base64
import contextlib
import http.client
import itertools
import json
import ssl
import sys
import threading
import time
from pathlib import Path

import psycopg2

ADDRESSES, STOP = sys.argv[1:], Path("stop")
TLS = ssl.create_default_context(cafile="ca.crt")
TLS.load_cert_chain("client.crt", "client.key")


class Failed(Exception):
    """A call without a successful response."""


def encode(text):
    return base64.b64encode(text.encode()).decode()


def call(address, path, message, token=None):
    headers = {"Authorization": token} if token else {}
    with contextlib.closing(http.client.HTTPSConnection(address, 2379, timeout=3, context=TLS)) as connection:
        try:
            connection.request("POST", f"/v3/{path}", json.dumps(message), headers)
            response = connection.getresponse()
            body = response.read()
        except (OSError, http.client.HTTPException) as error:
            raise Failed(repr(error)) from error
    if response.status != 200:
        raise Failed(body.decode())
    return json.loads(body)


def log_in(address, name="app", password="app-secret"):
    return call(address, "auth/authenticate", {"name": name, "password": password})["token"]


def is_refused(text, function, *arguments):
    try:
        function(*arguments)
    except Failed as error:
        return text in str(error)
    return False


def write_keys():
    """Put a new key at each member in turn, and return the key, revision and time of each acknowledged put."""
    written, tokens = [], {}
    with open("writes", "w", buffering=1) as log:
        for number, address in enumerate(itertools.cycle(ADDRESSES)):
            if STOP.exists():
                break
            key = encode(f"/app/{number}")
            try:
                tokens[address] = tokens.get(address) or log_in(address)
                response = call(address, "kv/put", {"key": key, "value": key}, tokens[address])
            except Failed:
                tokens[address] = None
            else:
                written.append((key, int(response["header"]["revision"]), time.monotonic()))
                print(address, file=log)
            time.sleep(0.03)
    return written


def commit(address):
    """Return the start time of the server if it commits a transaction."""
    options = {"host": address, "user": "postgres", "connect_timeout": 20}
    with contextlib.suppress(psycopg2.Error), contextlib.closing(psycopg2.connect(**options)) as connection:
        connection.autocommit = True
        cursor = connection.cursor()
        cursor.execute("select pg_postmaster_start_time() where pg_current_xact_id() is not null")
        return cursor.fetchone()[0]
    return None


def sample_primaries(rounds):
    while not STOP.exists():
        rounds.append({address: started for address in ADDRESSES if (started := commit(address))})
        time.sleep(0.3)


def check_member(address, written, lease):
    token = log_in(address)
    kvs = call(address, "kv/range", {"key": encode("/app/"), "range_end": encode("/app0")}, token)["kvs"]
    found = {kv["key"]: kv for kv in kvs}
    for key, revision, _ in written:
        expected = {"key": key, "value": key, "create_revision": str(revision), "mod_revision": str(revision), "version": "1"}
        assert found.get(key) == expected, (address, expected, found.get(key))
    assert found[encode("/app/leased")]["lease"] == lease
    left = call(address, "kv/lease/timetolive", {"ID": lease, "keys": True}, token)
    assert (left["grantedTTL"], left["keys"]) == ("3600", [encode("/app/leased")]) and int(left["TTL"]) > 3000, left
    log_in(address, "root", "root-secret")
    assert is_refused("authentication failed", log_in, address, "app", "wrong")
    assert is_refused("permission denied", call, address, "kv/put", {"key": encode("/service/x")}, token)
    assert is_refused("user name is empty", call, address, "kv/range", {"key": encode("/app/leased")})


def main():
    first = ADDRESSES[0]
    token = log_in(first)
    lease = call(first, "lease/grant", {"TTL": 3600}, token)["ID"]
    call(first, "kv/put", {"key": encode("/app/leased"), "lease": lease}, token)
    rounds = []
    sampler = threading.Thread(target=sample_primaries, args=(rounds,), daemon=True)
    sampler.start()
    written = write_keys()
    sampler.join()

    pairs = list(itertools.pairwise(written))
    print(f"{len(written)} writes; the longest pause was {max(later[2] - one[2] for one, later in pairs):.1f} s")
    assert all(one[1] < later[1] for one, later in pairs), "a revision went back"
    for address in ADDRESSES:
        check_member(address, written, lease)
    assert len(rounds) > 10 and len(rounds[0]) == 1, rounds
    assert all(primaries == rounds[0] for primaries in rounds), [primaries for primaries, _ in itertools.groupby(rounds)]


main()
