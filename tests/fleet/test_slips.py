"""Files that resemble a slip in a security setting, and those that have one."""

import json
import os
import subprocess

import pytest
from fixture.hooks import HookHost
from fixture.processes import TIMEOUT, run, wait_for

ETCD = "coreos:\n  etcd:\n    name: a\n"


def run_for_output(*command):
    done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT, check=False)
    return done.returncode, done.stdout + done.stderr


@pytest.mark.parametrize(
    ("settings", "text"),
    [
        ({"command": "echo ${host} >>runs"}, "one"),
        ({"command": "echo >>runs \\\nuser: x\n"}, "one"),
        ({"command": "echo >>runs"}, "one\nmode: 0600\n"),
    ],
    ids=["host", "user", "mode"],
)
def test_a_hook_with_a_mistake_runs_only_without_strict(programs, processes, start_cluster, settings, text):
    host = HookHost(programs, processes, "h", start_cluster(size=1, election_ms=None).members[0].client_url)
    templates = [{"dest": str(host.file), "inline": text.replace("one", "{{ get('/config/app/value') }}")}]
    host.put("one")
    host.configure(templates=templates, verify=None, strict=False, **settings).start()
    wait_for(lambda: host.read_status().get("successes"), "the hook has run")
    host.hook("check", "--dir", host.hook_file.parent)
    host.kill()

    # A host is in this state after an upgrade from a release that has run the hook. Another hook keeps running.
    host.configure(templates=templates, verify=None, **settings)
    other = host.hook_file.with_name("other.yaml")
    other.write_text("{key: /config/app, once: true, command: touch other-has-run}")
    other.chmod(0o644)
    host.hook("check", "--dir", host.hook_file.parent, status=1)
    host.put("two")
    host.start()
    wait_for((host.folder / "other-has-run").exists, "the other hook runs")
    wait_for(lambda: host.read_status().get("status") == "failing", "the refusal is reported")
    assert host.file.read_text() == text
    assert (host.folder / "runs").read_text().count("\n") == 1


def test_valid_documents_are_not_refused(programs, folder):
    hook = ETCD + "  exec-watch:\n  - name: a\n    key: /a\n"
    for text, warning in [
        (hook + "    command: a\n    environment:\n      a: b\n      user: c\n", "hook a will not run: `user:`"),
        (hook + "    command: >\n      a\n      user: c\n", "hook a will not run: `user:`"),
        (hook + "    command: a\n    environment: {path: /etc/default/etcd}\n", None),
        (ETCD + "    proxy:\n", "coreos.etcd.proxy is null"),
        ("ca_file: &c /ca\n" + ETCD + "    cert-file: /c\n    key-file: /k\n    trusted-ca-file: *c\n", None),
        (ETCD + "chef: {initial_attributes: {cores: 4, etcd: {ca_file: /a}}}", None),
        (ETCD + "write_files: [{path: /opt/etcd-backup, mode: '0755', content: a}]", None),
        (ETCD + 'write_files: [{path: /etc/etcd/keys.j2, content: "a: b\\npermissions: all"}]', None),
        (ETCD + "write_files: [{path: /etc/credstore//etcd.ca, content: a}]", None),
    ]:
        (folder / "document").write_text("#cloud-config\n" + text)
        _, said = run_for_output(programs / "etcd-cloudinit", "--validate", "--sections=coreos", "--from-file", folder / "document")
        assert (f"warning: {warning}" in said and "error:" not in said) if warning else not said, (text, said)


@pytest.mark.parametrize(
    ("text", "key"),
    [
        ("ca-file: /ca\n" + ETCD + "    peer-cert-file: /c\n    peer-key-file: /k\n    peer-ca-file: /ca\n", "ca-file"),
        (ETCD + "write_files: [{path: /etc/etcd/hooks.d/db.yaml, permisions: '0600', content: a}]", "permissions"),
        (ETCD + "write_files: [{path: /etc/etcd/etcd.env, permisions: '0600', content: a}]", "permissions"),
    ],
)
def test_a_slip_that_resembles_a_valid_document_is_refused(programs, folder, text, key):
    (folder / "document").write_text("#cloud-config\n" + text)
    _, said = run_for_output(programs / "etcd-cloudinit", "--validate", "--sections=coreos", "--from-file", folder / "document")
    assert any("error:" in line and key in line for line in said.splitlines()), said


def write_file(path, content):
    return f"write_files: [{json.dumps({'path': path, 'permissions': '0600', 'content': content})}]\n"


