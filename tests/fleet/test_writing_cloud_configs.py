"""What the author of a cloud-config uses: the schema, the checks, and a dry run without root."""

import json
import os
import shutil
from pathlib import Path

import jsonschema
import pytest
import yaml
from fixture.manual import ROOT, blocks
from fixture.processes import run

EXAMPLES = Path(ROOT, "cloud-config")


@pytest.fixture(scope="module")
def schema(programs):
    printed = json.loads(run(programs / "etcd-cloudinit", "--schema"))
    jsonschema.Draft7Validator.check_schema(printed)
    return jsonschema.Draft7Validator(printed)


def test_the_first_example_is_the_one_that_hosts_boot_from():
    shown = "\n".join(blocks("docs/start/three-hosts.md")[0].lines) + "\n"
    assert yaml.safe_load(shown) == yaml.safe_load((EXAMPLES / "three-members.yaml").read_text())


@pytest.mark.parametrize("path", sorted(EXAMPLES.glob("*.yaml")), ids=lambda path: path.name)
def test_the_schema_accepts_an_example_and_its_embedded_document(schema, path):
    outer = yaml.safe_load(path.read_text())
    schema.validate(outer)
    [inner] = (item["content"] for item in outer["write_files"] if item["path"].endswith("etcd.cloud-config"))
    schema.validate(yaml.safe_load(inner))


@pytest.mark.parametrize(("document", "is_valid"), [
    ("coreos: {etcd: {snapshot_count: 5, peer-election-timeout: 2s}}", True),
    ("coreos: {exec-watch: [{name: a, key: /a, command: a, on_failure: stop}]}", True),
    ("coreos: {etcd2: {listen-client-urls: 'http://0.0.0.0:2379'}, update: {group: a}}", True),
    ("write_files: [{path: /a, append: true, permissions: 0644}]", True),
    ("write_files: [{path: /a, contents: a}]", False),
    ("coreos: {etcd: {discovry: a}}", False),
    ("coreos: {etcd: {cluster-size: three}}", False),
    ("coreos: {hook: []}", False),
    ("coreos: {hooks: [{key: /a, reload: a}]}", False),
    ("coreos: {hooks: [{name: a, key: /a}]}", False),
    ("coreos: {units: [{name: a.service, command: begin}]}", False),
    ("coreos: {announce: [{unit: a.service}]}", False),
])
def test_the_schema_agrees_with_validate(programs, schema, document, is_valid):
    assert schema.is_valid(yaml.safe_load(document)) == is_valid
    command = [programs / "etcd-cloudinit", "--validate", "--from-file", "-"]
    run(*command, stdin=f"#cloud-config\n{document}", status=0 if is_valid else 1)


def test_advice_on_a_hook_does_not_fail_validate(programs):
    document = "#cloud-config\ncoreos: {hooks: [{name: a, key: /services/*, command: date}]}"
    printed = run(programs / "etcd-cloudinit", "--validate", "--from-file", "-", stdin=document)
    assert "note: hook a: " in printed


@pytest.mark.parametrize("source", ["--from-file", "--join"])
def test_a_dry_run_needs_no_root(programs, folder, source):
    folder.chmod(0o755)
    for private in "etc/credstore", "var/lib/etcd", "root/.ssh":
        (folder / private).mkdir(parents=True, mode=0o700)
    (folder / "etc/passwd").write_text("root:x:0:0::/root:/bin/sh\n")
    document = """#cloud-config
users: [{name: root, ssh_authorized_keys: [ssh-ed25519 AAAA]}]
write_files: [{path: /etc/credstore/a/b, content: a}]
coreos: {etcd: {name: a}, hooks: [{name: a, key: /a, reload: a}]}
"""

    program = shutil.copy(programs / "etcd-cloudinit", folder)
    as_nobody = ["setpriv", "--reuid=65534", "--regid=65534", "--clear-groups"] if os.geteuid() == 0 else []
    printed = run(*as_nobody, program, "--dry-run", "--root", folder, source, "-", stdin=document)
    for change in "20-cloudinit.conf", "hooks.d/a.yaml", "/etc/credstore/a/b", "authorized_keys", "daemon-reload":
        assert change in printed
    assert not (folder / "run").exists()
