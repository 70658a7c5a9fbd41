"""Managed TLS: after each step of a seeded life cycle, every credential has the access of a model. Needs root."""

import contextlib
import itertools
import re
import shutil
import socket
from concurrent.futures import ThreadPoolExecutor
from copy import deepcopy
from dataclasses import dataclass, field, replace
from http.client import HTTPException
from pathlib import Path

from fixture.fleet import Fleet, Host, connect, request, send, write_private
from fixture.gateway import encode
from fixture.processes import wait_for

CLIENTS, WORKERS, ROLES = ["alice", "bob"], ["w1", "w2"], ["ops", "web"]
RIGHTS = list(itertools.product(["/a/", "/b/"], ["read", "write"]))


@dataclass(frozen=True)
class Token:
    text: str
    role: str
    secret: int


@dataclass
class Record:
    """An enrolment. Keys and secrets are numbered; `secret` is the newest whose CA it has."""

    key: int
    role: str
    secret: int
    token: Token | None = None
    is_revoked: bool = False


@dataclass
class Credential:
    """The files of a client, or the disk of a worker with a certificate for its key."""

    name: str
    key: int
    secret: int
    files: Path
    worker: Host | None = None
    token: Token | None = None


@dataclass
class State:
    """What a backup holds."""

    rights: dict = field(default_factory=lambda: {"ops": set(RIGHTS), "web": {RIGHTS[0]}, "root": set(RIGHTS)})
    records: dict = field(default_factory=dict)
    revoked_keys: set = field(default_factory=set)
    revoked_tokens: set = field(default_factory=set)


class LifeCycle:
    """A cluster and its model. Each step changes both."""

    def __init__(self, fleet, choices):
        self.fleet, self.choices, [self.member] = fleet, choices, fleet.members
        self.state, self.secret, self.numbers = State(), 0, itertools.count()
        self.credentials, self.backups = [], []
        write_private(fleet.roles_file, "ops: {write: [/a/*, /b/*]}\nweb: {read: [/a/*]}\n")
        fleet.start_member(self.member).wait_until_served()

    def find_record(self, credential):
        record = self.state.records.get(credential.name)
        return record if record and record.key == credential.key and not record.is_revoked else None

    def is_valid(self, token):
        return token is not None and token.secret == self.secret and token not in self.state.revoked_tokens

    def add(self, name, role=None):
        """Run `host add` in the directory that the name always has."""
        files, record = self.fleet.folder / name, self.state.records.get(name)
        own = next((one for one in self.credentials if one.files == files), None)
        role = record.role if record else role or self.choices.choice([*ROLES, "root"])
        is_refused = record and not self.find_record(own)
        self.member.ctl("host", "add", name, "--role", role, "--dir", files, status=4 if is_refused else 0)
        if not is_refused:
            key = record.key if record else next(self.numbers)
            self.state.records[name] = Record(key, role, self.secret)
            self.credentials = [one for one in self.credentials if one is not own]
            self.credentials.append(Credential(name, key, self.secret, files))

    def enrol(self, name):
        """Install a worker with a new token."""
        key, role = next(self.numbers), self.choices.choice(ROLES)
        token = Token(self.fleet.make_token(role=role), role, self.secret)
        new = Credential(name, key, self.secret, self.fleet.folder / f"key{key}", Host(self.fleet, f"disk{key}"), token)
        if self.run_worker(new):
            self.fleet.make_stranger(new.files.name, new.worker.read_enrolment()["key"])
            self.credentials.append(new)

    def boot(self, name):
        for credential in self.credentials:
            if credential.name == name:
                self.run_worker(credential)

    def run_worker(self, credential):
        """Run a worker until it is accepted or refused. Return whether it was accepted."""
        name, worker, token, records = credential.name, credential.worker, credential.token, self.state.records
        if name in records and records[name].key != credential.key and not records[name].is_revoked:
            # Whether it takes over the name depends on the time.
            return False
        if name not in records and self.is_valid(token) and credential.key not in self.state.revoked_keys:
            records[name] = Record(credential.key, token.role, self.secret, token)
        is_accepted = credential.secret == self.secret and self.find_record(credential) is not None
        self.fleet.restart_worker(worker, token.text, "-name", name)
        verdict = wait_for(lambda: read_verdict(worker), f"{name} is accepted or refused")
        assert verdict == ("accepted" if is_accepted else "refused"), credential
        if is_accepted:
            records[name].secret = self.secret
            assert probe(worker.as_root) == self.expect(credential), credential
        worker.stop()
        return is_accepted

    def copy(self, name):
        for old in [one for one in self.credentials if one.name == name][-1:]:
            number = next(self.numbers)
            new = replace(old, files=shutil.copytree(old.files, self.fleet.folder / f"copy{number}"))
            if old.worker:
                new.worker = Host(self.fleet, f"disk{number}")
                shutil.copytree(old.worker.data, new.worker.data)
            self.credentials.append(new)

    def revoke(self, name):
        record = self.state.records.get(name)
        self.member.ctl("host", "revoke", name, status=0 if record else 4)
        if record:
            record.is_revoked = True
            self.state.revoked_keys.add(record.key)

    def revoke_token(self, name):
        if record := self.state.records.get(name):
            self.member.ctl("token", "revoke", record.token.text)
            self.state.revoked_tokens.add(record.token)

    def forget(self, name, *force):
        if record := self.state.records.get(name):
            is_refused = record.is_revoked and self.is_valid(record.token) and not force
            self.member.ctl("host", "forget", name, *force, status=4 if is_refused else 0)
            if not is_refused:
                del self.state.records[name]

    def grant_path(self, role):
        self.change_role("grant", role, set(RIGHTS) - self.state.rights[role])

    def revoke_path(self, role):
        self.change_role("revoke", role, self.state.rights[role])

    def change_role(self, verb, role, candidates):
        if candidates:
            path, kind = self.choices.choice(sorted(candidates))
            self.member.ctl("role", verb, role, "--path", f"{path}*", f"--{kind}")
            self.state.rights[role] ^= {(path, kind)}

    def replace_secret(self, *kept):
        """Follow the three steps, and leave some hosts behind, but not those in `kept`."""
        old, new = self.fleet.secret, self.fleet.ctl("secret", "new")
        self.fleet.set_secrets(old, new)
        current = {one.name: one for one in self.credentials if self.find_record(one) and one.secret == self.secret}
        self.secret += 1
        for credential in current.values():
            if credential.name in kept or self.choices.random() < 0.75:
                self.renew(credential)
        self.fleet.set_secrets(new, old)
        self.fleet.set_secrets(new)

    def renew(self, credential):
        name, renewed = credential.name, self.fleet.folder / f"renewed{next(self.numbers)}"
        if credential.worker:
            metrics = request(self.member.as_root(), "GET", "/metrics")[1]
            cas = sorted(re.findall(r'oxetcd_ca_info\{.*?id="(\w+)"', metrics))
            self.fleet.restart_worker(credential.worker, credential.token.text, "-name", name)
            wait_for(lambda: self.fleet.list_hosts()[name]["cas"] == cas, f"{name} has the new CA")
            credential.worker.stop()
        else:
            self.member.ctl("host", "add", name, "--dir", renewed)
            shutil.copytree(renewed, credential.files, dirs_exist_ok=True)
        credential.secret = self.state.records[name].secret = self.secret

    def restart(self):
        self.member.process.kill()
        self.member.process.wait()
        self.fleet.start_member(self.member).wait_until_served()

    def back_up(self):
        file = self.fleet.folder / f"backup{next(self.numbers)}"
        self.member.ctl("snapshot", "save", file)
        self.backups.append((file, deepcopy(self.state)))

    def restore(self):
        file, self.state = deepcopy(self.choices.choice(self.backups))
        self.fleet.restore(file)

    def expect(self, credential):
        record = self.find_record(credential)
        rights = self.state.rights[record.role] if record and record.secret == self.secret else set()
        return {(api, *right) for api in ["v2", "v3"] for right in rights}

    def check(self):
        for credential in self.credentials:
            record = self.find_record(credential)
            if record and not credential.worker and record.secret < credential.secret == self.secret:
                # Its certificate shows the CA that a restore has lost.
                record.secret = self.secret
                wait_for(lambda files=credential.files: self.is_admitted(files), "the CA is recorded")
        with ThreadPoolExecutor(8) as pool:
            results = pool.map(lambda one: probe(lambda: connect(self.member.port, one.files)), self.credentials)
        for credential, found in zip(self.credentials, results, strict=True):
            assert found == self.expect(credential), credential

    def is_admitted(self, files):
        return request(connect(self.member.port, files), "GET", "/version")[0] == 200


