"""A host of the soak: its daemon, hook service and announcers, and a service manager in place of systemd."""

import contextlib
import json
import os
import shutil

from fixture.fleet import write_private
from fixture.processes import kill_tree

from .journal import start_thread
from .services import Server

DAEMON = "etcd"
HOOKS = "hooks"


class SoakHost:
    def __init__(self, site, daemon):
        self.site = site
        self.daemon = daemon
        self.name = daemon.label
        self.is_member = daemon in site.fleet.members
        self.is_on = True
        self.instances = {}
        # The programs that should be running.
        self.processes = {}

        self.folder = site.disks / self.name
        self.files = self.folder / "files"
        self.files.mkdir(parents=True)
        (self.folder / "hooks.d").mkdir()
        daemon.data = self.folder / "data"

        # Let the kernel choose the port. A child that another thread is starting can briefly hold the probe of `free_ports`.
        self.manager = Server(0, lambda stream: start_thread(self.handle_control, stream))
        port = self.manager.listener.getsockname()[1]
        self.environment = os.environ | {
            "ETCDCTL_PEERS": f"unix://{daemon.socket}",
            "ETCDCTL_STATUS_SOCKET": str(daemon.socket),
            "SOAK_MANAGER_PORT": str(port),
        }

    def handle_control(self, stream):
        """Serve one request of the script `control`, which may be killed at any time."""
        with stream, contextlib.suppress(ConnectionError), stream.makefile() as lines:
            if request := lines.readline().split():
                verb, name, label = request
                has_passed = self.is_on and getattr(self.instances[name], verb)(label)
                stream.sendall(b"0\n" if has_passed else b"1\n")

    def start_daemon(self):
        fleet = self.site.fleet
        if self.is_member:
            fleet.start_member(self.daemon, "-peers", fleet.peers, "-cluster-size", str(len(fleet.members)))
        else:
            fleet.restart_worker(self.daemon, self.site.token)
        self.processes[DAEMON] = self.daemon.process

    def start_hooks(self):
        source = {"api": self.site.api, "prefixes": [f"/hooks/{name}" for name in self.instances]}
        write_private(self.folder / "hooks.d/hooks-from", json.dumps(source))

        # All hosts get the same hooks, so each must see its own files at the same path.
        bind = ["unshare", "--mount", "sh", "-c", 'mount --bind files "$0" && exec "$@"', self.site.destination]
        self.start_agent(HOOKS, *bind, self.site.etcdctl, "hook", "run", "--all", "--dir=hooks.d", "--state-dir=state")

    def start_announcers(self):
        for name, instance in self.instances.items():
            options = ["--api", self.site.api, "--redundant", "--check", f"[ -e {instance.ready_file} ]"]
            options += self.site.timers.announcer_options
            announcement = [f"/services/{name}/{self.name}", str(instance.port)]
            self.start_agent(f"announce-{name}", self.site.etcdctl, "announce", *options, *announcement)

    def start_agent(self, program, *command):
        source = f"{self.name}/{program}"
        self.processes[program] = self.site.journal.start(source, *command, cwd=self.folder, env=self.environment)

    def start(self, program):
        if program == DAEMON:
            self.start_daemon()
            self.daemon.wait_until_served()
        else:
            self.start_hooks()

    def stop(self, program):
        process = self.processes.pop(program)
        process.terminate()
        process.wait(self.site.timers.patience)

    def kill(self, program):
        kill_tree(self.processes.pop(program))

    def switch_off(self):
        # Kill the daemon first, so that it cannot report the end of the others.
        self.kill(DAEMON)
        for program in list(self.processes):
            self.kill(program)

        self.is_on = False
        for instance in self.instances.values():
            instance.kill()
        # A real host has this folder in /run.
        shutil.rmtree(f"{self.daemon.socket}.withhold", ignore_errors=True)

    def switch_on(self):
        self.is_on = True
        for instance in self.instances.values():
            instance.start()
        self.start(DAEMON)
        self.start_announcers()
        self.start_hooks()

    def list_ended(self):
        statuses = {program: process.poll() for program, process in self.processes.items()}
        return [f"{self.name}/{program}: status {status}" for program, status in statuses.items() if status is not None]

    def close(self):
        self.manager.close()
        with self.site.witness.changed:
            self.is_on = False
            for instance in self.instances.values():
                instance.close()
