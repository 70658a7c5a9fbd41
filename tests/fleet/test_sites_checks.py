"""`render` refuses mistakes in the example site with their file and line, and accepts their valid neighbours."""

import re
import shutil
from pathlib import Path

import pytest
from fixture.manual import ROOT
from fixture.sites import MISTAKE, SiteDirectory

SITE = "site.yaml"
SHOP = "services/shop/service.yaml"
EDGE = "services/edge/service.yaml"
FILES = "services/shop/files"
PAGE = f"{FILES}/srv/shop/index.html.j2"
UNITS = f"{FILES}/etc/systemd/system"
UNIT = f"{UNITS}/shop.service"
NGINX = "services/edge/files/etc/nginx/conf.d/shop.conf.j2"
VARS = "host_vars/h2.yml"
VAULT = "group_vars/all/vault.yml"

PACKAGES = "packages: [python3]"
CIPHERTEXT = "$ANSIBLE_VAULT;1.1;AES256\n"
STAGING = "name: staging\nmembers: {h1: 10.0.0.1}\ngroups: {db: {hosts: [s1], services: [db]}}"
TIMER = "[Timer]\nOnCalendar=daily\n[Install]\nWantedBy=timers.target\n"

# For each file: a text and its replacement. The error must be in the first line of that text.
EDITS = {
    SITE: [
        ("production", "My Shop"), ("name:", "site:"), ("name: ", "name = "), ("members", "hosts"),
        ("10.0.0.3", "10.0.0.2"), ("10.0.0.3", "10.0.0.300"), ("10.0.0.3", "10.0.3"), ("10.0.0.3", "10.0.0.3/24"),
        ("10.0.0.3", "https://10.0.0.3"), ("10.0.0.3", "root@10.0.0.3"), ("h3: 10", "h3:10"), (": 10.0.0.3", ""),
        ("[h2, h3]", "h2"), ("[h2, h3]", "[h2, h2]"), ("[h2, h3]", "['h[2:3]']"), ("[h2, h3]", "[root@h2]"),
        ("[h2, h3]", "[h2; h3]"), ("hosts: [h4], ", ""), ("[shop]", "[shop.service]"), ("  edge:", "edge:"),
        ("  edge:", "  - edge:"), ("vars:", "variables:"), ("version: ", "version="), ("version: ", "version:"),
        ("1.3.0", ""), ("1.3.0", "0640"), ("1.3.0", "{{ release }}"), ("1.3.0", "“1.3.0”"),
        ("1.3.0", "1, version: 2"), ("services: [edge]", "vars: {services: [edge]}"),
        ("1.3.0}}", "1.3.0"), ("10.0.0.3}", "10.0.0.3"), ("[edge]}", "[edge"),
    ],
    SHOP: [
        ("packages", "apt"), ("python3", "python3=3.11"), ("python3", "python3 git"), ("python3", "git-"), ("python3", "a.deb"),
        (PACKAGES, "prepare: fetch $version"), (PACKAGES, "prepare: fetch {{ package }}"), (PACKAGES, "prepare: a {{ version }"),
        (PACKAGES, "prepare: fetch { version }}"), (PACKAGES, "prepare: a; echo done: ok"), ("port", "timeout: 0\nport"),
        ("shop", "true"), ("shop", "[shop, shop]"),
        ("shop", "Shop"), ("shop", "shop."),
        ("shop", ""), ("8000", "80:8000"), ("8000", "8000/tcp"), ("8000", "4001"), ("port", "ports"),
        ("port", "  port"), ("/index.html", "http://localhost:8000/"), ("/index.html", "{url: /}"),
        ("port", "health_timeout: 5\nport"), ("port", "health-timeout: -1\nport"), ("port", "secrets: key\nport"),
        ("port", "secrets: [db-password]\nport"), ("port", "secrets: {key: a}\nport"), ("port", "vars: {a: 1}\nport"),
    ],
    EDGE: [
        ("nginx -t", "yes"), ("nginx -t", "[nginx, -t]"), ("reload", "restart"), ("/etc", "etc"),
        ("reload: nginx", "reload: ngnix"), ("reload: nginx", "reload: Nginx"),
        ("nginx -t", "nginx -t -c %s"), ("nginx -t", "validate --config=%s"),
        ("default", "${host}"), ("absent: true", "link: '/srv/${host}'"),
        ("absent: true", "state: absent"), ("{absent: true}", "absent"), ("absent: true", "link: default"),
        ("absent: true", "directory: true, mode: '0644'"), ("absent: true", "directory: true, mode: u+rwx"),
    ],
    PAGE: [
        ("version", "verison"),
        ("{{ version", "{ version"), ("version }}", "version }"), ("version", ".Version"), ("version", "$version"),
        ("version", "ansible_hostname"), ("version", "version + 1"), ("version", "groups.wbe"), ("version", "host.ip"),
        ("version", "lookup('file', 'a')"), ("version", "hostvars.h9.a"), ("shop", "{% include 'a.j2' %}"),
        ("shop", "${#list}"), ("shop", "{% if version = 1 %}{% endif %}"), ("shop", "{% if debug %}{% endif %}"),
    ],
    NGINX: [("'shop'", "shop"), ("'shop'", "'web'"), ("backends", "backend"), ("endfor", "end"), ("endpoint", "port")],
    UNIT: [
        ("[Service]", "[Servcie]"), ("ExecStart", "Execstart"), ("/usr/bin", "venv/bin"), ("8000", "8000 > /tmp/log"),
        ("/usr/bin", "cd /srv && /usr/bin"), ("8000", "{{ version }}"), ("on-failure", "on_failure"),
        ("Restart=on-failure", "Type=oneshot"), ("multi-user", "multiuser"),
    ],
}

