"""Applies random secrets in random YAML styles, and compares them with what a unit's process gets.

    secret_delivery.py HOST DISK COUNT SEED...

HOST is booted, and has a site in /root/site that it may apply. Each seed is one change with COUNT secrets.
Every secret goes to a credential and to an EnvironmentFile. It must arrive exactly, or be refused before any write.
systemd also judges each refusal of an EnvironmentFile.
"""

import json
import random
import re
import shlex
import shutil
import subprocess
import sys
from collections import Counter
from dataclasses import dataclass
from pathlib import Path

LETTERS = "abcxyzABC0123456789" + "  \\\\''\"\"\n\t\r#;$%`=:,-_.&*!|>?@{}[]~\x01\x1b\x7f\x85\u00a0\u2028ü\U0001f600"
WORDS = [
    "+4912345", "12:30", "0x1F", "0b11", "1_000", "0123", "1.10", "1.5", "1e3", "1.0e+3", ".5", ".inf", "-0", "1234",
    "yes", "No", "off", "true", "false", "True", "null", "~", "2020-01-02", "2020-01-02 10:00:00", "abc #def", "&abc def",
    "!abc def", "*abc", "[abc]", "{a: b}", "|", ">-", "ab%hcd", "{{ a }}", "a\nb", "a\n", "a\\", "'a'", '"a"', "",
    "a\0b", "a\uffff", "-----BEGIN KEY-----\nQUJD\nREVG==\n-----END KEY-----\n",
]

# The value of a variable in the template, in the rendered file, and as the process should get it.
FORMS = [
    ("{{ _ | quote }}", shlex.quote, str),
    ("{{ _ }}", str, str),
    ('"{{ _ }}"', '"{}"'.format, str),
    ("'{{ _ }}'", "'{}'".format, str),
    ("{{ _ | string | to_json }}", json.dumps, str),
    ("u:{{ _ }}@db", "u:{}@db".format, "u:{}@db".format),
    ("u:{{ _ | quote }}@db", lambda text: f"u:{shlex.quote(text)}@db", "u:{}@db".format),
    ("{{ ('u:' ~ _) | quote }}", lambda text: shlex.quote(f"u:{text}"), "u:{}".format),
]

UNIT = """[Service]
Type=exec
ExecStart=/bin/sleep infinity
EnvironmentFile=/etc/probe/*.env
LoadCredential=c:/etc/probe/credentials

[Install]
WantedBy=multi-user.target
"""


@dataclass
class Secret:
    name: str
    text: str
    style: str
    source: str
    form: tuple


def write_scalar(text, style):
    """Return `text` as a person would type it in this style, or None if the style cannot express it."""
    if style == "double":
        escapes = (f"\\U{ord(c):08x}" if c in '"\\' or not c.isprintable() else c for c in text)
        return f'"{"".join(escapes)}"'

    lines = text.removesuffix("\n").split("\n")
    if not text.strip() or not all(line.replace("\t", " ").isprintable() for line in lines):
        return None
    if style == "single":
        return None if "\n" in text else "'" + text.replace("'", "''") + "'"
    if style == "plain":
        return None if text != text.strip() or text[0] in "'\"" else "\n  ".join(lines)

    header = "2+" if text.endswith("\n") else "2-"
    if style == "folded" and len(lines) > 1:
        return None
    return ("|" if style == "literal" else ">") + header + "".join(f"\n  {line}" for line in lines)


def draw_secret(dice, name):
    while True:
        text = dice.choice(WORDS) if dice.random() < 0.3 else "".join(dice.choices(LETTERS, k=dice.randint(1, 12)))
        style = dice.choice(["plain", "plain", "single", "double", "literal", "folded"])
        if scalar := write_scalar(text, style):
            return Secret(name, text, style, f"{name}: {scalar}\n", dice.choice(FORMS))


