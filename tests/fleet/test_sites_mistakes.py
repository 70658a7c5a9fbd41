"""Ordinary mistakes in the example site are refused with their file and line. Needs root.

A model chose the mistakes from the guide, without knowledge of the checks. Five more show only on a booted host, and
are in `scenario_shop_mistakes` of tests/system.
"""

import re
import shutil
from pathlib import Path

import pytest
from fixture.manual import ROOT
from fixture.sites import FAILED, MISTAKE, NOT_EMPTY, REFUSED, SiteFleet

SITE = "site.yaml"
SHOP = "services/shop/service.yaml"
EDGE = "services/edge/service.yaml"
PAGE = "services/shop/files/srv/shop/index.html.j2"
NGINX = "services/edge/files/etc/nginx/conf.d/shop.conf.j2"

CONFLICT = "<<<<<<< HEAD\n  db: {hosts: [h2]}\n=======\n  db: {hosts: [h3]}\n>>>>>>> main\n  web:"

# The file, its text, the replacement, and a pattern for the places at which a user could correct the mistake.
EDITS = {
    "tab": (SITE, "  web:", "\tweb:", f"{SITE}:4"),
    "missing brace": (SITE, "1.3.0}}", "1.3.0}", f"{SITE}:4"),
    "singular setting": (SITE, "services: [shop]", "service: [shop]", f"{SITE}:4"),
    "misspelled service": (SITE, "[shop]", "[shpo]", f"{SITE}:4"),
    "unquoted version": (SITE, "1.3.0", "1.10", f"{SITE}:4"),
    "unquoted ports": (SITE, "1.3.0", "22:22", f"{SITE}:4"),
    "repeated group": (SITE, "  edge:", "  web:", f"{SITE}:5"),
    "deleted variable": (SITE, ", vars: {version: 1.3.0}", "", f"{PAGE}:1"),
    "merge conflict": (SITE, "  web:", CONFLICT, f"{SITE}:[4-8]"),
    "missing comma": (SITE, "[h2, h3]", "[h2 h3]", f"{SITE}:4"),
    "removed backend": (SITE, "[shop]", "[]", f"{NGINX}:2"),
    "setting of another tool": (SHOP, "health:", "healthcheck:", f"{SHOP}:4"),
    "path without slash": (SHOP, "/index.html", "index.html", f"{SHOP}:4"),
    "misspelled unit": (SHOP, "restart: shop", "restart: shpo", f"{SHOP}:2"),
    "command as unit": (SHOP, "restart: shop", "restart: systemctl restart shop", f"{SHOP}:2"),
    "missing space": (EDGE, "reload: nginx", "reload:nginx", f"{EDGE}:[34]"),
    "misspelled variable": (PAGE, "version", "verison", f"{PAGE}:1"),
    "unknown filter": (PAGE, "version", "version | uppercase", f"{PAGE}:1"),
    "missing endfor": (NGINX, "{% endfor %}\n", "", f"{NGINX}:2"),
    "misspelled backend": (NGINX, "'shop'", "'shp'", f"{NGINX}:2"),
    "misspelled attribute": (NGINX, "endpoint", "endpont", f"{NGINX}:3"),
}

# The right path, the wrong one, and the part of it that the message must name.
MOVES = {
    "short extension": (SHOP, "services/shop/service.yml", "services/shop/service.yml"),
    "template without suffix": (PAGE, PAGE.removesuffix(".j2"), f"{PAGE.removesuffix('.j2')}:1"),
    "outside files": (PAGE, PAGE.replace("files/", ""), "services/shop/srv"),
}


@pytest.fixture(scope="module")
def fleet(programs, shared_processes):
    fleet = SiteFleet(programs, shared_processes)
    fleet.start_site(["h2", "h3", "h4"])
    return fleet


@pytest.fixture
def site(fleet):
    shutil.rmtree(fleet.path)
    shutil.copytree(Path(ROOT, "cloud-config/shop"), fleet.path)
    fleet.replace(SITE, "{h1: 10.0.0.1, h2: 10.0.0.2, h3: 10.0.0.3}", str(fleet.members))
    # These hosts share /usr with the test, so even a wrongly accepted site must install nothing.
    for file in SHOP, EDGE:
        fleet.replace(file, "packages: ", "prepare: echo ")
    return fleet


def check_refused(site, place, commands=("plan", "apply")):
    for command in commands:
        printed = site.ctl(command, ".", status=MISTAKE)
        assert re.search(rf"{place}\b\S* error", printed), printed
    assert "/sites/production/hooks/" not in site.member.ctl("ls", "--recursive", "/")


def test_the_example_has_no_mistake(site):
    site.ctl("plan", ".", status=NOT_EMPTY)


