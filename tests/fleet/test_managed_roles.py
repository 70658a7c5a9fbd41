"""Roles with managed TLS: a path counts in both keyspaces, and ${host} stands for the caller. Needs root."""

import json
import subprocess
from pathlib import Path

from fixture.fleet import Fleet, connect, request, send, write_private
from fixture.gateway import encode, to_range
from fixture.hooks import HookHost
from fixture.processes import TIMEOUT

# Saved by release 0.2.0, with managed TLS and these roles, after `role revoke left --path '/config/*' --read` and
# `role grant later --path '/config/*' --read`.
BACKUP = Path(__file__).parents[1] / "data/cluster-version-4/roles.snap"
STORED_ROLES = {
    "reader": {"read": ["/config/*"]},
    "left": {"read": ["/config/*"]},
    "later": {},
    "literal": {"write": ["/own/${host}/*", "/wide/${host}*"]},
}
HOST_ROLES = {"worker": {"read": ["/web"], "write": ["/web/${host}", "/own/${host}/*"]}}
JSON = {"Content-Type": "application/json"}


class Client:
    """An enrolled client of the first member."""

    def __init__(self, fleet, name, role):
        self.port, self.files = fleet.members[0].port, fleet.add_client(name, role)

    def request(self, *arguments):
        return request(connect(self.port, self.files), *arguments)

    def may(self, *arguments):
        status, text = self.request(*arguments)
        assert status in (200, 201, 401, 403, 404), text
        return status not in (401, 403)

    def may_call(self, path, message):
        return self.may("POST", f"/v3/{path}", message)

    def find_rights(self, key):
        """Return the rights for the v2 key and for the v3 key, such as ("rw", "r")."""
        path = "/v2/keys" + key.replace("{", "%7B").replace("}", "%7D")
        v2 = self.may("GET", path), self.may("PUT", path, "value=1")
        v3 = (self.may_call(call, {"key": encode(key)}) for call in ("kv/range", "kv/put"))
        return tuple("r" * read + "w" * write for read, write in (v2, v3))

    def watch(self, prefix):
        """Return an open watch in each keyspace."""
        with connect(self.port, self.files) as one, connect(self.port, self.files) as other:
            v2 = send(one, "GET", f"/v2/keys{prefix}?wait=true&recursive=true")
            v3 = send(other, "POST", "/v3/watch", {"create_request": to_range(prefix)})
        assert v2.status == 200 and b"canceled" not in v3.readline()
        return v2, v3


def start(programs, processes, roles, backup=None):
    fleet = Fleet(programs, processes, 1)
    [member] = fleet.members
    write_private(fleet.roles_file, json.dumps(roles))
    if backup:
        fleet.ctl("snapshot", "restore", backup, "--data-dir", member.data, "--name", "n1")
    return fleet, fleet.start_member(member).wait_until_served()


def change_role(member, arguments):
    """Run `etcdctl role`, and return its warnings."""
    command = [member.fleet.programs / "etcdctl", "-C", f"unix://{member.socket}", "role", *arguments.split()]
    return subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT, check=True).stderr


def put_role(member, role, **parts):
    body = {"role": role, **{part: {"kv": paths} for part, paths in parts.items()}}
    return request(member.as_root(), "PUT", f"/v2/auth/roles/{role}", body)[0]


def put_both(member, key):
    member.ctl("set", key, "1")
    member.ctl("v3", "put", key, "1")


def test_a_path_is_granted_and_revoked_in_both_keyspaces(programs, processes):
    fleet, member = start(programs, processes, {"reader": STORED_ROLES["reader"]}, BACKUP)
    reader, config = Client(fleet, "c", "reader"), {"read": ["/config/*"]}
    v2, v3 = reader.watch("/config/")
    with v2, v3:
        assert put_role(member, "reader", revoke=config) == 200
        put_both(member, "/config/a")
        assert b"permission denied" in v3.readline() and b'"key"' not in v2.read()
    for change, rights, warning in [
        ("grant --path /config/* --write", ("w", "w"), ""),
        ("grant --path /config/* --read", ("rw", "rw"), ""),
        ("revoke --path /config/* --write", ("r", "r"), ""),
        ("grant --path /config/a --readwrite", ("rw", "rw"), ""),
        ("revoke --path /config/* --readwrite", ("rw", "rw"), "also has /config/a"),
        ("revoke --key /config/a --write", ("rw", "r"), "keeps the v2 keys of /config/a"),
        ("grant --path /config/a --write", ("rw", "rw"), ""),
        ("grant --key /c --prefix --read", ("rw", "rw"), ""),
        ("revoke --path /config/a --readwrite", ("", "r"), "also has [/c, /d)"),
    ]:
        printed = change_role(member, f"{change} reader")
        assert reader.find_rights("/config/a") == rights, change
        assert warning in printed and bool(printed) == bool(warning), change
    # Repeating a change of 0.2.0 completes it, once.
    for role, verb, before, after, status in [
        ("left", "revoke", ("", "r"), "", 400),
        ("later", "grant", ("r", ""), "r", 409),
    ]:
        client = Client(fleet, role, role)
        assert client.find_rights("/config/a") == before
        assert [put_role(member, role, **{verb: config}) for _ in range(2)] == [200, status]
        assert client.find_rights("/config/a") == (after, after)
    assert put_role(member, "new", permissions={"read": [f"/{number}" for number in range(1001)]}) == 400
    assert put_role(member, "new", permissions=config) == 201
    assert put_role(member, "guest", grant=config) == 200
    member.stop()
    fleet.start_member(member).wait_until_served()
    assert Client(fleet, "new", "new").find_rights("/config/a") == ("r", "r")
    assert reader.find_rights("/config/a") == ("", "r")


