"""The takeover of logs of random requests. The judge is etcd, on the same files."""

import contextlib
import math
import re
import urllib.parse

import pytest
from fixture.gateway import Gateway, Refused, encode
from fixture.members import ROOT
from fixture.processes import wait_for
from fixture.switch import hash_files, read_history, read_state, remove_ours


def send_random_request(member, passwords, choices):
    """Send a request that may be refused for its rights, its arguments or an alarm."""
    pick = choices.choice
    user, role, lease = pick(["ann", "bob"]), pick(["a", "guest"]), pick([0, 0, 1, 2, 3])
    password = f"pass-{choices.random()}"

    def span():
        first, end = sorted(choices.sample("abcdefg", 2))
        return {"key": encode(first), "range_end": pick(["", encode(end), encode(end), "AA=="])}

    def put(key):
        keeps = pick([{"value": encode(password), "lease": lease}] * 4 + [{"ignore_value": True, "lease": lease}])
        return {"key": encode(key), "prev_kv": pick([False, True]), **keeps}

    def txn():
        compare = {"key": span()["key"], "target": "VERSION", "result": pick(["LESS", "GREATER"]), "version": pick([1, 3])}
        puts = [{"request_put": put(key)} for key in choices.sample("abcdef", 2)]
        # A nested read needs no permission in these versions.
        puts.append({"request_txn": {"success": [{"request_range": span()}]}})
        return {"compare": [compare], "success": puts, "failure": [{"request_delete_range": span()}]}

    granted = {"permType": pick(["READ", "WRITE", "READWRITE"]), **span()}
    root = member.gateway
    caller = pick([root, Gateway(member.v3_port, login=(user, passwords[user]))]) if user in passwords else root
    gateway, path, message = pick([
        *[(caller, "kv/put", put(pick("abcdef")))] * 6,
        *[(caller, "kv/txn", txn())] * 3,
        (caller, "kv/deleterange", {"prev_kv": pick([False, True]), **span()}),
        *[(caller, "lease/grant", {"ID": lease or 4, "TTL": 900 + lease})] * 2,
        (caller, "kv/lease/revoke", {"ID": lease}),
        (root, "kv/compaction", {"revision": choices.randrange(100)}),
        *[(root, "auth/user/add", {"name": user, "password": password})] * 2,
        (caller, "auth/user/changepw", {"name": user, "password": password}),
        *[(caller, "auth/user/grant", {"user": user, "role": role})] * 2,
        *[(caller, "auth/role/add", {"name": role})] * 2,
        *[(caller, "auth/role/grant", {"name": role, "perm": granted})] * 3,
        pick([
            (caller, "auth/user/delete", {"name": user}),
            (caller, "auth/user/revoke", {"name": user, "role": role}),
            (caller, "auth/role/delete", {"role": role}),
            (caller, "auth/role/revoke", {"role": role, **span()}),
        ]),
    ])
    with contextlib.suppress(Refused):
        gateway.call(path, message)
        if "password" in message:
            passwords[user] = password
        if path == "auth/user/delete":
            del passwords[user]


def is_allowed(gateway, path, message):
    """Return whether a call is accepted. A slow password check must not count as a refusal."""
    try:
        gateway.call(path, message)
    except Refused:
        return False
    return True


def read_rights(member, passwords):
    """Return the keys that each user may read, and whether a wrong password or none is accepted."""
    logins = [None, (ROOT[0], "wrong"), *sorted(passwords.items())]
    gateways = (Gateway(member.v3_port, login=login) for login in logins)
    return [
        [is_allowed(gateway, "kv/range", {"key": encode(key)}) for key in "abcdef"]
        + [bool(gateway.login and is_allowed(gateway, "auth/user/get", {"name": gateway.login[0]}))]
        for gateway in gateways
    ]


@pytest.mark.parametrize("version", ["3.4", "3.5"])
def test_a_log_of_random_requests_gives_the_state_of_etcd(start_etcd, choices):
    # Make etcd commit after every write. Otherwise etcd 3.5.16 can find an outdated user record just past the end of its read
    # buffer (`bucketBuffer.Range`), and deny that user until the next commit. Its result would then depend on timing.
    cluster = start_etcd(size=1, options=["--backend-batch-limit", "1"])
    (member,), passwords = cluster.members, {}
    database = member.directory / "member/snap/db"
    earlier_databases = []
    for step in range(400):
        if step in (40, 360):
            member.stop()
            earlier_databases.append(database.read_bytes())
            cluster.go_back(member)
        elif step == 120:
            cluster.enable_access_control()
        elif step == 300:
            alarm = {"alarm": "NOSPACE", "memberID": 1}
            member.gateway.call("maintenance/alarm", {"action": "ACTIVATE", **alarm})
            assert not member.gateway.try_call("kv/put", {"key": encode("full")})
            member.gateway.call("kv/deleterange", {"key": encode("a")})
            member.gateway.call("maintenance/alarm", {"action": "DEACTIVATE", **alarm})
        send_random_request(member, passwords, choices)
    live = read_state(member.gateway)
    member.kill()

    # Start from the database that the kill has left, and then from the earlier ones, which leave a long and a short log to replay.
    for content in [database.read_bytes(), *earlier_databases]:
        database.write_bytes(content)
        remove_ours(member)
        files = hash_files(member.directory)
        cluster.switch(member)
        ours = read_state(member.gateway), read_history(member.gateway), read_rights(member, passwords)
        assert hash_files(member.directory) == files
        assert ours[0] == live

        cluster.go_back(member)
        assert ours == (read_state(member.gateway), read_history(member.gateway), read_rights(member, passwords))
        member.kill()


