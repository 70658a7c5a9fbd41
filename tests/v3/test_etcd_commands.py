"""etcdctl with the default API 3 beside etcd's own of 3.5 and 3.7, and what it does with 2."""

import json
import os
import re
import shlex
import signal
import subprocess

import pytest
from fixture.members import ROOT, UpstreamCluster
from fixture.ports import free_ports
from fixture.processes import TIMEOUT, run, wait_for

SETTING = {"ETCDCTL_DEFAULT_API": "3"}
FORMATS = ["", "-w json", "--write-out=fields", "-w table"]
LEASE = "7fffffffffffff01"

# Times and indices, which differ between two runs; after writes also revisions and new ids.
TIMES = r"[\d.]+[µm]?s\b|(?<=ndex\":)\d+|(?<=ndex\" : )\d+"
CHANGES = TIMES + r"|(?<=evision\":)\d+|(?<=evision\" : )\d+|(?<=Revision: )\d+|(?<=lease )\w{16}"
# What etcd 3.7's program prints, and what that of 3.5 has in its place. test_etcd37_commands.py pins the former.
FORMS_OF_35 = [
    (r',"(storageVersion|dbSizeQuota|downgradeInfo|hash_revision)":("[^"]*"|-?\d+|\{\})', ""),
    (r"(?m)\. took \S+$|^Server version .*\n", ""),
    (r"(?m)^(\S+:\d+, \d+), \d+$", r"\1"),
    (r"added as learner to", "added to"),
    (r'(?m)^("MemberID" : \d+\n)(?="RaftTerm")', r'\1"Revision" : 0\n'),
    (r"[┌┬┐├┼┤└┴┘]", "+"), ("─", "-"), ("│", "|"),
]

READS = """
get c/a
get c/a surplus
--hex get c/ --prefix
get --prefix c/ --limit=-1 --rev -1 --keys-only
get c/ --prefix=true --print-value-only -wsimple
get c/ --prefix=false
--prefix=true get c/
--limit 1 -w simple --keys-only=true get c/ --prefix
--prefix get c/
--prefix=true get
--bogus=1 get c/a
--cluster=true endpoint hashkv --rev 2
endpoint --rev 2 hashkv
get c/a --discovery-srv ''
get c/a --command-timeout=48h --dial-timeout=100000h
get c/a --rev 9999
get c/a --dial-timeout 3s --command-timeout=1m --keepalive-time 1s --keepalive-timeout 2s --insecure-transport
get ''
get
get c/a --bogus
get c/a --limit x
get c/a --limit
get c/a -w xml
get c/a --consistency x
get c/a --order up
get c/a --sort-by size
get c/a c/z --prefix
get c/a --prefix --from-key
get c/a --count-only
get c/a --keys-only --count-only
get c/a --print-value-only -w json
get c/a --cert missing.pem --key missing.pem
get c/a --cacert ''
put
put c/x
put c/x 1 --lease xyz
put c/x 1 --lease 5
put c/x 1 --ignore-value
put missing --ignore-value
del
del a b c
del a b --prefix
del missing --range
del missing missing2
compaction
compaction x
compaction 9999
lease grant
lease grant x
lease grant 99999999999
lease revoke 5
lease revoke xyz
lease timetolive 5
lease keep-alive 5
lease keep-alive 5 --once
watch
watch a b --prefix
watch c/ --prefix --rev 2 -- false
lock
lock l --ttl x
lock l true
lock l -- sh -c 'echo ${ETCD_LOCK_KEY%/*}; test $ETCD_LOCK_REV -gt 1 && exit 7'
lock l --ttl 5 echo in
lock l -- sh -c 'kill $$'
lock l /missing/program
elect
elect e
elect e p -l
txn surplus
member add
member add n9
member remove
member remove xyz
member update 1
member promote
mem li
move-leader
move-leader xyz
defrag
defrag --cluster
alarm disarm
alarm disarm -w json
alarm list surplus
user get missing
user add
user add :secret
user grant-role a
role get missing
role grant-permission r read
role grant-permission r own k
role grant-permission r read a b --prefix
auth enable
snapshot save
snapshot save /missing/file
snapshot status /missing/file
snapshot restore
snapshot restore /missing/file --data-dir /missing/directory
unknown
"""