# A new file, whose last line is wrong.
ADDITIONS = [
    (VAULT, CIPHERTEXT), ("services/shop/vars.yml", CIPHERTEXT),
    (VARS, "version: ENC[AES256_GCM,data:YQ==,iv:YQ==,tag:YQ==,type:str]"), (FILES + "/srv/${host}", "a"),
    (VARS, "verison: 2"), (VARS, "VERSION: 2"), (VARS, "version=2"), (VARS, "- version: 2"), (VARS, "version: 1.10"),
    (VARS, "version: 2\nversion: 3"), (VARS, "vars: {version: 2}"), (VARS, "version: {{ a }}"), (VARS, "groups: []"),
    (VARS, "version: '{{ release }}'"), (VARS, "version: '{{ version }}-1'"), (VARS, "version: '{{ release'"),
    ("host_vars/web.yml", "a: 1"), ("group_vars/shop.yml", "a: 1"), ("group_vars/web.yml.txt", "a: 1"),
    ("group_vars.yml", "a: 1"), ("services/db.yaml", "port: 1"), ("services/shop/templates/a.j2", "a"),
    ("services/shop/defaults/main.yml", "a: 1"), (f"{FILES}/srv/a", "{% if version %}a{% endif %}"),
    (f"{FILES}/srv/a", "{{ host.address }}"), (f"{FILES}/etc/cron.d/a.cron", "@daily root a\n"),
    (f"{FILES}/etc/cron.d/a", "@daily root a"), (f"{UNITS}/shop.d/a.conf", "[Service]"),
    ("services/db/service.yaml", "restart: db"), (f"{FILES}/etc/a.json", '{"url": "http://a",\n}'),
    (f"{FILES}/etc/a.json.j2", '{"version": {{ version }} }'),
]

MOVES = [
    (PAGE, f"{FILES}/shop.env.j2"), (PAGE, f"{FILES}/index.html.j2"), (PAGE, PAGE.replace(".j2", ".jinja")),
    (UNIT, UNIT.replace("system/", "")), (UNIT, f"{UNITS}/shop"), (UNIT, f"{UNITS}/webshop.service"),
    (NGINX, NGINX.replace(".conf.j2", ".j2")), (NGINX, NGINX.replace("etc/", "")),
]

# Text to append to each file.
VALID = [
    {VAULT: CIPHERTEXT, SHOP: "secrets: [key]"},
    {VAULT: CIPHERTEXT, SITE: f"# {VAULT} is for the playbook."},
    {VARS: "version2: 1\nunused: 1.10\ngroup: shop\nbackend: a"},
    {VARS: "# versions is for the playbook.\nversions: [1]"},
    {VARS: "https_port: 1\napi_port: 2", PAGE: "{{ http_port | default(80) }} {{ app_port | default(81) }}"},
    {SHOP: "check: stat -c %s /srv/shop/index.html"},
    {
        SITE: "  EU: {children: [production_web_servers_in_frankfurt]}\n  production_web_servers_in_frankfurt: {children: [web]}",
        "group_vars/EU.yml": "region: eu",
        PAGE: "{{ region }}",
    },
    {SHOP: "check: version=1; test $version -a $HOME"},
    {PAGE: "${a:-${version}} {a: { version }}", f"{FILES}/srv/alert.tmpl": "{{ .Labels }} {% if user %}"},
    {f"{UNITS}/backup.timer": TIMER, UNIT: "[Unit]\nWants=backup.timer"},
    {f"{FILES}/marker": "", SHOP: "files: {/marker: {}}"},
    {"services/db/service.yaml": "", SITE: "  spare: {hosts: [], services: [db]}"},
    {"services/db/service.yaml": "", "staging.yaml": STAGING},
    {"group_vars/all.yml": "version: 2", "group_vars/web.yml": "version: 3"},
    {f"{FILES}/etc/a.json": "// JSON5\n{a: 1,}", f"{FILES}/etc/b.json": "{}\n{}\n", f"{FILES}/srv/c.json": "{"},
]


@pytest.fixture
def site(programs, folder):
    site = SiteDirectory(programs, folder)
    shutil.copytree(Path(ROOT, "cloud-config/shop"), site.path, dirs_exist_ok=True)
    return site


def check_refused(site, file, line, *flags):
    printed = site.ctl("render", ".", *flags, status=MISTAKE)
    assert re.search(rf"^{re.escape(file)}:{line}: error", printed, re.MULTILINE), printed
    return printed


