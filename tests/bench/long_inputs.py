"""Generates an input for each list that users write, with any number of items."""

import base64
import json
from collections.abc import Callable
from typing import Any, NamedTuple

from fixture.runaways import ENDLESS

VALIDATE = ["etcd-cloudinit", "--validate", "--root", "root", "--from-file", "user-data.yaml"]
RENDER_SITE = ["etcdctl", "render", "."]
RENDER_KEYS = ["etcdctl", "render", "keys.yaml", "--hooks-dir", "hooks.d", "--host", "h0", "--out", "root"]
UNIT = "[Service]\nExecStart=/bin/true\n"


class Input(NamedTuple):
    files: dict[str, str]
    command: list[str]
    # A text that the command must print, and its exit status. They show that it has read the whole input.
    expected: str = ""
    status: int = 0
    # Whether the command first runs once without being measured.
    is_repeated: bool = False


def to_yaml(value: Any) -> str:
    return json.dumps(value, indent=1) + "\n"


def make_names(count: int) -> list[str]:
    """Return names of equal length that have no digits, because digits exempt a name from the search for misspellings."""
    letters = str.maketrans("0123456789", "bcdfghjklm")
    return [f"item_{number:05}_{number:05}".translate(letters) for number in range(count)]


def make_cloud_config(**sections: Any) -> Input:
    return Input({"user-data.yaml": "#cloud-config\n" + to_yaml(sections)}, VALIDATE)


def list_files(count: int) -> list[dict[str, str]]:
    return [{"path": f"/srv/{name}", "content": "text\n"} for name in make_names(count)]


def list_hooks(count: int) -> list[dict[str, str]]:
    return [{"name": name, "key": f"/{name}", "command": "true"} for name in make_names(count)]


def list_units(count: int) -> list[dict[str, str]]:
    return [{"name": f"{name}.service", "command": "start", "content": UNIT} for name in make_names(count)]


def make_files_and_hooks(count: int) -> Input:
    return make_cloud_config(write_files=list_files(count), coreos={"hooks": list_hooks(count)})


def make_hooks_with_templates(count: int) -> Input:
    names = make_names(count)
    hooks = [
        {"name": name, "key": f"/{name}", "restart": name, "templates": [{"source": f"/srv/{name}", "dest": f"/etc/{name}"}]}
        for name in names
    ]
    return make_cloud_config(write_files=list_files(count), coreos={"hooks": hooks, "units": list_units(count)})


def make_second_boot(count: int) -> Input:
    command = [word for word in VALIDATE if word != "--validate"]
    return make_hooks_with_templates(count)._replace(command=command, is_repeated=True)


def make_announced_units(count: int) -> Input:
    announce = [{"unit": f"{name}.service", "value": "10.0.0.1:80"} for name in make_names(count)]
    return make_cloud_config(coreos={"units": list_units(count), "announce": announce})


def make_drop_ins(count: int) -> Input:
    drop_ins = [{"name": f"{name}.conf", "content": "[Service]\nNice=1\n"} for name in make_names(count)]
    return make_cloud_config(coreos={"units": [list_units(1)[0] | {"drop_ins": drop_ins}]})


def list_ssh_keys(count: int) -> list[str]:
    blobs = [b"\0\0\0\x0bssh-ed25519\0\0\0\x20" + number.to_bytes(32, "big") for number in range(count)]
    return [f"ssh-ed25519 {base64.b64encode(blob).decode()}" for blob in blobs]


def make_users(count: int) -> Input:
    pairs = zip(make_names(count), list_ssh_keys(count), strict=True)
    return make_cloud_config(users=[{"name": name, "groups": ["staff"], "ssh_authorized_keys": [key]} for name, key in pairs])


def make_ssh_keys(count: int) -> Input:
    return make_cloud_config(users=[{"name": "deploy", "ssh_authorized_keys": list_ssh_keys(count)}])