FORMATTED = ["get c/ --prefix", "lease list", "member list", "alarm list", "auth status"]

READS_OF_37 = """
get c/ --prefix --min-mod-rev -1 --max-create-rev -1
get c/ --prefix --min-mod-rev 3 --max-mod-rev 2
get c/ --prefix --min-create-rev 3 --max-create-rev 2
get c/ --prefix --stream --order descend
get c/ --prefix --stream --min-mod-rev 1
get c/ --prefix --stream --rev 9999
get c/ --prefix --stream --print-value-only
get c/ --prefix --stream --count-only -w fields
get '' --stream
get c/a --auth-jwt-token ''
member list --consistency x
watch c/ --prefix --rev 2 -w json -- false
watch c/ --prefix --rev 2 -w fields --hex -- false
version
"""
FORMATTED_OF_37 = [
    "get c/ --prefix --stream", "get c/ --prefix --stream --limit 1", "get missing --stream", "get c/ --prefix --stream --rev 2",
    "endpoint hashkv --rev 2", "member list --consistency s", f"lease keep-alive {LEASE} --once",
]

# Each leaves the cluster as it found it. After ` <<< ` comes stdin.
SCRIPT = r"""
put m/a 1 {0}
put m/a --prev-kv {0} <<< two\nlines
txn {0} <<< value("m/a") != "1"\nmod("m/a") > "0"\n\nput m/b "x \"y\"\x21\u00fc"\nget m/ --prefix\ndel m/b2\n\n\n
txn -i {0} <<< ver("m/a") < "1"\n\nput m/c 1\n\nget "m/a" m/z\n\n
del m/ --prefix --prev-kv {0}
role add 'r<1>' {0}
role grant-permission 'r<1>' READ /a {0}
role grant-permission 'r<1>' readwrite /p/ --prefix
role grant-permission 'r<1>' write /b /c
role grant-permission --from-key 'r<1>' read /z
role grant-permission 'r<1>' write '' --prefix
role get 'r<1>' {0}
role list {0}
user add u:secret {0}
user grant-role u 'r<1>' {0}
user get u {0}
user get u --detail {0}
user list {0}
user passwd u --interactive=false {0} <<< other\n
user revoke-role u 'r<1>' {0}
role revoke-permission 'r<1>' /a {0}
role revoke-permission 'r<1>' /p/ --prefix
role revoke-permission 'r<1>' /z --from-key
user delete u {0}
role delete 'r<1>' {0}
"""

INPUTS = r"""
txn <<< \n\n\n
txn <<< \nput m 1\n
txn <<< value(a) = "1"\n\n\n\n
txn <<< create("a") = "x"\n\n\n\n
txn <<< \nset a b\n\n\n
put -- -k -v
del -- -k
user add v <<< a\nb\n
user add v <<< \n
user add v <<< a\na\n
user add v --new-user-password x
user passwd v <<< b\nb\n
user del v
user add a:b --no-password
user delete a:b
"""