@pytest.mark.parametrize("pin", ["", "checks: 0.5.0\n"])
def test_strict_refuses_every_warning(site, pin):
    site.replace(SITE, "groups:", f"{pin}groups:")
    site.replace(EDGE, "health: /\n", "")
    findings = site.plan()["findings"]
    assert [found["check"] for found in findings if found["severity"] == "warning"] == ["unchecked-balancer"]

    for command in "plan", "apply":
        assert "`allow: [unchecked-balancer]`" in site.ctl(command, ".", "--strict", status=REFUSED)

    site.replace(SITE, "groups:", "allow: [unchecked-balancer]\ngroups:")
    assert "warning" not in site.ctl("plan", ".", "--strict", status=NOT_EMPTY)


def test_a_refusal_names_its_exemption(site):
    site.write("services/shop/files/etc/shop.json", "{,}")
    assert "`allow: [invalid-json]` to service.yaml" in site.ctl("plan", ".", status=MISTAKE)

    site.replace(SHOP, "port:", "allow: [invalid-json]\nport:")
    assert "/etc/shop.json" in site.ctl("plan", ".", "--strict", status=NOT_EMPTY)


def test_a_checkout_with_other_permissions_and_order_has_the_same_plan(site):
    other = site.home / "other checkout"
    for path in sorted(filter(Path.is_file, site.path.rglob("*")), reverse=True):
        site.write(other / path.relative_to(site.path), path.read_bytes()).chmod(0o600)

    plans = [site.ctl("plan", path, "--hooks", status=NOT_EMPTY) for path in (".", other)]
    assert plans[0] == plans[1]


@pytest.mark.parametrize("name", EDITS)
def test_a_wrong_edit_is_refused(site, name):
    file, old, new, place = EDITS[name]
    site.replace(file, old, new)
    check_refused(site, place)


@pytest.mark.parametrize("name", MOVES)
def test_a_wrong_path_is_refused(site, name):
    right, wrong, place = MOVES[name]
    site.write(wrong, (site.path / right).read_bytes())
    (site.path / right).unlink()
    check_refused(site, place)


def test_a_misspelled_host_is_refused(site):
    site.replace(SITE, "[h2, h3]", "[h2, h5]")
    # `apply` would first wait a minute for the host.
    check_refused(site, f"{SITE}:4", commands=["plan"])


def test_a_secret_without_a_value_is_refused(site):
    site.replace(SHOP, "port:", "secrets: [password]\nport:")
    site.write("services/shop/files/etc/shop.env.j2", "PASSWORD={{ password }}\n")
    check_refused(site, f"{SHOP}:3", commands=["apply"])


@pytest.mark.parametrize(
    "setting",
    [
        "prepare: exit 3", "check: exit 3", "health: exit 3\nhealth-timeout: 1",
        "files: {/srv/data: {directory: true, owner: nobdy}}",
    ],
)
def test_a_failure_on_a_host_has_the_line_of_its_setting(site, setting):
    shutil.rmtree(site.path / "services")
    site.write_groups({"web": {"hosts": ["h2"], "services": ["shop"]}})
    site.write(PAGE, "page")
    site.write(SHOP, f"healthy-for: 0\n{setting}\n")

    printed = site.ctl("apply", ".", status=FAILED)
    assert f"{SHOP}:2: error" in printed, printed


def test_a_complaint_of_nginx_has_the_line_of_the_template(site):
    template = "services/edge/files/srv/nginx.conf.j2"
    head = "{% for n in range(9) %}\n# {{ n }}\n{% endfor %}\nevents {\n}\nhttp {\n"
    shutil.rmtree(site.path / "services")
    site.write_groups({"edge": {"hosts": ["h4"], "services": ["edge"]}})
    site.write_service("edge", {}, check="true")
    site.write(template, head + "}\n")
    site.apply()

    site.write_service("edge", {}, check="nginx -t -e stderr -c /srv/nginx.conf")
    for rest, line in [
        ("gzip on\n}\n", 7),
        ("  server {\n    gzip on;\n}\n", 7),
        ("upstream a {\n{% for n in [1, 2] %}\n  server 127.0.0.{{ n }}\n{% endfor %}\n}\n}\n", 9),
        ("gzip on;\n", 7),
        ("server {\nssl_certificate a.crt;\nssl_certificate_key a.key;\n}\n}\n", 8),
    ]:
        site.write(template, head + rest)
        printed = site.ctl("apply", ".", status=FAILED)
        assert f"{template}:{line}: error" in printed, printed

    shutil.rmtree(site.path / "services")
    site.write_groups({"edge": {"hosts": ["h4"]}})
    site.apply()
