"""A site as plain data, its random edits, and the files that it must give each host."""

import shlex
import shutil
from dataclasses import dataclass, field
from pathlib import Path

from fixture.sites import UNIT

HOSTS = ["w1", "w2", "w3"]
SERVICES = ["web", "proxy", "cron"]
# A file that moves between the services.
SHARED_FILE = "/srv/shared"
# A package that each host has from the start, and one that no repository has.
PRESENT_PACKAGE = "base"
MISSING_PACKAGE = "missing"
STEP = Path(__file__).resolve().with_name("step")


@dataclass
class Service:
    hosts: list
    # How the service takes a change. Without a verb, it has only files.
    verb: str | None
    release: int = 0
    check: int = 0
    health: int = 0
    copy_mode: int = 0o644
    has_shared_file: bool = False
    # Whether the service comes after those that precede it in SERVICES.
    is_ordered: bool = False
    # Whether the service has a second unit.
    has_worker: bool = False
    # The version of `before-start` and `after-start`, or 0 without them.
    start_commands: int = 0
    # The numbers in the names of its own package and its own user, or 0 without one.
    package: int = 0
    user: int = 0
    other_packages: tuple = ()
    at_once: int | str | None = None
    heading: int = 0
    comment: int = 0
    mode: int = 0o644
    password: str = "s3cr3t-0"
    copies: dict = field(default_factory=dict)
    # The variable SERVICE_value, for the service's group and for single hosts.
    value: int = 0
    host_values: dict = field(default_factory=dict)


Site = dict[str, Service]
# The content and the mode of each file.
Files = dict[str, tuple[bytes, int]]


def make_site():
    return {
        "web": Service(["w1", "w2"], "restart", has_shared_file=True, start_commands=1, package=1, user=1),
        "proxy": Service(["w2", "w3"], "reload", is_ordered=True),
        "cron": Service(["w1"], None),
    }


def make_edit(site, name, edit, dice):
    if edit is take_shared_file:
        for service in site.values():
            service.has_shared_file = False
    edit(site[name], dice)


def write_site(site, checkout):
    """Write the site's directory, and return the secrets that it needs."""
    shutil.rmtree(checkout.path / "services", ignore_errors=True)
    groups = {"fleet": {"hosts": HOSTS}}
    for name, service in site.items():
        if service.hosts:
            groups[name] = {"hosts": service.hosts, "services": [name], "vars": {f"{name}_value": service.value}}
            write_service(name, service, checkout, list_earlier(site, name))
    checkout.write_groups(groups)

    for host in HOSTS:
        values = {name: service.host_values[host] for name, service in site.items() if host in service.host_values}
        checkout.write(f"host_vars/{host}.yml", {f"{name}_value": value for name, value in values.items()})
    return {f"{name}_password": service.password for name, service in site.items()}


def list_earlier(site: Site, name: str) -> list[str]:
    """Return the services in the `after` of a service."""
    return [other for other in SERVICES[:SERVICES.index(name)] if site[name].is_ordered and site[other].hosts]


def to_command(name: str, kind: str, version: int = 0) -> str:
    return f"{shlex.quote(str(STEP))} {name} {kind} {version}"


def to_user(name: str, service: Service) -> str:
    return f"{name}-{service.user}"


def list_packages(name: str, service: Service) -> list[str]:
    own = [f"{name}-{service.package}"] if service.package else []
    return [*own, *service.other_packages]


def list_user_files(name: str, service: Service) -> dict[str, str]:
    """Return the file that creates the service's user, and a file that this user owns."""
    user = to_user(name, service)
    return {f"/etc/sysusers.d/{name}.conf": f"u {user} -\n", f"/srv/{name}/owned": f"{user}\n"} if service.user else {}


def write_service(name, service, checkout, after):
    template = f"{{# {service.comment} #}}heading {service.heading}\n{{{{ inventory_hostname }}}} {{{{ line }}}}\n"
    files = {"conf.j2": template, "password.j2": f"{{{{ {name}_password }}}}\n", **service.copies}
    settings = {
        "prepare": to_command(name, "prepare", service.release),
        "check": to_command(name, "check", service.check),
        "secrets": [f"{name}_password"],
    }
    if service.verb:
        settings[service.verb] = list_units(name, service)
    if service.start_commands:
        for step in "before-start", "after-start":
            settings[step] = to_command(name, step, service.start_commands)
    if packages := list_packages(name, service):
        settings["packages"] = packages
    if service.at_once:
        settings["at-once"] = service.at_once
    if after:
        settings["after"] = after
    if service.health:
        settings["health"] = f"test {service.health}"

    paths = {f"/srv/{name}/conf": {"mode": f"{service.mode:04o}"}}
    if name == "proxy":
        paths[f"/srv/{name}/conf"]["on-change"] = "reload"
    if service.user:
        paths[f"/srv/{name}/owned"] = {"owner": to_user(name, service)}

    sources = {f"/srv/{name}/{file}": data for file, data in files.items()} | list_user_files(name, service)
    checkout.write_service(name, sources, files=paths, **settings)
    for file in service.copies:
        (checkout.path / f"services/{name}/files/srv/{name}/{file}").chmod(service.copy_mode)
    if service.has_shared_file:
        checkout.write(f"services/{name}/files{SHARED_FILE}", "shared\n")
    checkout.write(f"services/{name}/defaults.yml", {"line": f"value {{{{ {name}_value }}}}"})