class Pair:
    """Both programs, with the same variables."""

    def __init__(self, ours, theirs, url):
        self.ours, self.theirs, self.variables = ours / "etcdctl", theirs / "etcdctl", {"ETCDCTL_ENDPOINTS": url}
        self.is_old = run(self.theirs, "version").startswith("etcdctl version: 3.5.")

    def environment(self, program, variables):
        # etcd's program warns of our variables.
        base = {**os.environ, **SETTING} if program == self.ours else {"PATH": os.environ["PATH"]}
        return {**base, **self.variables, **variables}

    def run(self, program, line, **variables):
        line, _, stdin = line.partition(" <<< ")
        settings = {"capture_output": True, "text": True, "timeout": TIMEOUT}
        environment = self.environment(program, variables)
        stdin = stdin.replace("\\n", "\n")
        return subprocess.run([program, *shlex.split(line)], input=stdin, env=environment, check=False, **settings)

    def succeed(self, line, **variables):
        done = self.run(self.ours, line, **variables)
        assert done.returncode == 0, f"{line}: {done.stderr}"
        return done.stdout

    def translate(self, text):
        """Return an output as their program would print it."""
        for pattern, replacement in FORMS_OF_35 if self.is_old else []:
            text = re.sub(pattern, replacement, text)
        return text

    def compare(self, lines, mask=TIMES, **variables):
        """Run all lines with one program, then with the other. Return the exit statuses."""
        lines = lines.strip().splitlines() if isinstance(lines, str) else lines
        theirs, ours = ([self.run(one, line, **variables) for line in lines] for one in (self.theirs, self.ours))

        def show(done):
            printed = self.translate(done.stdout)
            text = re.sub(mask, "N", printed)
            if text.startswith("NAME:\n"):
                return done.returncode, ""  # After an invalid flag, etcd's program prints its help.
            # The width of a masked cell varies too.
            return done.returncode, re.sub(r"([-─ ])\1+", r"\1", text) if text != printed else text

        def refusal(done):
            return re.findall(r"^Error: .*etcdserver: .*", done.stderr, re.MULTILINE)

        differences = [
            f"{line}\n  theirs: {show(their)} {their.stderr[-200:]!r}\n  ours:   {show(our)} {our.stderr[-200:]!r}"
            for line, their, our in zip(lines, theirs, ours, strict=True)
            if show(their) != show(our) or refusal(their) and refusal(their) != refusal(our)
        ]
        assert not differences, "\n".join(differences)
        return [done.returncode for done in ours]

    def start(self, processes, name, program, line):
        return processes.start(name, program, *shlex.split(line), env=self.environment(program, {}))


def wait_until_listed(cluster):
    """Wait for the last change of the member list: a member records its v3 address only after it serves."""

    def list_urls():
        members = cluster.members[0].gateway.call("cluster/member/list", {"linearizable": True})["members"]
        return {url for member in members for url in member.get("clientURLs", [])}

    wait_for(lambda: list_urls() == {member.url for member in cluster.members}, "the v3 addresses are listed")


@pytest.fixture
def pair(start_cluster, programs, upstream35):
    cluster = start_cluster(size=1, election_ms=1000)
    wait_until_listed(cluster)
    member = cluster.members[0]
    member.gateway.call("lease/grant", {"ID": str(int(LEASE, 16)), "TTL": 900})
    both = Pair(programs, upstream35, member.url)
    both.succeed("put c/a 1")
    both.succeed(f"put c/b 2 --lease {LEASE}")
    return both


def in_all_formats(lines):
    return [f"{line} {form}" for line in lines for form in FORMATS]


def test_reads_and_errors(pair):
    pair.compare(in_all_formats([*FORMATTED, "endpoint health"]))
    pair.compare(["get '' --from-key --count-only -w=fields", "get c/a --hex -w json"])
    pair.compare(READS)
    pair.compare(["get c/a"], ETCDCTL_WRITE_OUT="json")
    pair.compare(["get c/a"], ETCDCTL_HEX="1", ETCDCTL_API="3", ETCDCTL_COMMAND_TIMEOUT="20s")
    assert pair.compare(["get c/a"], ETCDCTL_API="4") == [1]
    assert pair.compare(["get c/a --endpoints " + pair.variables["ETCDCTL_ENDPOINTS"]]) == [1]
    pair.compare(["watch --rev 2 -- false"], ETCDCTL_WATCH_KEY="c/a")
    leftovers = {f"ETCDCTL_{name}": "missing" for name in ("CA_FILE", "CERT_FILE", "KEY_FILE", "USERNAME", "PASSWORD_FILE")}
    assert pair.compare(["get c/a"], **leftovers) == [0]
    bracketed = pair.variables["ETCDCTL_ENDPOINTS"].replace("127.0.0.1", "[127.0.0.1]")
    assert pair.compare(["get c/a", "endpoint health"], ETCDCTL_ENDPOINTS=bracketed) == [0, 0]
    for flag, value in (("--endpoints", "ftp://127.0.0.1"), ("--cert", "missing"), ("--command-timeout", "x")):
        message = pair.run(pair.ours, f"get c/a {flag} {value}", ETCDCTL_ENDPOINTS="" if flag == "--endpoints" else bracketed).stderr
        assert re.search(rf"{flag}[ :]", message), message
    pair.compare(["version"], mask=r"(?<=version: 3\.).*")
    revoke_leases(pair)
    pair.compare(["endpoint status --cluster -w json"])