def test_unsaved_transactions_that_later_patch_releases_deny_get_warnings(start_etcd):
    cluster = start_etcd(size=1)
    (member,) = cluster.members
    root, database = member.gateway, member.directory / "member/snap/db"
    root.call("auth/role/add", {"name": "w"})
    root.call("auth/role/grant", {"name": "w", "perm": {"permType": "WRITE", "key": encode("a"), "range_end": encode("x")}})
    root.call("auth/user/add", {"name": "ann", "password": "pw"})
    root.call("auth/user/grant", {"user": "ann", "role": "w"})
    root.call("lease/grant", {"ID": 7, "TTL": 900})
    root.call("kv/put", {"key": encode("z"), "lease": 7})
    cluster.enable_access_control()
    member.stop()
    early = database.read_bytes()
    cluster.go_back(member)

    def put(key, **fields):
        return {"request_put": {"key": encode(key), **fields}}

    def nest(*operations):
        return {"request_txn": {"success": operations}}

    ann, read = Gateway(member.v3_port, login=("ann", "pw")), {"request_range": {"key": encode("z")}}
    for operation in put("a"), put("b", prev_kv=True), put("c", lease=7), nest(read, put("d")), put("x"), nest(put("y")):
        ann.try_call("kv/txn", {"success": [operation]})
    ann.try_call("kv/txn", {"failure": [put("e", prev_kv=True)]})
    member.kill()
    database.write_bytes(early)
    cluster.switch(member)
    warnings = re.findall(r'user "ann" on the keys \{"(.)"\}.*it is (applied|left out)', cluster.read_our_log(member))
    assert warnings == [("b", "applied"), ("c", "applied"), ("d", "applied"), ("y", "left out")]
    assert [kv["key"] for kv in read_state(member.gateway)["keys"]] == list(map(encode, "abcdz"))


def send_random_v2_request(member, choices):
    """Send a request that is often refused. Its index condition is often the current one."""
    pick = choices.choice
    path = "/v2/keys/" + "/".join(choices.choices(["a", "b", "_c"], k=pick([0, 1, 1, 2, 2, 2, 3, 3])))
    index = member.request("GET", path)[1].get("node", {}).get("modifiedIndex", 1)
    # The last values are not UTF-8, and the last TTL overflows.
    values, ttls = ["", "x", "ä", b"\xe2\x82", b"\xe2\x83"], [900, 5000, 9999999999]
    condition = pick([{}, {}, {}, {"prevIndex": index}, {"prevIndex": index + 1}, {"prevValue": pick(values[1:])}])
    exists = pick([{}, {}, {"prevExist": "true"}, {"prevExist": "false"}])
    ttl = {"ttl": pick(ttls[:2] if condition or exists.get("prevExist") == "true" else ttls)}
    content = pick([{"value": pick(values)}, {"value": pick(values), **ttl}, {"refresh": "true", **ttl}, ttl])
    directory = pick([{}, {}, {"dir": "true"}])
    method, form = pick([
        *[("PUT", {**content, **directory, **condition, **exists})] * 6,
        ("PUT", {"dir": "true", "prevExist": "true", "ttl": pick(["", 900, 5000])}),
        ("POST", {**content, **directory}),
        *[("DELETE", {**directory, **condition, "recursive": pick(["true", "false", "false"])})] * 2,
    ])
    member.request(method, f"{path}?{urllib.parse.urlencode(form)}")


def read_v2_nodes(member, key=""):
    """Return the nodes at and below a key, the hidden ones too, with TTLs in thousands of seconds."""
    node = member.request("GET", f"/v2/keys{key}")[1].get("node")
    if not node:
        return {}
    nodes = {key: [node.get(field) for field in ("dir", "value", "createdIndex", "modifiedIndex")]} if key else {}
    if "ttl" in node:
        nodes[key].append(math.ceil(node["ttl"] / 1000))
    for child in [*(child["key"] for child in node.get("nodes", [])), *([f"{key}/_c"] if node.get("dir") else [])]:
        nodes |= read_v2_nodes(member, child)
    return nodes


@pytest.mark.parametrize(("version", "is_upgraded"), [("3.4", False), ("3.5", False), ("3.4", True)])
def test_a_log_of_random_v2_requests_gives_the_state_of_etcd(start_etcd, choices, upstream35, is_upgraded):
    cluster = start_etcd(size=1, options=["--enable-v2"])
    (member,) = cluster.members

    def put(key, **form):
        return member.request("PUT", f"/v2/keys/{key}", form)[1]

    put("", value="the root is read-only")
    put("kept/key", value="1", ttl=9999999999)
    # 3.5 refuses this, also when it replays the log of 3.4.
    put("kept", dir="true", prevExist="true", ttl=900)
    put("expired", dir="true", ttl=0)
    wait_for(lambda: member.request("GET", "/v2/keys/expired")[0] == 404, "the directory expires")
    for step in range(400):
        if step == 200 and is_upgraded:
            cluster.program = upstream35 / "etcd"
            cluster.go_back(member)
            wait_for(lambda: member.request("GET", "/version")[1]["etcdcluster"] == "3.5.0", "the cluster is upgraded")
        send_random_v2_request(member, choices)
    member.request("DELETE", "/v2/keys/?recursive=true")
    put("last", value="new", prevIndex=put("last", value="old")["node"]["modifiedIndex"])
    nodes = read_v2_nodes(member)
    assert (nodes["/kept/key"][1], nodes["/last"][1]) == ("1", "new")
    member.kill()
    cluster.switch(member)
    assert read_v2_nodes(member) == nodes

    # The same state in a snapshot is no later write.
    member.options = ["--snapshot-count", "1"]
    cluster.go_back(member)
    wait_for(lambda: list((member.directory / "member/snap").glob("*.snap")), "etcd takes a snapshot")
    member.stop()
    cluster.switch(member)
    assert read_v2_nodes(member) == nodes
