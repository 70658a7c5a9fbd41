"""A secured fleet with two services behind a balancer. All hooks come from keys."""

import contextlib
import itertools
import json
import shutil
import subprocess
from http.client import HTTPException

from fixture.fleet import Fleet, Host, request, write_private
from fixture.keys_file import DIFFERENT
from fixture.processes import TIMEOUT, run, wait_for

from .hosts import SoakHost
from .jobs import Job
from .paths import Directory
from .revisions import BALANCER, Revision
from .services import Balancer, Instance
from .witness import Witness

ROLES = "worker: {read: [/config/*, /hooks/*, /services/*], write: [/services/*]}\n"

# n1 to n3 are members, and w1 and w2 are workers. While one host of `api` has its turn, the other is the last instance.
PLACEMENT = {"web": ["n3", "w1", "w2"], "api": ["w1", "w2"], BALANCER: ["n1"]}


class Site:
    """The hosts, which end with the journal. A *commit* maps the names of some services to their revisions."""

    def __init__(self, programs, journal, api, timers):
        self.etcdctl = programs / "etcdctl"
        self.journal = journal
        self.api = api
        self.timers = timers
        self.witness = Witness(journal)
        self.numbers = itertools.count(1)
        self.client_options = []
        # The commits that have been in force, with all services.
        self.history = [{name: Revision() for name in PLACEMENT}]

        self.disks = journal.folder / "disks"
        self.destination = journal.folder / "etc"
        self.destination.mkdir()
        self.mount_disks()

        self.fleet = Fleet(programs, journal, 3, logging=(), elections=timers.daemon_options)
        write_private(self.fleet.roles_file, ROLES)
        self.token = self.fleet.make_token()
        daemons = [*self.fleet.members, Host(self.fleet, "w1"), Host(self.fleet, "w2")]
        self.hosts = {daemon.label: SoakHost(self, daemon) for daemon in daemons}
        for host in self.hosts.values():
            journal.callback(host.close)
        self.place_services()

    @property
    def current(self):
        return self.history[-1]

    def mount_disks(self):
        """Keep the hosts' data in memory, so that the writes of other programs cannot stall a sync."""
        self.disks.mkdir()
        run("mount", "-t", "tmpfs", "-o", "mode=755", "none", self.disks)
        self.journal.callback(run, "umount", "--lazy", self.disks)

    def place_services(self):
        for name, hosts in PLACEMENT.items():
            kind = Balancer if name == BALANCER else Instance
            for host in map(self.hosts.get, hosts):
                host.instances[name] = kind(host, name, self.witness)
                self.witness.instances.append(host.instances[name])
        [self.witness.balancer] = self.list_instances(BALANCER)

    def list_instances(self, name):
        return [instance for instance in self.witness.instances if instance.name == name]

    def start(self):
        self.start_cluster()

        hosts = [host for host in self.hosts.values() if host.instances]
        for host in hosts:
            host.start_hooks()
        wait_for(lambda: self.count_hook_services() == len(hosts), "the hook services report", interval=0.5)

        assert Job(self, self.current).wait().status == 0, "the first apply has failed"
        for host in hosts:
            if BALANCER not in host.instances:
                host.start_announcers()
        assert self.witness.wait_until(lambda: not self.witness.list_unrouted(), TIMEOUT), "a backend has no route"
        self.witness.take_record()

    def start_cluster(self):
        for member in self.fleet.members:
            self.hosts[member.label].start_daemon()
        self.fleet.wait_for_voters()

        workers = [host for host in self.hosts.values() if not host.is_member]
        for worker in workers:
            worker.start_daemon()
        for worker in workers:
            worker.daemon.wait_until_served()

        files = self.fleet.add_client("ci", "root")
        self.client_options = ["-C", ",".join(f"https://127.0.0.1:{member.port}" for member in self.fleet.members)]
        self.client_options += [f"--{kind}-file={files}/etcd.{kind}" for kind in ("ca", "cert", "key")]

    def count_hook_services(self):
        reports = read_json(self.fleet.members[0], "/v2/fleet").get("hosts", [])
        return sum("up to date" in json.dumps(report.get("hooks")) for report in reports)

    def find_leader(self):
        def list_leaders():
            members = self.fleet.members
            return [member for member in members if read_json(member, "/v2/stats/self").get("state") == "leader"]

        return self.hosts[wait_for(list_leaders, "there is a leader", interval=0.5)[0].label]

    def write_keys_file(self, commit, checkout):
        keys = {}
        for name, revision in commit.items():
            keys |= revision.to_keys(name, self.destination, self.timers)

        path = self.disks / "checkouts" / checkout / f"{'-'.join(sorted(commit))}.yaml"
        shutil.rmtree(path.parent, ignore_errors=True)
        # The history names a file by its path in the repository, which is the same in each checkout.
        (path.parent / ".git").mkdir(parents=True)

        lines = [f"api: {self.api}", "keys:"]
        for prefix, values in keys.items():
            lines.append(f"  {prefix}:")
            for key, value in values.items():
                if not isinstance(value, Directory):
                    lines.append(f"    {key}: {json.dumps(value)}")
                elif value.files:
                    folder = f"{prefix[1:]}/{key}"
                    value.write(path.parent / folder)
                    lines.append(f"    {key}: !dir {folder}")
        path.write_text("\n".join(lines) + "\n")
        return path

    def ctl(self, *arguments):
        command = [self.etcdctl, *self.client_options, *arguments]
        return subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT, check=False)

    def has_keys(self, commit):
        path = self.write_keys_file(commit, "diff")

        def compare():
            done = self.ctl("diff", path)
            return done if done.returncode in (0, DIFFERENT) else None

        return wait_for(compare, "diff gives a result", interval=1).returncode == 0

    def wait_for_turns(self):
        def have_ended():
            printed = self.ctl("-o", "json", "rollout", "status").stdout
            return printed and not any(host["hasTurn"] for rollout in json.loads(printed)["rollouts"] for host in rollout["hosts"])

        wait_for(have_ended, "all turns end", timeout=self.timers.patience, interval=0.5)

    def save_evidence(self):
        """Keep the cluster's view, the keys files and the state of the hooks beside the log."""
        # The hooks still run, so a file may vanish during the copy.
        with contextlib.suppress(shutil.Error):
            shutil.copytree(self.disks, self.journal.folder / "saved", ignore=shutil.ignore_patterns("data"))

        if self.client_options:
            for arguments in ["rollout", "status"], ["history"], ["host", "list"]:
                with contextlib.suppress(subprocess.TimeoutExpired):
                    done = self.ctl(*arguments)
                    self.journal.log(" ".join(arguments), f"\n{done.stdout}{done.stderr}")


def read_json(daemon, path):
    with contextlib.suppress(OSError, HTTPException, ValueError):
        return json.loads(request(daemon.as_root(), "GET", path)[1])
    return {}
