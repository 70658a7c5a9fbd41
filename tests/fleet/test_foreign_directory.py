"""Hosts with another etcd: one whose user owns /etc/etcd, and one that is too old to be replaced. Needs root."""

import json
import signal
from pathlib import Path

import pytest
from fixture.manual import ROOT, guide_block
from fixture.namespaces import NamespaceHost, enter_private_network
from fixture.processes import run, wait_for

SCRIPTS = [Path(ROOT, "packaging", name) for name in ("client/separate-directory", "libexec/check-directory")]
SEPARATE = "/usr/libexec/oxetcd-client/separate-directory"
GENERATOR = Path(ROOT, "units/system-generators/oxetcd")
OTHER_ETCD = Path(ROOT, "packaging/libexec/other-etcd")
NEEDRESTART = Path(ROOT, "packaging/etc/needrestart.conf")

UNITS = [f"{name}.service" for name in ("etcd", "etcd-reboot", "etcd-hooks", "etcd-hook@a", "etcd-announce@a", "nginx")]

CHECKED = ["[Unit]", "Requires=etcd-directory-check.service", "After=etcd-directory-check.service"]
SEPARATED = ["[Service]", "EnvironmentFile=", "EnvironmentFile=-/etc/oxetcd/announce.d/%i.conf"]

GIVE_TO_ETCD = "mkdir -p /etc/etcd; chown etcd: /etc/etcd; chmod 0700 /etc/etcd"
ANNOUNCER_OF_ETCD = "mkdir -p /etc/etcd/announce.d; echo ETCD_ANNOUNCE_VALUE=up >/etc/etcd/announce.d/web.conf; chown -R etcd: /etc/etcd"
CONFD = """
mkdir -p /etc/confd/conf.d /etc/confd/templates; cd /etc/confd
printf '%s\n' 'backend = "etcdv3"' 'nodes = ["http://127.0.0.1:2479"]' >confd.toml
printf '%s\n' '[template]' 'src = "a.tmpl"' 'dest = "/run/a.conf"' 'keys = ["/a"]' >conf.d/a.toml
echo '{{getv "/a"}}' >templates/a.tmpl
"""


@pytest.fixture
def host(programs, processes):
    """A host that reads its own client.conf, in a network of its own."""
    with enter_private_network():
        host = NamespaceHost(processes, programs, "host")
        host.run("rm", "-rf", "/etc/oxetcd")
        host.enter += ["env", "-u", "ETCDCTL_CONFIG"]
        host.run("mount", "-t", "tmpfs", "none", "/usr/libexec")
        host.run("install", "-D", "-t", "/usr/libexec/oxetcd-client", *SCRIPTS)
        yield host


@pytest.fixture
def put(host, upstream35):
    """Start etcd at a port that only confd's settings name, and return a function that writes the key /a there."""
    url = "http://127.0.0.1:2479"
    options = ["--data-dir=/var/lib/etcd", f"--listen-client-urls={url}", f"--advertise-client-urls={url}"]
    host.processes.start("etcd", *host.enter, upstream35 / "etcd", *options)
    wait_for(lambda: "serving client traffic" in host.processes.read_log("etcd"), "etcd serves")
    host.run("sh", "-ec", CONFD)
    return lambda value: host.run(upstream35 / "etcdctl", f"--endpoints={url}", "put", "/a", value)


def start_hooks(host, put, value):
    put(value)
    hooks = host.processes.start("hooks", *host.enter, "etcdctl", "hook", "run", "--all")
    file = host.root / "run/a.conf"
    wait_for(lambda: file.exists() and file.read_text() == f"{value}\n", "the hook has written its file")
    return hooks


def read_status(host):
    return host.run("sh", "-c", "etcdctl hook status 2>&1 || true")


def test_converted_hooks_run_and_the_owner_cannot_add_any(host, put):
    host.run("sh", "-ec", GIVE_TO_ETCD)
    assert "/etc/oxetcd" in host.run(SEPARATE, "install")
    assert host.run("etcdctl", "hook", "convert", "/etc/confd").split() == ["/etc/oxetcd/client.conf", "/etc/oxetcd/hooks.d/a.yaml"]

    foreign = json.dumps({"api": "v3", "key": "/a", "initial": True, "command": "touch /run/foreign"})
    script = 'cd /etc/etcd; mkdir hooks.d; echo "$0" >hooks.d/foreign.yaml; echo invalid >client.conf'
    host.run("runuser", "-u", "etcd", "--", "sh", "-ec", script, foreign)

    start_hooks(host, put, "one")
    assert [hook["name"] for hook in json.loads(host.run("etcdctl", "-o", "json", "hook", "list"))] == ["a"]
    assert "/etc/etcd/hooks.d/foreign.yaml is not read as a hook" in read_status(host)
    assert not (host.root / "run/foreign").exists()