def list_units(name, service):
    if not service.verb:
        return []
    return [name, f"{name}-worker"] if service.has_worker else [name]


def list_own_files(name: str, service: Service, host: str) -> Files:
    """Return the files of a service on a host, apart from the shared one."""
    value = service.host_values.get(host, service.value)
    files = {
        f"/srv/{name}/conf": (f"heading {service.heading}\n{host} value {value}\n".encode(), service.mode),
        f"/srv/{name}/password": (f"{service.password}\n".encode(), 0o600),
    }
    files |= {f"/srv/{name}/{file}": (content, service.copy_mode) for file, content in service.copies.items()}
    files |= {path: (text.encode(), 0o644) for path, text in list_user_files(name, service).items()}
    return files | {f"/etc/systemd/system/{unit}.service": (UNIT.encode(), 0o644) for unit in list_units(name, service)}


def list_files(site: Site, host: str) -> Files:
    """Return the files that a host must have."""
    files = {}
    for name, service in site.items():
        if host in service.hosts:
            files |= list_own_files(name, service, host)
            if service.has_shared_file:
                files[SHARED_FILE] = (b"shared\n", 0o644)
    return files


def count_turns_at_once(service: Service) -> int:
    if isinstance(service.at_once, str):
        return max(1, len(service.hosts) * int(service.at_once.removesuffix("%")) // 100)
    return service.at_once or 1


def is_bad(service: Service) -> bool:
    return MISSING_PACKAGE in service.other_packages or any(file.startswith("bad-") for file in service.copies)


def correct(service: Service) -> None:
    service.other_packages = tuple(package for package in service.other_packages if package != MISSING_PACKAGE)
    service.copies = {file: content for file, content in service.copies.items() if not file.startswith("bad-")}


def edit_group_value(service, _dice):
    service.value += 1


def edit_host_value(service, dice):
    """Add or remove an override, which may equal the group's value."""
    host = dice.choice(HOSTS)
    if service.host_values.pop(host, None) is None:
        service.host_values[host] = service.value + dice.randrange(2)


def edit_template(service, _dice):
    service.heading += 1


def edit_comment(service, _dice):
    service.comment += 1


def edit_prepare(service, _dice):
    service.release += 1


def edit_check(service, _dice):
    service.check += 1


def edit_health(service, _dice):
    service.health = (service.health + 1) % 3


def switch_verb(service, _dice):
    service.verb = {"restart": "reload", "reload": "restart"}.get(service.verb)


def switch_executable(service, _dice):
    service.copy_mode ^= 0o111


def switch_order(service, _dice):
    service.is_ordered = not service.is_ordered


def switch_worker(service, _dice):
    service.has_worker = not service.has_worker


def edit_start_commands(service, _dice):
    service.start_commands = (service.start_commands + 1) % 4


def switch_package(service, dice):
    """List a package that no host has yet, or drop the present one."""
    service.package = 0 if service.package and dice.randrange(3) == 0 else dice.randrange(2, 10**6)


def switch_present_package(service, _dice):
    service.other_packages = () if service.other_packages else (PRESENT_PACKAGE,)


def switch_user(service, dice):
    service.user = 0 if service.user and dice.randrange(3) == 0 else dice.randrange(2, 10**6)


def edit_at_once(service, dice):
    service.at_once = dice.choice([None, 2, "50%", "100%"])


def take_shared_file(service, _dice):
    service.has_shared_file = True


def edit_mode(service, _dice):
    service.mode ^= 0o004


def rotate_secret(service, dice):
    service.password = f"s3cr3t-{dice.getrandbits(32)}"


def edit_copies(service, dice):
    names = dice.sample(["logo", "_hidden", "deep/er/file", "two words"], dice.randrange(4))
    service.copies = {name: dice.choice([b"", b"text\n", b"\xff\x00"]) for name in names}


def move(service, dice):
    service.hosts = sorted(dice.sample(HOSTS, dice.randint(1, len(HOSTS))))


def remove(service, _dice):
    service.hosts = []


def fail_check(service, _dice):
    service.copies["bad-check"] = b""


def fail_start_command(service, dice):
    service.start_commands = service.start_commands or 1
    service.copies[dice.choice(["bad-before-start", "bad-after-start"])] = b""
    service.value += 1


def fail_packages(service, _dice):
    service.other_packages += (MISSING_PACKAGE,)


WEIGHTS = {
    edit_group_value: 2, edit_host_value: 2, edit_template: 1, edit_comment: 1, edit_prepare: 1, edit_mode: 1,
    rotate_secret: 1, edit_copies: 2, move: 2, remove: 1, fail_check: 1, fail_start_command: 3, fail_packages: 1,
    edit_check: 1, edit_health: 1, switch_verb: 1, switch_executable: 1, take_shared_file: 1, switch_order: 2,
    switch_worker: 2, edit_start_commands: 2, switch_package: 2, switch_present_package: 1, switch_user: 2,
    edit_at_once: 3,
}
