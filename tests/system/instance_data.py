"""Have cloud-init write its instance data and user-data for several clouds: instance_data.py FOLDER.

Each scenario becomes a root directory FOLDER/NAME. The metadata comes from a config drive or a mock on loopback.
Run this on a test host, in a network namespace that has only loopback.
"""

import gzip
import json
import shutil
import socket
import sys
import threading
from email.mime.multipart import MIMEMultipart
from email.mime.text import MIMEText
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

from cloudinit import sources, stages
from cloudinit.sources.DataSourceEc2 import DataSourceEc2
from cloudinit.sources.helpers import digitalocean

PRIVATE, PUBLIC, ANCHOR = "10.114.0.2", "203.0.113.7", "10.19.0.5"
MOCK = "http://127.0.0.1:8000"
STATE = ["var/lib/cloud", "run/cloud-init"]
DOCUMENT = "#cloud-config\ncoreos:\n  etcd:\n    addr: $public_ipv4:4001\n    peer-addr: $private_ipv4:7001\n"
UNITS = "#cloud-config\ncoreos:\n  units: [{name: etcd.service, command: start}]\n"
SCRIPT = "#!/bin/sh\ncat <<END\ncoreos:\nEND\n"
EC2 = {"instance-id": "i-1", "local-ipv4": PRIVATE, "public-ipv4": PUBLIC}
DROPLET = {
    "droplet_id": 1,
    "hostname": "droplet",
    "user_data": DOCUMENT,
    "interfaces": {
        "public": [
            {"ipv4": {"ip_address": PUBLIC}, "anchor_ipv4": {"ip_address": ANCHOR}}
        ],
        "private": [{"ipv4": {"ip_address": PRIVATE}}],
    },
}
RESPONSES = {
    "/metadata/v1.json": json.dumps(DROPLET),
    "/2009-04-04/user-data": DOCUMENT,
    "/2009-04-04/meta-data/": "\n".join(EC2),
    **{f"/2009-04-04/meta-data/{key}": value for key, value in EC2.items()},
}


class Metadata(BaseHTTPRequestHandler):
    """The metadata services of EC2 and DigitalOcean."""

    def do_GET(self):
        self.send_response(200 if self.path in RESPONSES else 404)
        self.end_headers()
        self.wfile.write(RESPONSES.get(self.path, "").encode())


def run(name, source, options=None, drive=None):
    """Run cloud-init's first stage with one data source, and keep what it wrote."""
    for folder in STATE:
        shutil.rmtree(Path("/", folder), ignore_errors=True)
    for file, content in (drive or {}).items():
        path = Path("/var/lib/cloud/seed/config_drive", file)
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(
            content if isinstance(content, bytes) else json.dumps(content).encode()
        )
    config = {"datasource_list": [source], "datasource": {source: options or {}}}
    Path("/etc/cloud/cloud.cfg.d/99-test.cfg").write_text(json.dumps(config))
    network = [sources.DEP_NETWORK] if source == "Ec2" else []
    init = stages.Init(ds_deps=[sources.DEP_FILESYSTEM, *network])
    init.initialize()
    init.fetch()
    init.instancify()
    init.update()
    init.consume_data()
    for folder in STATE:
        shutil.copytree(Path("/", folder), Path(sys.argv[1], name, folder))


def run_drive(name, user_data, metadata=None):
    """Run cloud-init with a config drive, which has EC2 metadata unless other files are given."""
    drive = {
        "openstack/latest/meta_data.json": {"uuid": "i-1", "hostname": "server"},
        "openstack/latest/user_data": user_data
        if isinstance(user_data, bytes)
        else user_data.encode(),
        **(metadata or {"ec2/latest/meta-data.json": EC2}),
    }
    run(name, "ConfigDrive", drive=drive)


def to_mime(*parts):
    """Return a MIME message of (text, subtype) pairs."""
    return MIMEMultipart(_subparts=[MIMEText(*part) for part in parts]).as_string()


def to_archive(*parts):
    """Return an archive of parts, each of which is a text, or a mapping with `content`."""
    return "#cloud-config-archive\n" + "".join(f"- {json.dumps(part)}\n" for part in parts)


def main():
    if (
        Path("/proc/net/route").read_text().splitlines()[1:]
        or "eth0" in dict(socket.if_nameindex()).values()
    ):
        sys.exit("this network namespace has more than loopback")
    # The default list is also the fallback for a configured one.
    DataSourceEc2.metadata_urls = [MOCK]
    # A container has no SMBIOS.
    digitalocean.read_sysinfo = lambda: (True, "1")
    threading.Thread(
        target=HTTPServer(("127.0.0.1", 8000), Metadata).serve_forever, daemon=True
    ).start()

    run("applied-ec2", "Ec2", {"strict_id": False})
    run(
        "applied-digitalocean",
        "DigitalOcean",
        {"metadata_url": f"{MOCK}/metadata/v1.json", "use_ip4LL": False},
    )
    run_drive("applied-openstack", DOCUMENT)
    links = [("eth0", PUBLIC), ("eth0", ANCHOR), ("eth1", PRIVATE)]
    networks = [
        {"type": "ipv4", "link": link, "ip_address": address} for link, address in links
    ]
    run_drive(
        "applied-network-data",
        DOCUMENT,
        {"openstack/latest/network_data.json": {"networks": networks}},
    )
    for name, user_data in {
        "applied-mime": to_mime((SCRIPT, "x-shellscript"), (DOCUMENT, "cloud-config")),
        "applied-archive": to_archive(SCRIPT, DOCUMENT),
        "refused-archive": to_archive(DOCUMENT, UNITS),
        "refused-archive-typed": to_archive({"type": "text/cloud-config", "content": DOCUMENT.partition("\n")[2]}, {"content": UNITS}),
        "refused-mime": to_mime((DOCUMENT, "cloud-config"), (UNITS, "cloud-config")),
        "applied-jinja": "## template: jinja\n" + DOCUMENT,
        "applied-empty-line": "\n" + DOCUMENT,
        "ignored-mime": to_mime((SCRIPT, "x-shellscript")),
        "ignored-gzip": gzip.compress(SCRIPT.encode()),
        "ignored-jinja": "## template: jinja\n" + SCRIPT,
        "ignored-boothook": "#cloud-boothook\n" + SCRIPT,
        "ignored-empty-line": "\n" + SCRIPT,
        "ignored-line-break": "\n",
        "ignored-text": "role=web\n",
        "refused-header": DOCUMENT.replace("#", "# "),
    }.items():
        run_drive(name, user_data)


if __name__ == "__main__":
    main()