def test_all_output_is_that_of_etcd_3_7(pair, programs, upstream37):
    pair = Pair(programs, upstream37, pair.variables["ETCDCTL_ENDPOINTS"])
    lines = in_all_formats([*FORMATTED, *FORMATTED_OF_37, "endpoint health"])
    pair.compare([*lines, *(f"{line} --hex" for line in lines)])

    # etcd 3.7 has these commands only in etcdutl.
    pair.compare([line for line in READS.strip().splitlines() if not line.startswith(("snapshot status", "snapshot restore"))])
    pair.compare(READS_OF_37)
    for form in [*FORMATS[:3], "-w fields --hex"]:
        pair.compare(SCRIPT.format(form), CHANGES)
    pair.compare(INPUTS, CHANGES)

    revoke_leases(pair)
    pair.compare([*in_all_formats(["endpoint status --cluster"]), "endpoint status -w fields --hex"])
    down = {"ETCDCTL_ENDPOINTS": f"127.0.0.1:{free_ports(1)[0]}", "ETCDCTL_COMMAND_TIMEOUT": "200ms"}
    pair.compare(in_all_formats(["endpoint status", "endpoint hashkv", "defrag"]), **down)


def revoke_leases(pair):
    # While a lease exists, the leader logs its clock every 10 s, which changes Raft's indices between two commands.
    for lease in pair.succeed("lease list").splitlines()[1:]:
        pair.run(pair.ours, f"lease revoke {lease}")


def test_writes(pair):
    for form in FORMATS[:3]:
        pair.compare(SCRIPT.format(form), CHANGES)
    pair.compare(INPUTS, CHANGES)
    pair.compare(["lease grant 900", f"lease timetolive {LEASE} --keys", f"lease keep-alive {LEASE} --once"], CHANGES)
    assert pair.succeed("compaction 3") == "compacted revision 3\n"
    assert pair.compare(["compact 3", "get c/a --rev 2", "watch c/a --rev 2"]) == [1, 1, 5]
    for program in (pair.theirs, pair.ours):
        error = pair.run(program, "watch c/a --rev 2").stderr
        assert "Error: watch is canceled by the server" in error and "revision has been compacted" in error


def test_a_terminal_gets_only_the_status_of_a_snapshot(pair, folder):
    pair.succeed(f"snapshot save {folder}/saved")
    command = ["script", "-qec", f"{pair.ours} snapshot status {folder}/saved -w json", "/dev/null"]
    shown = subprocess.check_output(command, env=pair.environment(pair.ours, {}), stdin=subprocess.DEVNULL, timeout=TIMEOUT)
    status = json.loads(shown)
    assert (status["revision"], status["totalKey"]) == (3, 2)


def test_ls_accepts_the_quorum_flag_of_etcdctl_2(pair):
    pair.succeed("set /directory/key 1")
    assert pair.succeed("ls --quorum /directory") == "/directory/key\n"


def test_endpoints_that_are_down(pair):
    up, down = pair.variables["ETCDCTL_ENDPOINTS"], f"127.0.0.1:{free_ports(1)[0]}"
    lines = ["get c/a", "endpoint health -w json", "endpoint status", "get c/a --user a:b --dial-timeout 200ms"]
    assert pair.compare([f"{line} --command-timeout 200ms" for line in lines], ETCDCTL_ENDPOINTS=down) == [1, 1, 1, 2]
    lines = ["get c/a --command-timeout 30s", "endpoint health --command-timeout 2s", "snapshot save unused"]
    assert pair.compare(lines, ETCDCTL_ENDPOINTS=f"{down},{up}") == [0, 1, 5]