def test_a_directory_of_root_stays_in_use_until_its_owner_changes(host, put):
    host.run("mkdir", "/etc/etcd")
    assert host.run(SEPARATE, "install") == ""
    assert "/etc/etcd/hooks.d/a.yaml" in host.run("etcdctl", "hook", "convert", "/etc/confd")
    hooks = start_hooks(host, put, "one")
    assert "/etc/oxetcd" not in read_status(host)

    host.run("sh", "-ec", GIVE_TO_ETCD)
    assert "no hook will start again" in read_status(host)
    hooks.terminate()
    hooks.wait()
    assert "in /etc/oxetcd instead" in run(*host.enter, "etcdctl", "hook", "run", "--all", status=1)

    # An upgrade must not take the hooks out of use.
    host.run(SEPARATE, "upgrade")
    assert not (host.root / "etc/oxetcd").exists()

    host.run("sh", "-ec", "mkdir /etc/oxetcd; mv /etc/etcd/hooks.d /etc/etcd/client.conf /etc/oxetcd")
    start_hooks(host, put, "two")


@pytest.mark.parametrize(("action", "is_kept"), [("install", False), ("upgrade", True)])
def test_files_of_the_user_etcd_stay_in_use_only_at_an_upgrade(host, action, is_kept):
    host.run("sh", "-ec", ANNOUNCER_OF_ETCD)
    host.run(SEPARATE, action)
    assert (host.root / "etc/oxetcd").exists() != is_kept


@pytest.mark.parametrize(("text", "is_3"), [("3\n", True), ("# For scripts.\n3 # etcd's\n", True), ("# Not 3\n2\n", False)])
def test_the_new_directory_keeps_the_default_api(host, text, is_3):
    host.run("sh", "-ec", GIVE_TO_ETCD)
    (host.root / "etc/etcd/default-api").write_text(text)

    host.run(SEPARATE, "upgrade")
    assert (host.root / "etc/oxetcd").is_dir()
    assert host.run("etcdctl", "--help") == host.run("env", f"ETCDCTL_DEFAULT_API={3 if is_3 else 2}", "etcdctl", "--help")
    assert host.run("etcdctl", "--help") != host.run("env", f"ETCDCTL_DEFAULT_API={2 if is_3 else 3}", "etcdctl", "--help")


def test_the_manual_moves_the_files_out_of_their_owners_reach(host):
    host.run("sh", "-ec", ANNOUNCER_OF_ETCD)
    host.run("sh", "-ec", "\n".join(["systemctl() { :; }", *guide_block("install/separate").lines]))
    assert (host.root / "etc/oxetcd/announce.d/web.conf").read_text() == "ETCD_ANNOUNCE_VALUE=up\n"
    assert host.run("find", "/etc/oxetcd", "!", "-user", "root") == ""


@pytest.mark.parametrize("place", ["etc", "run"])
def test_no_drop_in_reads_the_foreign_directory_once_it_is_out_of_use(host, place):
    drop_in = host.root / place / "systemd/system/etcd-announce@web.service.d/20-cloudinit.conf"
    drop_in.parent.mkdir(parents=True)
    drop_in.write_text("[Service]\nEnvironmentFile=-/etc/etcd/announce.d/%i.conf\n")
    host.run("sh", "-ec", GIVE_TO_ETCD)

    host.run(SEPARATE, "upgrade")
    assert not (host.root / "etc/oxetcd").exists()

    host.run("sh", "-ec", "\n".join(["systemctl() { :; }", *guide_block("install/separate").lines]))
    assert drop_in.read_text() == "[Service]\nEnvironmentFile=-/etc/oxetcd/announce.d/%i.conf\n"


def test_the_converter_writes_nothing_that_would_not_run(host, put):
    host.run("sh", "-ec", GIVE_TO_ETCD)
    assert "--to /etc/oxetcd" in run(*host.enter, "etcdctl", "hook", "convert", "/etc/confd", status=1)
    assert list((host.root / "etc/etcd").iterdir()) == []

    host.run("etcdctl", "hook", "convert", "/etc/confd", "--to", "/etc/oxetcd")
    start_hooks(host, put, "one")


