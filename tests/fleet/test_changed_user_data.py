"""User-data that changes after cloud-init has written its embedded document, which it does only once."""

import json

from fixture.processes import run

PATH = "etc/credstore/etcd.cloud-config"


def to_document(name):
    return f"#cloud-config\ncoreos:\n  etcd: {{name: {name}}}\n"


def embed(name):
    item = {"path": f"/{PATH}", "permissions": "0600", "content": to_document(name)}
    return f"#cloud-config\nwrite_files: [{json.dumps(item)}]\n"


def test_changed_user_data_applies_until_the_copy_is_edited(programs, processes):
    root = processes.folder
    copy, given = root / PATH, root / "var/lib/cloud/instance/user-data.txt"
    for file in (copy, given):
        file.parent.mkdir(parents=True)

    def boot(user_data):
        given.write_text(user_data)
        options = ["--from-systemd-credentials", "--sections", "coreos", "--root", root]
        run("env", f"CREDENTIALS_DIRECTORY={copy.parent}", programs / "etcd-cloudinit", *options)
        return (root / "run/systemd/system/etcd.service.d/20-cloudinit.conf").read_text()

    copy.write_text(to_document("first"))
    for name in ("first", "second", "third"):
        assert f"ETCD_NAME={name}" in boot(embed(name))
        assert copy.read_text() == to_document(name)
    assert "ETCD_NAME=plain" in boot(to_document("plain"))
    assert "ETCD_NAME=fourth" in boot(embed("fourth"))
    assert "ETCD_NAME=fourth" in boot("#cloud-config\npackages: [curl]\n")

    copy.write_text(to_document("edited"))
    for name in ("fourth", "fifth", "fifth"):
        assert "ETCD_NAME=edited" in boot(embed(name))