@pytest.mark.parametrize("verb", ["lock", "elect"])
def test_both_programs_share_a_queue(verb, pair, processes):
    def wait_for_queue(length):
        wait_for(lambda: pair.succeed("get q/ --prefix --keys-only").count("q/") == length, f"{length} keys")

    def wait_for_turn(name):
        wait_for(lambda: re.fullmatch(rf"q/[0-9a-f]+\n{name if verb == 'elect' else ''}\n", processes.read_log(name)), name)

    observer = pair.start(processes, "observer", pair.ours, "elect -l q")
    queue = {}
    for name, program in (("a", pair.theirs), ("b", pair.ours), ("gone", pair.ours), ("c", pair.theirs)):
        queue[name] = pair.start(processes, name, program, "lock q" if verb == "lock" else f"elect q {name}")
        wait_for_queue(len(queue))
    queue.pop("gone").terminate()
    wait_for_queue(3)
    for turn, (name, process) in enumerate(queue.items()):
        wait_for_turn(name)
        wait_for(lambda name=name: processes.read_log("observer").endswith(processes.read_log(name)), "it is observed")
        assert not any(processes.read_log(later) for later in list(queue)[turn + 1 :])
        process.send_signal(signal.SIGINT)
        assert process.wait(TIMEOUT) == 0
    wait_for_queue(0)
    observer.terminate()
    assert observer.wait(TIMEOUT) == 0
    assert processes.read_log("observer") == "".join(map(processes.read_log, queue))


def test_nohup_protects_from_a_hangup(pair, processes):
    environment = pair.environment(pair.ours, {})
    leader = processes.start("leader", "nohup", pair.ours, "elect", "q", "one", env=environment)
    wait_for(lambda: "one\n" in processes.read_log("leader"), "it leads")
    leader.send_signal(signal.SIGHUP)
    command = ["nohup", pair.ours, "lock", "l", "--", "sh", "-c", "kill -HUP $$; echo alive"]
    assert subprocess.check_output(command, env=environment, timeout=TIMEOUT) == b"alive\n"
    assert pair.succeed("get q/ --prefix --print-value-only") == "one\n" and leader.poll() is None


def test_debug_masks_passwords(pair):
    for line in ("user add u:hidden", "user passwd u --interactive=false <<< hidden\\n", "v3 user add v:hidden"):
        done = pair.run(pair.ours, line, ETCDCTL_DEBUG="true")
        assert done.returncode == 0 and '"password":"***"' in done.stderr and "hidden" not in done.stderr
    for line in ("user add w:hidden", "user passwd w <<< hidden\\n"):
        done = pair.run(pair.ours, f"--debug {line}", ETCDCTL_API="2")
        assert done.returncode == 0 and '"password":"***"' in done.stderr and "hidden" not in done.stderr


def test_without_a_quorum(start_cluster, programs, upstream35, processes, folder):
    cluster = start_cluster(size=2, election_ms=500)
    left, gone = cluster.follower(), cluster.leader()
    pair = Pair(programs, upstream35, left.url)
    assert len(pair.succeed("endpoint health", ETCDCTL_CLUSTER="true").splitlines()) == 2
    assert pair.compare(["defrag", "endpoint hashkv"], mask=r"127.*", ETCDCTL_CLUSTER="true") == [0, 0]
    gone.kill()
    # The next four commands outlast its timeout, within which it must also release the lock.
    holder = pair.start(processes, "holder", pair.ours, "lock q --command-timeout 1s echo in")
    short = {"ETCDCTL_COMMAND_TIMEOUT": "300ms"}
    assert pair.compare(["endpoint health -w json"], **short) == [1]
    for line in ("get k", "put k v"):
        assert pair.run(pair.ours, line, **short).stderr.startswith("Error: context deadline exceeded\n")
    assert pair.compare([f"snapshot save {folder}/saved"]) == [0]
    assert holder.poll() is None
    gone.start()
    assert holder.wait(TIMEOUT) == 0 and processes.read_log("holder") == "in\n"