def test_a_later_owner_gets_no_hook_run(host, put):
    host.run("mkdir", "/etc/etcd")
    host.run("etcdctl", "hook", "convert", "/etc/confd")
    hooks = start_hooks(host, put, "one")

    # The new directory links to a file of root, so only the owner of /etc/etcd tells it from the operator's.
    (host.root / "run/foreign.yaml").write_text(json.dumps({"api": "v3", "key": "/a", "initial": True, "command": "touch /run/foreign"}))
    (host.root / "run/hooks.d").mkdir(0o755)
    (host.root / "run/hooks.d/foreign.yaml").symlink_to("/run/foreign.yaml")
    host.run("sh", "-ec", GIVE_TO_ETCD)
    host.run("runuser", "-u", "etcd", "--", "sh", "-ec", "cd /etc/etcd; mv hooks.d old; ln -s /run/hooks.d hooks.d")

    hooks.send_signal(signal.SIGHUP)
    wait_for(lambda: "in /etc/oxetcd instead" in host.processes.read_log("hooks"), "the directory is refused")
    assert not (host.root / "run/foreign").exists()


def test_root_refuses_a_client_conf_that_another_user_can_replace(host, put):
    put("one")
    get = ["etcdctl", "v3", "get", "/a"]
    host.run("sh", "-ec", "mkdir /etc/etcd; echo 'peers = \"127.0.0.1:2479\"' >/etc/etcd/client.conf")
    assert host.run(*get) == "/a\none\n"

    host.run("sh", "-ec", GIVE_TO_ETCD)
    assert "in /etc/oxetcd instead" in run(*host.enter, *get, status=1)
    assert host.run("runuser", "-u", "etcd", "--", "env", "--chdir=/", "/run/programs/etcdctl", *get[1:]) == "/a\none\n"


def test_the_default_api_is_read_from_the_directory_that_is_in_use(host, put):
    command = ["etcdctl", "--endpoints=127.0.0.1:2479", "put", "a", "b"]
    # If no version is set, the command runs as etcd's, because this endpoint has no v2 API.
    host.run("sh", "-ec", "mkdir /etc/etcd /etc/oxetcd; echo 2 >/etc/etcd/default-api")
    assert host.run(*command) == "OK\n"

    host.run("cp", "/etc/etcd/default-api", "/etc/oxetcd")
    assert "export ETCDCTL_API=3" in run(*host.enter, *command, status=1)

    host.run("sh", "-ec", "echo 3 >/etc/oxetcd/default-api")
    assert host.run(*command) == "OK\n"


def test_a_cloud_config_writes_nothing_that_would_not_be_read(programs, folder):
    root, document = folder / "root", folder / "document.yaml"
    (root / "etc/oxetcd").mkdir(parents=True)
    apply = [programs / "etcd-cloudinit", "--root", root, "--from-file", document]

    document.write_text("#cloud-config\ncoreos:\n  hooks:\n    - {name: a, key: /a, command: 'true'}\n")
    assert "/etc/etcd/hooks.d/a.yaml: nothing reads it while /etc/oxetcd exists" in run(*apply, status=1)
    assert not (root / "etc/etcd").exists()

    document.write_text("#cloud-config\ncoreos:\n  announce:\n    - {unit: web.service, value: up, check: 'true'}\n")
    run(*apply)
    drop_ins = [file.read_text() for file in root.glob("*/systemd/system/etcd-announce@web.service.d/*")]
    assert drop_ins and all("-/etc/oxetcd/announce.d/%i.conf" in text and "/etc/etcd/" not in text for text in drop_ins)


def test_a_hook_writes_nothing_that_would_not_be_read(host, put):
    hook = {"api": "v3", "key": "/a", "templates": [{"dest": "/etc/etcd/hooks.d/b.yaml", "inline": "{{ get('/a') }}"}]}
    host.run("mkdir", "-p", "/etc/oxetcd/hooks.d", "/etc/etcd/hooks.d")
    (host.root / "etc/oxetcd/hooks.d/a.yaml").write_text(json.dumps(hook))
    put("one")

    host.processes.start("hooks", *host.enter, "etcdctl", "--endpoints=127.0.0.1:2479", "hook", "run", "--all")
    wait_for(lambda: "nothing reads it while /etc/oxetcd exists" in read_status(host), "the hook fails")
    assert list((host.root / "etc/etcd/hooks.d").iterdir()) == []


@pytest.mark.parametrize(("package", "setup", "expected"), [
    ("oxetcd", "mkdir /etc/etcd", []),
    ("oxetcd", GIVE_TO_ETCD, CHECKED),
    ("oxetcd-client", "mkdir /etc/etcd", CHECKED),
    ("oxetcd", f"{GIVE_TO_ETCD}; mkdir /etc/oxetcd", SEPARATED),
    ("oxetcd-client", "mkdir /etc/oxetcd", SEPARATED),
])
def test_announcers_read_only_a_directory_of_root(host, package, setup, expected):
    host.run("sh", "-ec", f"cd /usr/libexec; mv oxetcd-client scripts; mv scripts {package}; {setup}")
    host.run(GENERATOR, "/run/generated")
    drop_ins = (host.root / "run").glob("generated/etcd-announce@.service.d/*")
    assert [line for file in drop_ins for line in file.read_text().splitlines()] == expected