def make_site(groups: dict[str, Any], files: dict[str, str], **settings: Any) -> Input:
    site = {"name": "production", "members": {"m1": "10.0.0.1"}, "groups": groups, **settings}
    return Input({"site.yaml": to_yaml(site), **files}, RENDER_SITE, "is valid")


def to_group(hosts: int = 1, **settings: Any) -> dict[str, Any]:
    return {"web": {"hosts": [f"h{number}" for number in range(hosts)], "services": ["app"], **settings}}


def to_service(files: dict[str, str], name: str = "app", **settings: Any) -> dict[str, str]:
    paths = {f"services/{name}/files{path}": text for path, text in files.items()}
    return {f"services/{name}/service.yaml": to_yaml(settings), **paths}


def to_template(names: list[str]) -> dict[str, str]:
    return {"/srv/conf.j2": "".join(f"{{{{ {name} }}}}\n" for name in names)}


def make_unused_variables(count: int) -> Input:
    return make_site(to_group(vars=dict.fromkeys(make_names(count), 1)), to_service({"/srv/conf": "text\n"}))


def make_used_variables(count: int) -> Input:
    names = make_names(count)
    return make_site(to_group(vars=dict.fromkeys(names, 1)), to_service(to_template(names)))


def make_mixed_variables(count: int) -> Input:
    names = make_names(count)
    variables = {"group_vars/web.yml": to_yaml(dict.fromkeys(names, 1))}
    return make_site(to_group(), variables | to_service(to_template(names[::2])))


def make_null_variables(count: int) -> Input:
    names = make_names(count)
    template = to_template([f"{name} is none" for name in names])
    return make_site(to_group(vars=dict.fromkeys(names)), to_service(template))


def make_optional_variables(count: int) -> Input:
    return make_site(to_group(), to_service(to_template([f"{name} | default(1)" for name in make_names(count)])))


def make_ambiguous_variables(count: int) -> Input:
    names = make_names(count)
    other = {"other": {"hosts": ["h0"], "vars": dict.fromkeys(names, 2)}}
    return make_site(to_group(vars=dict.fromkeys(names, 1)) | other, to_service(to_template(names)))


def make_long_variable(count: int) -> Input:
    template = {"/srv/conf.j2": "{% for name in names %}{{ name }}\n{% endfor %}"}
    return make_site(to_group(vars={"names": make_names(count)}), to_service(template))


def make_hosts(count: int) -> Input:
    variables = {f"host_vars/h{number}.yml": f"weight: {number}\n" for number in range(count)}
    return make_site(to_group(count), variables | to_service(to_template(["weight"]), restart="app", port=80))


def make_groups(count: int) -> Input:
    groups = {name: {"hosts": [f"h{number}"], "vars": {"weight": number}} for number, name in enumerate(make_names(count))}
    return make_site(groups | {"web": {"children": list(groups), "services": ["app"]}}, to_service(to_template(["weight"])))


def make_services(count: int) -> Input:
    names = make_names(count)
    files = {}
    for name in names:
        paths = {f"/srv/{name}.j2": f"{{{{ {name} }}}}\n", f"/etc/systemd/system/{name}.service": UNIT}
        files |= to_service(paths, name, restart=name)
    return make_site(to_group(services=names, vars=dict.fromkeys(names, 1)), files)


def make_service_files(count: int) -> Input:
    paths = [f"/srv/{name}" for name in make_names(count)]
    service = to_service(dict.fromkeys(paths, "text\n"))
    service["services/app/service.yaml"] = to_yaml({"files": {path: {"mode": "0600"} for path in paths}})
    return make_site(to_group(), service)


def make_service_templates(count: int) -> Input:
    names = make_names(count)
    templates = {f"/srv/{name}.j2": f"{{{{ {name} }}}}\n" for name in names}
    return make_site(to_group(vars=dict.fromkeys(names, 1)), to_service(templates))


def make_packages_and_units(count: int) -> Input:
    names = make_names(count)
    units = {f"/etc/systemd/system/{name}.service": UNIT for name in names}
    return make_site(to_group(), to_service(units, packages=[f"package{number}" for number in range(count)], restart=names))