def test_roles_from_before_managed_tls_stay_and_are_named(programs, processes):
    fleet = Fleet(programs, processes, 1)
    member = fleet.members[0].start().wait_until_served()
    for change in ["add", "grant --path /* --write", "grant --path /a --read", "grant --key /a --read"]:
        change_role(member, f"{change} reader")
    assert "keeps v3 keys" in change_role(member, "revoke reader --path /a --read")
    member.stop()
    fleet.start_member(member).wait_until_served().wait_for_log("role of -roles-file skipped")
    assert Client(fleet, "c", "reader").find_rights("/a") == ("w", "r")
    member.stop()
    [warning] = [line for line in processes.read_log("n1").splitlines() if "-roles-file skipped" in line]
    assert "reader" in warning and "roles=1" in processes.read_log("n1")
    write_private(fleet.roles_file, "added: {read: [/a]}")
    fleet.start_member(member).wait_for_log("skipped: the cluster takes the file only once")


def test_the_variable_of_an_old_role_expands_unless_it_is_ambiguous(programs, processes):
    fleet, member = start(programs, processes, {"reader": STORED_ROLES["reader"]}, BACKUP)
    member.wait_for_log("role has ${host} as literal text")
    client, keys = Client(fleet, "w1", "literal"), ["/own/${host}/a", "/own/w1/a", "/wide/${host}", "/wide/w10"]
    both, none = ("rw", "rw"), ("", "")
    assert list(map(client.find_rights, keys)) == [none, both, both, none]


def test_a_host_has_only_its_own_keys(programs, processes):
    fleet, member = start(programs, processes, HOST_ROLES)
    clients = {name: Client(fleet, name, "worker") for name in ("w1", "w10", "W1", "w1.a-b_c@d")}
    for name, client in clients.items():
        for other in {name, "w1", "w10"}:
            for key in f"/web/{other}", f"/own/{other}/a":
                assert client.find_rights(key) == (("rw", "rw") if other == name else ("", "")), (name, key)
    first = clients["w1"]
    assert [node["key"] for node in json.loads(first.request("GET", "/v2/keys/web")[1])["node"]["nodes"]] == ["/web/w1"]
    console = json.loads(first.request("GET", "/mod/dashboard/status")[1])
    assert console["mayRead"] == ["/own/w1/*", "/web", "/web/w1"]
    v2, v3 = first.watch("/own/w1/")
    with v2, v3:
        put_both(member, "/own/w1/b")
        assert b"/own/w1/b" in v2.read() and b"events" in v3.readline()
    for ambiguous in ["--path /${host}*", "--path /${host}-*", "--key /${host} --prefix", "--key /${host}/ --from-key"]:
        assert "keys of w10" in member.ctl("role", "grant", "worker", "--read", *ambiguous.split(), status=1)
    change_role(member, "revoke worker --path /web/${host} --write")
    assert first.find_rights("/web/w1") == ("r", "r")


def test_ranges_transactions_and_leases_of_a_host(programs, processes):
    fleet, member = start(programs, processes, HOST_ROLES)
    owner, other = (Client(fleet, name, "worker") for name in ("w1", "w10"))
    for key in "/web/w1", "/own/w1/a":
        put_both(member, key)
    put = {"key": encode("/web/w1"), "lease": 7}
    assert owner.may_call("lease/grant", {"ID": 7, "TTL": 900})
    assert not owner.may_call("kv/range", to_range("/own/w1"))
    for call, shown in [
        (("POST", "/v2/txn", {"then": [{"action": "set", "key": "/web/w1", "value": "2"}]}, JSON), "prevNode"),
        (("GET", "/v2/keys/own/w1/?recursive=true"), "/own/w1/a"),
        (("DELETE", "/v2/keys/own/w1/?recursive=true"), "delete"),
        (("POST", "/v3/kv/txn", {"success": [{"request_put": put}]}), "succeeded"),
        (("POST", "/v3/kv/range", to_range("/own/w1/")), "kvs"),
        (("POST", "/v3/kv/deleterange", to_range("/own/w1/")), "deleted"),
        (("POST", "/v3/lease/revoke", {"ID": 7}), "header"),
    ]:
        assert not other.may(*call), call
        assert shown in owner.request(*call)[1], call


def test_a_worker_has_its_own_keys(programs, processes):
    fleet, member = start(programs, processes, HOST_ROLES)
    worker = fleet.start_worker("w2", fleet.make_token())
    worker.wait_for_log("enrolled name=")
    put_both(member, "/own/w2/value")
    for api in "v2", "v3":
        host = HookHost(fleet.programs, fleet.processes, "w2", f"unix://{worker.socket}", api)
        template = {"dest": str(host.file), "inline": "{{ get('/own/w2/value') }}"}
        host.configure(key="/own/w2", templates=[template], rollout={"at-once": 1}).start().wait_until_settled("1")
    # A user with the name of the host is somebody else.
    member.ctl("user", "add", "w2:secret")
    member.ctl("user", "grant", "w2", "--roles", "worker")
    for write in ["set"], ["v3", "put"]:
        worker.ctl(*write, "/web/w2", "1")
        worker.ctl("-u", "w2:secret", *write, "/web/w2", "1", status=4)