@pytest.mark.parametrize(("setup", "status"), [
    ("true", 0),
    ("mkdir /etc/etcd", 0),
    ("install -d -g etcd -m 0750 /etc/etcd", 0),
    ("install -d -g etcd -m 0770 /etc/etcd", 1),
    (GIVE_TO_ETCD, 1),
])
def test_the_check_passes_only_while_root_controls_the_directory(host, setup, status):
    host.run("sh", "-ec", setup)
    said = run(*host.enter, "/usr/libexec/oxetcd-client/check-directory", status=status)
    assert ("/etc/oxetcd" in said) == bool(status)


@pytest.mark.parametrize(("setup", "is_warned"), [
    ("mkdir /etc/etcd", False),
    (GIVE_TO_ETCD, True),
    (f"{GIVE_TO_ETCD}; mkdir /etc/oxetcd", False),
])
def test_the_package_of_a_member_warns_that_announcers_will_not_start(host, setup, is_warned):
    host.run("sh", "-ec", setup)
    assert ("no announcer starts" in host.run("sh", "-ec", '"$0" report 2>&1', OTHER_ETCD)) == is_warned


@pytest.mark.parametrize(("package", "exempt"), [
    ("oxetcd", UNITS[:-1]),
    ("oxetcd-client", UNITS[2:-1]),
    ("removed", []),
])
def test_needrestart_leaves_the_units_of_the_installed_package_alone(host, package, exempt):
    host.run("sh", "-ec", f"rm -r /usr/libexec/oxetcd-client; mkdir /usr/libexec/{package}")
    script = 'do shift; die $@ if $@; for my $unit (@ARGV) { print "$unit\\n" if grep { $unit =~ $_ } keys %{$nrconf{override_rc}} }'
    assert host.run("perl", "-e", script, NEEDRESTART, *UNITS).split() == exempt


@pytest.mark.parametrize(("version", "state", "has_data", "is_refused"), [
    ("3.3.25+dfsg-7ubuntu0.22.04.2", "install ok installed", True, True),
    ("3.3.25+dfsg-6+b6", "deinstall ok config-files", True, True),
    ("3.3.25+dfsg-6+b6", "install ok installed", False, False),
    ("3.4.23-4+b4", "install ok installed", True, False),
    ("9:0.8.0-1", "install ok installed", True, False),
])
def test_only_the_data_of_an_etcd_before_3_4_stops_the_installation(host, version, state, has_data, is_refused):
    host.run("mkdir", "-p", "/var/lib/dpkg", "/var/lib/etcd/default/member/snap")
    fields = f"Status: {state}\nVersion: {version}\nArchitecture: all\nMaintainer: T <t@example.com>\nDescription: test\n"
    (host.root / "var/lib/dpkg/status").write_text(f"Package: etcd-server\n{fields}")
    if has_data:
        (host.root / "var/lib/etcd/default/member/snap/db").touch()

    said = run(*host.enter, OTHER_ETCD, "too-old", status=0 if is_refused else 1)
    assert ("the data of etcd 3.3.25," in said) == is_refused


@pytest.mark.parametrize(("version", "is_stopped"), [("3.3.25+dfsg-7ubuntu0.22.04.2", False), ("3.4.23-4+b4", True)])
def test_dpkg_refuses_before_it_stops_an_etcd_before_3_4(folder, version, is_stopped):
    root = folder / "root"
    (root / "var/lib/dpkg").mkdir(parents=True)

    def install(name, fields, status):
        control = folder / name / "DEBIAN/control"
        control.parent.mkdir(0o755, parents=True)
        control.write_text("\n".join([f"Package: {name}", *fields, "Architecture: all", "Maintainer: T <t@example.com>", "Description: t\n"]))
        control.with_name("prerm").write_text(f"#!/bin/sh\ntouch {folder}/stopped\n")
        control.with_name("prerm").chmod(0o755)
        run("dpkg-deb", "--build", folder / name)
        run("dpkg", f"--root={root}", "--force-script-chrootless", "--log=/dev/null", "-i", folder / f"{name}.deb", status=status)

    lines = Path(ROOT, "packaging/debian/control").read_text().splitlines()
    relations = [line for line in lines if line.startswith(("Breaks:", "Conflicts:", "Replaces:"))]
    install("etcd-server", [f"Version: {version}"], 0)
    install("oxetcd", ["Version: 1", *relations], 0 if is_stopped else 1)
    assert (folder / "stopped").exists() == is_stopped