def make_secrets(count: int) -> Input:
    names = make_names(count)
    files = to_service(to_template(names), secrets=names) | {"../secrets.yaml": to_yaml({name: f"of-{name}" for name in names})}
    return make_site(to_group(), files)._replace(command=[*RENDER_SITE, "--secrets", "../secrets.yaml"])


def make_runaway(count: int) -> Input:
    site = make_site(to_group(count), to_service({"/srv/conf.j2": ENDLESS, "/srv/other.j2": "text\n"}))
    return site._replace(expected="takes too long", status=1)


def make_hooks(hooks: dict[str, Any], keys: dict[str, str]) -> Input:
    files = {f"hooks.d/{name}.yaml": to_yaml({"key": "/app", **hook}) for name, hook in hooks.items()}
    return Input({"keys.yaml": to_yaml({"keys": {"/app": keys}}), **files}, RENDER_KEYS, "root/srv/")


def to_item(name: str) -> dict[str, str]:
    return {"dest": f"/srv/{name}", "inline": f"{{{{ get('/app/{name}') }}}}"}


def make_keys(count: int) -> Input:
    item = {"dest": "/srv/conf", "inline": "{% for node in ls('/app') %}{{ node.value }}\n{% endfor %}"}
    return make_hooks({"app": {"templates": [item]}}, dict.fromkeys(make_names(count), "text"))


def make_hook_files(count: int) -> Input:
    names = make_names(count)
    return make_hooks({name: {"key": f"/app/{name}", "templates": [to_item(name)]} for name in names}, dict.fromkeys(names, "text"))


def make_hook_templates(count: int) -> Input:
    names = make_names(count)
    return make_hooks({"app": {"templates": [to_item(name) for name in names]}}, dict.fromkeys(names, "text"))


class Case(NamedTuple):
    make: Callable[[int], Input]
    count: int
    title: str


CASES = {
    "files-and-hooks": Case(make_files_and_hooks, 3000, "files and as many hooks in a cloud-config"),
    "hooks-with-templates": Case(make_hooks_with_templates, 1000, "hooks, each with a template and a unit, in a cloud-config"),
    "second-boot": Case(make_second_boot, 1000, "such hooks, applied for the second time"),
    "announced-units": Case(make_announced_units, 1000, "announced units in a cloud-config"),
    "drop-ins": Case(make_drop_ins, 1000, "drop-ins of a unit in a cloud-config"),
    "users": Case(make_users, 1000, "users in a cloud-config"),
    "ssh-keys": Case(make_ssh_keys, 1000, "SSH keys of a user in a cloud-config"),
    "unused-variables": Case(make_unused_variables, 20_000, "unused variables of a site"),
    "used-variables": Case(make_used_variables, 20_000, "used variables of a site"),
    "mixed-variables": Case(make_mixed_variables, 10_000, "variables in group_vars, of which half are used"),
    "null-variables": Case(make_null_variables, 5000, "null variables of a site"),
    "optional-variables": Case(make_optional_variables, 5000, "undefined variables with a default"),
    "ambiguous-variables": Case(make_ambiguous_variables, 1000, "variables that two groups give to one host"),
    "long-variable": Case(make_long_variable, 20_000, "items of a variable"),
    "hosts": Case(make_hosts, 1000, "hosts, each with its own variable"),
    "groups": Case(make_groups, 500, "groups of one host"),
    "services": Case(make_services, 200, "services of a host"),
    "service-files": Case(make_service_files, 2000, "files of a service"),
    "service-templates": Case(make_service_templates, 1000, "templates of a service"),
    "packages-and-units": Case(make_packages_and_units, 500, "packages and as many units of a service"),
    "secrets": Case(make_secrets, 500, "secrets of a service"),
    "runaway": Case(make_runaway, 10, "hosts with a runaway template"),
    "keys": Case(make_keys, 20_000, "keys in a keys file"),
    "hook-files": Case(make_hook_files, 500, "hook files"),
    "hook-templates": Case(make_hook_templates, 1000, "templates of a hook"),
}