def test_a_setting_that_nothing_would_read_refuses_the_document(programs, folder):
    def drop_in(unit, name, content):
        return ETCD + f"  units: [{json.dumps({'name': unit, 'drop-ins': [{'name': name, 'content': content}]})}]\n"

    tls, drop_ins = "[Service]\nEnvironment=ETCD_TLS=managed\n", "/etc/systemd/system/etcd.service.d/"
    for text, advice in [
        (ETCD + "    data-dir: >\n      /d\n      tls: managed\n", "check its indentation"),
        (ETCD + "    data-dir: |-\n      /d\n      ca-file: /ca\n      name: b\n", "check its indentation"),
        (ETCD + "    data-dir: >-\n      /srv/tls\n    cors: http://proxy:80\n", None),
        (ETCD + "---\n    tls: managed\n", "remove the ---"),
        (ETCD + "---\n" + ETCD + "    tls: managed\n", "remove the ---"),
        (ETCD + "---\n" + write_file("/etc/credstore/etcd.ca", "a"), "remove the ---"),
        (write_file("/etc/credstore/etcd.cloud-config", f"#cloud-config\n{ETCD}---\ntls: managed\n"), "remove the ---"),
        ("---\n" + ETCD + "    bind-addr: 127.0.0.1\n---\n# tls: managed\ndocker:\n  tls: true\n", None),
        (drop_in("etcd.service", "tls", tls), "end its name with .conf"),
        (drop_in("etcd.service", "ca.cnf", "[Service]\nLoadCredential=etcd.ca:/ca"), "end its name with .conf"),
        (ETCD + write_file(drop_ins + "tls", tls), "end its name with .conf"),
        (drop_in("etcd.service", "tls.conf", tls), None),
        (drop_in("etcd.service", "nice", "[Service]\nNice=1"), None),
        (drop_in("app.service", "tls", tls), None),
        (ETCD + write_file(drop_ins + "options.env", "ETCD_TLS=managed"), None),
    ]:
        (folder / "document").write_text("#cloud-config\n" + text)
        _, said = run_for_output(programs / "etcd-cloudinit", "--validate", "--sections=coreos", "--from-file", folder / "document")
        errors = "".join(line for line in said.splitlines() if "error:" in line)
        assert f"never ignored; {advice}" in errors if advice else not errors, (text, said)


def test_a_setting_that_etcd_would_not_read_in_its_yaml_stops_the_start(programs, folder):
    for text, error in [
        ("name: >\n  a\n  tls-min-version: TLS1.3\n", "tls-min-version is a part of this value"),
        ("client-transport-security:\n  key-file: |\n    /k\n    trusted-ca-file: /ca\n", "trusted-ca-file is a part of this value"),
        ("name: a\n---\ntls-min-version: TLS1.3\n", "more than one YAML document"),
        ("name: >\n  tls\n", ""),
    ]:
        (folder / "etcd.yaml").write_text(text)
        status, said = run_for_output(programs / "etcd", "-check", "-config=", "-config-file", folder / "etcd.yaml")
        assert (status, error in said) == (78 if error else 0, True), (text, said)


def test_a_short_variable_is_no_misspelled_tls(programs):
    for variable, status in [("ETCD_TLD=example.org", 0), ("ETCD_TLD=managed", 78)]:
        run("env", variable, programs / "etcd", "-check", "-config=", status=status)


@pytest.mark.skipif(os.geteuid() != 0, reason="needs a mount namespace")
def test_check_finds_a_variable_that_systemd_skips(programs, folder):
    units = folder / "run/systemd/system"
    (units / "etcd.service.d").mkdir(parents=True)
    (units / "etcd.service").write_text("[Service]\nEnvironment=ETCD_NAME=a\nEnvironmentFile=/run/options\n")
    script = 'mount -n --bind "$0" /run && exec env -i "$1" -check'
    for drop_in, options, place in [
        ("", "export ETCD_TLS=managed", "options:1"),
        ("Environment=ETCD_TLS=managed", "", "a.conf:1"),
        ("[Service]\nETCD_TLS=managed", "", "a.conf:2"),
        ('[Service]\nEnvironmen="ETCD_TLS=managed"', "", "a.conf:2"),
        ("[Service]\nEnviroment=GOMAXPROCS=2 ETCD_TLS=managed", "", "a.conf:2"),
        ("[Service]\nEnvironment=A=b\n  ETCD_TLS=managed", "", "a.conf:3"),
        ("[Service]\nExecStartPre=env \\\n  ETCD_TLS=managed true", 'BACKUP_OPTS="-e ETCD_CA_FILE=/ca"', None),
        ("[Unit]\nDescription=No ETCD_TLS here\n# ETCD_TLS=managed", "", None),
    ]:
        (units / "etcd.service.d/a.conf").write_text(drop_in)
        (folder / "run/options").write_text(options)
        status, said = run_for_output("unshare", "--mount", "sh", "-c", script, folder / "run", programs / "etcd")
        assert (status, f"{place}: systemd has not set" in said) == ((78, True) if place else (0, False)), said