def test_a_lock_ends_with_its_lease(pair, processes):
    holder = pair.start(processes, "holder", pair.ours, "lock q --ttl 3")
    key = wait_for(lambda: processes.read_log("holder").strip(), "it holds the lock")
    pair.succeed(f"lease revoke {key.removeprefix('q/')}")
    assert holder.wait(TIMEOUT) == 1
    assert processes.read_log("holder").endswith("Error: session expired\n")


@pytest.mark.parametrize("server", ["ours", "theirs"])
def test_certificates_and_users(server, start_cluster, programs, upstream35, processes, folder):
    if server == "ours":
        cluster = start_cluster(size=1, has_tls=True, election_ms=1000)
        wait_until_listed(cluster)
        options = ["-ca-file", cluster.ca]
    else:
        cluster = UpstreamCluster(upstream35 / "etcd", processes, size=1, has_tls=True, election_ms=500)
        cluster.form()
        options = ["--client-cert-auth", "--trusted-ca-file", cluster.ca, "--enable-grpc-gateway=false", "--bcrypt-cost=4"]
    member = cluster.members[0]
    member.kill()
    member.options = options
    member.start()
    # Without a scheme, the certificates decide on TLS. The common name is `member`.
    pair = Pair(programs, upstream35, f"127.0.0.1:{member.v3_port}")
    files = {"ETCDCTL_CACERT": str(cluster.ca), "ETCDCTL_CERT": str(cluster.cert), "ETCDCTL_KEY": str(cluster.key)}
    identity = f"--cert {cluster.cert} --key {cluster.key}"
    pair.succeed("put /p/a 1 --command-timeout 50s", **files)
    pair.compare([f"get /p/a {identity} --insecure-skip-tls-verify", f"{identity} --cacert {cluster.ca} get /p/a"])
    assert pair.compare([f"get /p/a {identity} --cacert {cluster.cert}"]) == [0]
    lines = [f"get /p/a {identity}", f"get /p/a --cacert {cluster.ca}"]
    assert pair.compare([f"{line} --command-timeout 300ms" for line in lines]) == [1, 1]

    pair.variables.update(files, ETCDCTL_DIAL_TIMEOUT="30s")
    root = "--user " + ":".join(ROOT)
    for line in ("user add " + ":".join(ROOT), "user add member --no-password", "role add p", "user grant-role member p"):
        pair.succeed(line)
    pair.succeed("role grant-permission p readwrite /p/ --prefix")
    assert pair.succeed("auth enable") == "Authentication Enabled\n"
    allowed = [
        "get /p/a", "put /p/b 2", "lock /p/l echo in", "endpoint health", "member list", "user get member",
        "get /p/a --user root:",
        f"get /other {root}", f"user list --user root --password {ROOT[1]}", f"auth status {root}",
        f"--user root role get p <<< {ROOT[1]}\\n", f"endpoint hashkv --cluster {root} --rev 2", f"defrag {root}",
    ]
    assert not any(pair.compare(allowed))
    pair.compare(["watch /p/a --rev 2 -- false"])
    refused = ["get /other", "user list", "get /p/a --user root:wrong", "endpoint health --user root:wrong"]
    assert pair.compare([*refused, "watch /other", f"snapshot save {folder}/denied"]) == [1, 1, 2, 1, 5, 5]
    assert not (folder / "denied").exists()
    pair.compare(["user list", f"snapshot save {folder}/saved"], ETCDCTL_USER="root", ETCDCTL_PASSWORD=ROOT[1])
    pair.succeed(f"snapshot status {folder}/saved")
    if server == "ours":
        # The command has our meaning of etcdctl, and the certificates and the user of its parent.
        nested = f"v3 lock l -- {pair.ours} v3 get /other --print-value-only"
        pair.succeed(f"put /other 3 {root}")
        assert pair.succeed(nested, ETCDCTL_USER="root", ETCDCTL_PASSWORD=ROOT[1]) == "3\n"
    if server == "theirs":
        # etcd 3.5 counts the entries of all buckets, and tells no version.
        pair.compare([f"snapshot status {folder}/saved -w json"], mask=r'(?<="totalKey":)\d+|(?:,"version":"")?}')
    assert pair.succeed(f"auth disable {root}") == "Authentication Disabled\n"