def read_verdict(worker):
    with contextlib.suppress(OSError, HTTPException):
        status, body = request(worker.as_guest(), "GET", "/health")
        if status == 200:
            return "accepted"
        if "enrolment refused" in body or "its secret was replaced" in body:
            return "refused"
    return None


def probe(open_stream):
    """Return the requests that are allowed."""
    allowed = set()
    for api in ["v2", "v3"]:
        with open_stream() as stream:
            if stream.family != socket.AF_UNIX:
                # The head and the body of a request are two writes.
                stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            for path, kind in RIGHTS:
                with send(stream, *make_request(api, f"{path}key", kind)) as response:
                    body = response.read()
                assert response.status in (200, 201, 404, 401, 403), body
                if response.will_close:
                    assert response.status == 403, "only the gate closes, and it refuses the whole connection"
                    break
                if response.status not in (401, 403):
                    allowed.add((api, path, kind))
    return allowed


def make_request(api, key, kind):
    if api == "v2":
        return "GET" if kind == "read" else "PUT", f"/v2/keys{key}"
    return "POST", "/v3/kv/range" if kind == "read" else "/v3/kv/put", {"key": encode(key)}


def plan(choices):
    """Return the steps: sequences that chance would seldom find, interleaved, and then every step in any order."""
    sequences = [
        ["add alice root", "copy alice", "revoke alice", "forget alice", "add alice"],
        ["enrol w1", "revoke w1", "forget w1", "forget w1 --force", "boot w1"],
        ["add bob web", "revoke_path web", "grant_path web"],
        ["enrol w2"],
    ]
    turns = [sequence for sequence in sequences for _ in sequence]
    choices.shuffle(turns)
    kinds = [
        (["add"], CLIENTS),
        (["enrol", "boot", "revoke_token"], WORKERS),
        (["copy", "revoke", "forget"], CLIENTS + WORKERS),
        (["grant_path", "revoke_path"], ROLES),
        (["replace_secret", "restart", "back_up", "restore"], [""]),
    ]
    rest = [f"{verb} {choices.choice(names)}" for verbs, names in kinds for verb in verbs]
    choices.shuffle(rest)
    older_backup = ["back_up", "replace_secret bob w2", "restore", "boot w2"]
    return [sequence.pop(0) for sequence in turns] + older_backup + rest


def test_every_credential_has_the_access_of_the_model(programs, processes, choices):
    cycle = LifeCycle(Fleet(programs, processes, 1), choices)
    for step in plan(choices):
        print(step)
        verb, *arguments = step.split()
        getattr(cycle, verb)(*arguments)
        cycle.check()
