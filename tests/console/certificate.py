"""Chromium with the files of `etcdctl host add --browser`. Needs NSS's tools."""

import os
import urllib.parse

from fixture.processes import run

from .browser import Browser


def start_browser(files, home, url):
    """Start a browser that trusts the CA in `files`, and shows their certificate to the host of `url`."""
    # Chromium's settings import certificates into this database.
    (home / ".pki/nssdb").mkdir(parents=True)
    database = ["-d", f"sql:{home}/.pki/nssdb"]
    run("certutil", *database, "-N", "--empty-password")
    run("certutil", *database, "-A", "-n", "cluster", "-t", "C,,", "-i", files / "etcd.ca")
    run("pk12util", *database, "-i", files / "etcd.p12", "-w", files / "etcd.p12.password")
    # The click with which a user chooses the certificate.
    choice = {f"https://{urllib.parse.urlsplit(url).hostname}:*,*": {"setting": {"filters": [{}]}}}
    preferences = {"profile": {"content_settings": {"exceptions": {"auto_select_certificate": choice}}}}
    return Browser("chromium", preferences, {"PATH": os.environ["PATH"], "HOME": str(home)})