def test_members(start_cluster, programs, upstream35):
    cluster = start_cluster(size=2, election_ms=1000)
    wait_until_listed(cluster)
    leader, follower = cluster.leader(), cluster.follower()
    pair = Pair(programs, upstream35, leader.url)
    ids = {one["name"]: f"{one['ID']:x}" for one in json.loads(pair.succeed("member list -w json"))["members"]}
    assert pair.compare([f"move-leader {ids[leader.name]}"], ETCDCTL_ENDPOINTS=follower.url) == [128]
    pair.compare([f"move-leader {ids[leader.name]}", "member remove 5", "member promote 5"])
    first, second = (f"http://127.0.0.1:{port}" for port in free_ports(2))

    def change_members(program, form):
        def add():
            done = pair.run(program, f"member add n9 --learner --peer-urls {first} {form}")
            return done.returncode == 0 and done.stdout

        outputs = [wait_for(add, "the cluster is healthy for long enough")]
        new = next(line for line in pair.succeed("member list").splitlines() if "unstarted" in line).split(",")[0]
        for line in ("member list", f"member update {new} --peer-urls={second}", f"member remove {new}"):
            done = pair.run(program, f"{line} {form}")
            assert done.returncode == 0, done.stderr
            outputs.append(done.stdout)
        # The order of the members follows the new id.
        return [sorted(re.split(r"[][,\n\"]", re.sub(rf" *{new}|{int(new, 16)}", "", pair.translate(text)))) for text in outputs]

    for form in FORMATS[:2]:
        assert change_members(pair.ours, form) == change_members(pair.theirs, form)
    moved = pair.succeed(f"move-leader {ids[follower.name]}", ETCDCTL_ENDPOINTS=f"{follower.url},{leader.url}")
    assert moved == f"Leadership transferred from {ids[leader.name]} to {ids[follower.name]}\n"
    wait_for(follower.is_leader, "the other member leads")


@pytest.mark.parametrize("is_upstream", [False, True])
def test_a_restore_on_one_host_grows_by_member_add(is_upstream, start_cluster, programs, upstream35, processes, folder):
    source = start_cluster(size=1, election_ms=500, is_upstream=is_upstream).members[0]
    pair = Pair(programs, upstream35, source.url)
    pair.succeed("put k saved")
    # etcd's command prints the version that a server of 3.6 or later reports.
    version = "" if is_upstream else "Server version 3.7.0\n"
    assert pair.succeed(f"snapshot save {folder}/saved") == f"Snapshot saved at {folder}/saved\n{version}"
    source.stop()
    if is_upstream:
        copy = f"snapshot restore {source.directory}/member/snap/db --data-dir {folder}/copy"
        assert "without the checksum" in pair.run(pair.ours, copy).stderr
        assert "with 1 v3 key" in pair.run(pair.ours, f"{copy} --skip-hash-check=true").stderr

    # Our members, with the options of etcd.
    cluster = UpstreamCluster(programs / "etcd", processes, election_ms=1000)

    def restore(one):
        peer = f"--initial-advertise-peer-urls http://{one.peer_address} --initial-cluster-token new"
        return f"--data-dir {one.directory} snapshot --name {one.name} restore {folder}/saved {peer}"

    for member in cluster.members:
        for flag, remedy in [
            ("", f"Add --initial-cluster {member.name}=http://{member.peer_address}\n"),
            (f"--initial-cluster {member.name}=http://127.0.0.1:1", "Use --initial-advertise-peer-urls http://127.0.0.1:1\n"),
            ("--initial-cluster other=http://127.0.0.1:1", "Give --name"),
        ]:
            refused = pair.run(pair.ours, f"{restore(member)} {flag}")
            assert refused.returncode == 1 and remedy in refused.stderr and not member.directory.exists()
    for path in ("./x--key-file", "'a --peers'"):
        assert path.strip("'") in pair.run(pair.ours, f"snapshot status {path}").stderr
    first, *others = cluster.members
    alone = f"{restore(first)} --initial-cluster {first.name}=http://{first.peer_address}"
    if is_upstream:
        assert pair.compare([restore(first), f"{restore(first)} --initial-cluster {first.name}=http://127.0.0.1:1"]) == [1, 1]
    # Some guides give only the directory.
    done = pair.run(pair.ours, alone if is_upstream else f"snapshot restore {folder}/saved --data-dir {first.directory}")
    assert (done.returncode, done.stdout) == (0, "") and "a cluster of one member" in done.stderr
    assert "not empty" in pair.run(pair.ours, alone).stderr
    first.start()
    pair.variables.update(ETCDCTL_ENDPOINTS=first.url, ETCDCTL_COMMAND_TIMEOUT="30s")
    pair.succeed("user add " + ":".join(ROOT))
    pair.succeed("auth enable")
    pair.variables["ETCDCTL_USER"] = ":".join(ROOT)
    for member in others:
        add = f"member add {member.name} --peer-urls http://{member.peer_address}"
        wait_for(lambda add=add: pair.run(pair.ours, add).returncode == 0, "the cluster takes a member")
        member.options = ["--initial-cluster-state=existing"]
        member.start()
        assert pair.succeed("get k --dial-timeout 50s", ETCDCTL_ENDPOINTS=member.url) == "k\nsaved\n"
    # They serve no v2 API at these URLs.
    assert pair.succeed("v3 get k") == "k\nsaved\n"
    assert "use the unix socket" in pair.run(pair.ours, "ls").stderr
    statuses = [one["Status"] for one in json.loads(pair.succeed("endpoint status --cluster -w json"))]
    assert len(statuses) == 3 and len({status["header"]["cluster_id"] for status in statuses}) == 1