class Host:
    def __init__(self, name, disk):
        self.name = name
        self.disk = Path(disk)
        self.site = self.disk / "root/site"

    def run(self, command, check=True):
        script = '. tests/system/hosts.sh; host_run "$0" "$1"'
        return subprocess.run(["bash", "-c", script, self.name, command], capture_output=True, check=check)

    def is_yaml(self, secret):
        """Return whether a secret is valid by itself. A syntax error would refuse the whole batch."""
        if secret.style != "plain" or (secret.text[0].isalnum() and ":" not in secret.text and "#" not in secret.text):
            return True
        command = [self.disk / "usr/bin/etcdctl", "render", self.site / "none.yaml", "--secrets", "-"]
        return subprocess.run(command, input=secret.source.encode(), capture_output=True, check=False).returncode == 0

    def write_site(self, credentials, variables):
        service = self.site / "services/probe"
        shutil.rmtree(service, ignore_errors=True)
        settings = {"restart": "probe", "healthy-for": 0, "secrets": [secret.name for secret in credentials]}
        files = {"service.yaml": json.dumps(settings), "files/etc/systemd/system/probe.service": UNIT}
        for secret in credentials:
            files[f"files/etc/probe/credentials/{secret.name}.j2"] = f"{{{{ {secret.name} }}}}"
        for secret in variables:
            files[f"files/etc/probe/{secret.name}.env.j2"] = f"{secret.name}={secret.form[0].replace('_', secret.name, 1)}\n"

        for path, text in files.items():
            (service / path).parent.mkdir(parents=True, exist_ok=True)
            (service / path).write_text(text)
        (self.disk / "root/secrets").write_bytes("".join(secret.source for secret in credentials).encode())

    def print_history(self):
        """Return the changes of the site's keys. The whole history also has what a new member records by itself."""
        return self.run("cd /root/site; etcdctl -o json history /sites/production").stdout


def parse_environment(data):
    return dict(entry.split("=", 1) for entry in data.decode().split("\0") if entry)


def apply(host, secrets):
    """Apply the secrets, without those that are refused. Return the remaining credentials and variables."""
    credentials = variables = secrets
    history = host.print_history()
    while True:
        host.write_site(credentials, variables)
        done = host.run("cd /root/site; etcdctl apply . --yes --secrets /root/secrets", check=False)
        if done.returncode == 0:
            assert host.print_history() != history, "the history misses an apply"
            return credentials, variables

        printed = (done.stdout + done.stderr).decode()
        assert done.returncode == 1, printed
        assert host.print_history() == history, "a refused apply has written"

        errors = "\n".join(line for line in printed.splitlines() if ": error: " in line)
        in_yaml = set(re.findall(r"secret (\w+) (?:would not arrive|has no value|has a YAML tag)", errors))
        in_file = set(re.findall(r"/(\w+)\.env\.j2:.*altered-environment-secret", errors))
        assert in_yaml or in_file, printed
        credentials = [secret for secret in credentials if secret.name not in in_yaml]
        variables = [secret for secret in variables if secret.name not in in_yaml | in_file]


def check_refusals(host, refused):
    """Check that systemd would have altered each of these secrets."""
    folder = host.disk / "root/refused"
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir()
    for secret in refused:
        (folder / secret.name).write_bytes(f"{secret.name}={secret.form[1](secret.text)}\n".encode())

    found = parse_environment(host.run("systemd-run -qP -p 'EnvironmentFile=-/root/refused/*' env -0").stdout)
    for secret in refused:
        assert found.get(secret.name) != secret.form[2](secret.text), f"needless refusal: {secret}"


def check_seed(host, seed, count):
    dice = random.Random(seed)
    drawn = [draw_secret(dice, f"secret{number}") for number in range(count)]
    credentials, variables = apply(host, [secret for secret in drawn if host.is_yaml(secret)])

    process = "/proc/$(systemctl show -P MainPID probe)"
    environment = parse_environment(host.run(f"cat {process}/environ").stdout)
    host.run(f"rm -rf /root/got; cp -r {process}/root/run/credentials/probe.service /root/got")
    for secret in drawn:
        if secret in credentials:
            assert (host.disk / f"root/got/c_{secret.name}").read_bytes() == secret.text.encode(), secret
        else:
            assert secret.style == "plain", f"refused in spite of its style: {secret}"
        if secret in variables:
            assert environment.get(secret.name) == secret.form[2](secret.text), (secret, environment.get(secret.name))

    check_refusals(host, [secret for secret in credentials if secret not in variables])
    return Counter(secrets=count, credentials=len(credentials), variables=len(variables))


def main(name, disk, count, *seeds):
    host = Host(name, disk)
    (host.site / "none.yaml").write_text("name: none\nmembers: {m1: 10.0.0.1}\ngroups: {idle: {hosts: [m1]}}\n")

    total = Counter()
    for seed in seeds:
        print(f"  seed {seed}", flush=True)
        total += check_seed(host, int(seed), int(count))
    print(f"  of {total['secrets']} secrets, {total['credentials']} arrived as credentials and {total['variables']} as variables")


if __name__ == "__main__":
    main(*sys.argv[1:])