@pytest.mark.parametrize(("file", "old", "new"), [(file, *edit) for file, edits in EDITS.items() for edit in edits])
def test_a_wrong_edit_is_refused(site, file, old, new):
    line = (site.path / file).read_text().partition(old)[0].count("\n") + 1
    site.replace(file, old, new)
    check_refused(site, file, line)


@pytest.mark.parametrize(("file", "text"), ADDITIONS)
def test_a_wrong_file_is_refused(site, file, text):
    site.write(file, text)
    check_refused(site, file, len(text.splitlines()))


@pytest.mark.parametrize(("right", "wrong"), MOVES)
def test_a_wrong_path_is_refused(site, right, wrong):
    (site.path / right).rename(site.write(wrong, ""))
    check_refused(site, wrong, 1)


@pytest.mark.parametrize(
    "text",
    ["token=1234", "token: 01234", "token: *1234", "token: -----BEGIN KEY-----\n  1234", "tokne: 1234", "token:"],
)
def test_a_wrong_secret_is_refused_and_not_shown(site, text):
    site.replace(SHOP, "packages", "secrets: [token]\npackages")
    site.write("secrets", text)

    file = SHOP if text in {"tokne: 1234", "token:"} else "secrets"
    assert "1234" not in check_refused(site, file, 1, "--secrets", "secrets")


def test_a_command_for_other_input_names_the_right_one(site):
    assert "etcdctl plan" in site.ctl("diff", ".", status=MISTAKE)
    assert "is not a site" in site.ctl("apply", "services", status=MISTAKE)
    assert "web/hook.yaml: error: cannot read it" in site.ctl("hook", "check", "web/hook.yaml", status=MISTAKE)


def test_a_value_of_a_group_must_not_lose_to_that_for_all_hosts(site):
    site.write("group_vars/all.yml", "version: 1.0.0")
    assert "move it to group_vars/web.yml" in check_refused(site, SITE, 4)


def test_a_variable_without_a_value_gets_a_warning(site):
    site.write(VARS, "version:")
    assert f"{VARS}:1: warning" in site.ctl("render", ".")


def test_a_file_with_cr_line_ends_is_refused(site):
    site.write(f"{FILES}/etc/a", "a\rb\r")
    check_refused(site, f"{FILES}/etc/a", 1)


def test_a_doubtful_unused_variable_gets_a_warning(site):
    site.replace(SITE, "1.3.0", "1.3.0, release: 1.4.0, ansible_user: root")
    for host in "h2", "h3":
        site.write(f"host_vars/{host}.yml", "verison: 2\ntimezone: UTC")
    warned = re.findall(r"(\S+): warning: nothing uses the variable (\w+)", site.ctl("render", "."))
    assert warned == [(f"{VARS}:1", "verison"), ("host_vars/h3.yml:1", "verison"), (f"{SITE}:4", "release")]

    site.replace(SITE, "groups:", "# A script reads release and verison.\ngroups:")
    assert "nothing uses" not in site.ctl("render", ".")


@pytest.mark.parametrize("additions", VALID)
def test_a_valid_site_is_accepted(site, additions):
    for file, text in additions.items():
        path = site.path / file
        site.write(file, (path.read_text() if path.exists() else "") + text)
    site.ctl("render", ".")


@pytest.mark.parametrize(("old", "new"), [("[s1]", "[s1}"), ("members", "member"), ("groups", "  groups"), ("services", "roles")])
def test_a_mistake_in_staging_does_not_block_production(site, old, new):
    site.write("staging.yaml", STAGING.replace(old, new))
    for file in "services/db/service.yaml", "group_vars/db.yml", "host_vars/s1.yml":
        site.write(file, "{}")
    site.ctl("render", "staging.yaml", status=MISTAKE)
    assert "staging.yaml" not in site.ctl("render", ".")

    site.write("host_vars/h9.yml", "a: 1")
    check_refused(site, "host_vars/h9.yml", 1)


@pytest.mark.parametrize(
    ("file", "text"),
    [
        ("services/db/service.yaml", "port: [1}"), ("services/db/service.yaml", "{port: [a], files: {a: 1}, b: 2}"),
        ("services/db/files/etc/a.j2", "{{ a"), ("services/db/files/a", "a"), ("services/db/templates/a", "a"),
        ("services/db/vars.yml", "a=1"), ("group_vars/db/a.yml", "a: [1}"), ("host_vars/s1.yml", "version: 1.10"),
    ],
)
def test_a_wrong_file_blocks_only_the_sites_that_use_it(site, file, text):
    site.write("staging.yaml", STAGING)
    site.write("services/db/service.yaml", "")
    site.write(file, text)
    assert f"{file}:1: error" in site.ctl("render", "staging.yaml", status=MISTAKE)
    assert file not in site.ctl("render", ".")

    site.replace(SITE, "  edge:", "  db: {hosts: [s1], services: [db]}\n  edge:")
    check_refused(site, file, 1)


@pytest.mark.parametrize("unit", ["nginxd", "ngnix.service", "openresty"])
def test_a_unit_may_have_another_name_than_its_program(site, unit):
    site.replace(EDGE, "reload: nginx", f"reload: {unit}")
    site.ctl("render", ".")