def test_the_setting_decides_on_the_keyspace(pair, processes):
    own = {"ETCDCTL_DEFAULT_API": "2"}
    pair.succeed("set c/a tree")
    for variables in (own, {"ETCDCTL_API": "2"}):
        assert pair.succeed("get c/a", **variables) == "tree\n"
    assert pair.succeed("get c/a", ETCDCTL_API="3", **own) == "c/a\n1\n"
    for line in ("put a b", "del a", "lease list", "elect e p", "compaction 2", "get a --prefix", "member list -w table"):
        refused = pair.run(pair.ours, line, **own)
        assert refused.returncode == 1 and "export ETCDCTL_API=3" in refused.stderr and "etcdctl v3" in refused.stderr
    pair.succeed("user add u:secret", **own)
    pair.succeed("role add r", **own)
    both = ["-w json endpoint hashkv --dial-timeout 5s --command-timeout 30s", "endpoint health", "defrag", "move-leader",
            "role grant-permission r read /a --prefix", "user grant-role u r", "auth status", "member add n9"]
    pair.compare(both, **own)

    # Commands and flags that only we have.
    assert pair.succeed("role grant r --key /b --read") == "Role r updated\n"
    assert pair.succeed("user remove u") == "User u removed\n"
    assert pair.succeed("v3 member list -w table", **own) == pair.succeed("member list -w table")
    assert pair.succeed(r"v3 txn <<< \nget c/a\n\n\n", **own) == "SUCCESS\n\nc/a\n1\n"
    assert pair.run(pair.ours, "v3 lock l -- sh -c 'exit 7'", **own).returncode == 7
    assert pair.run(pair.ours, "v3 user get missing").returncode == 4

    assert pair.succeed(f"lock l {pair.ours} get c/a") == "c/a\n1\n"
    pair.start(processes, "hook", pair.ours, f"exec-watch c/a --initial -- {pair.ours} get c/a")
    wait_for(lambda: "tree\n" in processes.read_log("hook"), "the command of a hook reads the tree")
    pair.variables.update(ETCDCTL_USER="u", ETCDCTL_PASSWORD="secret")
    pair.start(processes, "user", pair.ours, "exec-watch c/a --initial -- printenv ETCDCTL_USER ETCDCTL_PASSWORD")
    wait_for(lambda: "u\nsecret\n" in processes.read_log("user"), "the command of a hook has the user")
