"""The fleet of a soaked site, and what the soak can see and do on its hosts."""

import contextlib
import json
import os
import subprocess
from pathlib import Path

from fixture.packages import PackagedSite
from fixture.processes import Processes, kill_tree, wait_for
from fixture.sites import SiteHost, read_tree

from . import model
from .turns import Step, parse_step

# Longer than the five minutes without progress after which `apply` gives up, and says what it has waited for.
COMMAND_TIMEOUT = 420


class SoakedHost(SiteHost):
    def read_files(self) -> model.Files:
        files = read_tree(self.root, "srv/**/*")
        for name in model.SERVICES:
            files |= read_tree(self.root, f"etc/systemd/system/{name}*.service")
            files |= read_tree(self.root, f"etc/sysusers.d/{name}.conf")
        return files

    def read_announcers(self) -> model.Files:
        """Return the generated units, which a plan names but the model does not describe."""
        return read_tree(self.root, "etc/systemd/system/etcd-announce@production.*")

    def list_packages(self) -> set[str]:
        """Return the packages that dpkg has configured."""
        rows = self.run("dpkg-query", "--show", "--showformat=${Package} ${db:Status-Status}\n").splitlines()
        return {name for name, status in map(str.split, rows) if status == "installed"}

    def read_owner(self, path: str) -> str | None:
        accounts = [line.split(":") for line in self.read("/etc/passwd").splitlines()]
        with contextlib.suppress(FileNotFoundError):
            uid = (self.root / path[1:]).stat().st_uid
            return next((account[0] for account in accounts if int(account[2]) == uid), str(uid))
        return None

    def close_gate(self, service: str, kind: str) -> None:
        (self.root / f"run/reached-{service}-{kind}").unlink(missing_ok=True)
        (self.root / f"run/gate-{service}-{kind}").touch()

    def is_at_gate(self, service: str, kind: str) -> bool:
        return (self.root / f"run/reached-{service}-{kind}").exists()

    def open_gate(self, service: str, kind: str) -> None:
        (self.root / f"run/gate-{service}-{kind}").unlink()

    def break_unit(self, unit: str) -> None:
        (self.root / f"run/broken.{unit}.service").touch()
        self.run("systemctl", "stop", unit)

    def repair_unit(self, unit: str) -> None:
        (self.root / f"run/broken.{unit}.service").unlink()
        self.run("systemctl", "start", unit)

    def crash_hook_service(self) -> None:
        """Kill the hook service and its commands, including dpkg, and start it again."""
        kill_tree(self.process)
        self.process = self.processes.start(f"{self.name}-hooks", *self.enter, "etcdctl", "hook", "run", "--all")


class Job:
    """A running `etcdctl apply` or `etcdctl undo`."""

    def __init__(self, fleet: "SoakedFleet", *arguments: str, secrets: dict[str, str] | None = None) -> None:
        self.fleet = fleet
        self.arguments = arguments
        self.name = f"job{len(fleet.jobs)}"
        self.output = fleet.processes.folder / f"{self.name}.json"
        fleet.jobs.append(self)

        command = [fleet.etcdctl, "-o", "json", *arguments, *(["--secrets", "-"] if secrets else [])]
        environment = {"PATH": os.environ["PATH"], "HOME": str(fleet.home)}
        with self.output.open("w") as output:
            options = {"cwd": fleet.path, "env": environment, "start_new_session": True, "text": True}
            self.process = fleet.processes.start(self.name, *command, stdin=subprocess.PIPE, stdout=output, **options)
        with self.process.stdin as stdin:
            stdin.write(json.dumps(secrets) if secrets else "")

    def wait(self) -> int:
        status = self.process.wait(COMMAND_TIMEOUT)
        printed = self.output.read_text() + self.fleet.processes.read_log(self.name)
        self.fleet.transcript.append(f"$ etcdctl {' '.join(self.arguments)} # {self.name}, status {status}\n{printed}")
        return status

    def cancel(self, number: int) -> None:
        self.process.send_signal(number)
        self.wait()

    def read_verdicts(self) -> dict[str, str]:
        return json.loads(self.output.read_text())["hosts"]


class SoakedFleet(PackagedSite):
    host_class = SoakedHost

    def __init__(self, programs: Path, processes: Processes) -> None:
        super().__init__(programs, processes, model.HOSTS)
        self.timeout = COMMAND_TIMEOUT
        self.jobs: list[Job] = []
        self.published = {model.PRESENT_PACKAGE, model.MISSING_PACKAGE}
        self.journal = processes.folder / "journal"
        self.journal.touch()

        for host in self.hosts.values():
            (host.root / "run/journal").symlink_to(self.journal)
            (host.root / "var/lib/configured").mkdir()

    def write_site(self, site: model.Site) -> dict[str, str]:
        """Write the site's directory, publish its new packages, and return the secrets that it needs."""
        for name, service in site.items():
            for package in set(model.list_packages(name, service)) - self.published:
                self.publish(package, postinst=f"{model.to_command(name, 'packages')}\n: >/var/lib/configured/{package}")
                self.published.add(package)
        return model.write_site(site, self)

    def start_apply(self, site: model.Site) -> Job:
        return Job(self, "apply", ".", secrets=self.write_site(site))

    def find_last_change(self, service: str) -> int:
        return self.read_json("history", service)["changes"][0]["id"]

    def take_journal(self) -> list[Step]:
        """Return the commands of all hosts since the last call, in their order. The hosts must be idle."""
        lines = self.journal.read_text().splitlines()
        self.journal.write_text("")
        self.transcript.append("\n".join(line.replace("s3cr3t", "password") for line in lines))
        return [parse_step(line) for line in lines]

    @contextlib.contextmanager
    def closing_gates(self, service: str, kind: str):
        for host in self.hosts.values():
            host.close_gate(service, kind)
        yield
        for host in self.hosts.values():
            host.open_gate(service, kind)

    def wait_at_gate(self, job: Job, service: str, kind: str) -> SoakedHost:
        """Return the first host that reaches a closed gate."""

        def list_waiting() -> list[SoakedHost]:
            assert job.process.poll() is None, f"apply has exited with {job.wait()} before `{kind}` of {service}"
            return [host for host in self.hosts.values() if host.is_at_gate(service, kind)]

        return wait_for(list_waiting, f"a host reaches `{kind}` of {service}", COMMAND_TIMEOUT)[0]
