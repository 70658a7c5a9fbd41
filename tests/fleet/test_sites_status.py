"""For each fault, the first screen of `status SITE` and of the console names the cause, and a command that helps.

The tests share one fleet, and each leaves it healthy. Needs root, Chromium and NSS's tools.
With PICTURES, a folder, each screen is saved there.
"""

import contextlib
import json
import os
import re
import shlex
from pathlib import Path

import pytest
from console.browser import Failed
from console.certificate import start_browser
from fixture.fleet import request
from fixture.processes import TIMEOUT, run, wait_for
from fixture.sites import FAILED, SiteFleet

ERROR = "ValueError: unknown colour"
BALANCER_ERROR = "[emerg] unexpected end of file in other.conf"

# The error is out of sight at the top of its box. A restart or a reload empties the unit's file.
CHECK = f"if grep -q bad /srv/shop; then seq -f %0150.0f 7; echo {ERROR}; seq 2; exit 1; fi"
HEALTH = "test ! -s /run/units/shop.service && ! grep -q sick /srv/shop"
BACKENDS = "{% for backend in backends('shop') %}{{ backend.name }} {% endfor %}"

# Whether the first command is on the screen, and each marked error is within its box.
IS_IN_SIGHT = """
    document.querySelector('.findings code').getBoundingClientRect().bottom < innerHeight
    && [...document.querySelectorAll('.log mark')].every(({ offsetTop, offsetHeight, parentElement: box }) =>
        offsetTop >= box.scrollTop && offsetTop + offsetHeight <= box.scrollTop + box.clientHeight)
"""


@pytest.fixture(scope="module")
def fleet(programs, shared_processes):
    """w1 and w2 run `shop`, and lb runs its balancer `edge`. The member's port stands in for that of `shop`."""
    fleet = SiteFleet(programs, shared_processes)
    fleet.start_site(["w1", "w2", "lb"])
    settings = {"check": CHECK, "health": HEALTH, "health-timeout": 15}
    fleet.write_service("shop", {"/srv/shop": "first"}, restart="shop", port=fleet.member.port, **settings)
    fleet.write_service("edge", {"/srv/edge.j2": BACKENDS}, reload="edge", check="! cat /run/fault 2>/dev/null")
    fleet.write_groups({"web": {"hosts": ["w1", "w2"], "services": ["shop"]}, "edge": {"hosts": ["lb"], "services": ["edge"]}})

    git = ["git", "-C", fleet.path, "-c", "user.name=test", "-c", "user.email=test@example.com"]
    for arguments in ["init"], ["add", "."], ["commit", "-m", "first"]:
        run(*git, *arguments)
    fleet.commit = run(*git, "rev-parse", "HEAD")[:12]
    fleet.apply()
    fleet.reader = fleet.add_client("reader", "production.plan")
    return fleet


@pytest.fixture
def site(fleet):
    yield fleet
    wait_for_status(fleet, "shop healthy 2/2", "edge healthy 1/1", status=0)


@pytest.fixture(scope="module")
def page(fleet):
    files = fleet.fleet.add_client("alice", "root", "--browser")
    with contextlib.closing(start_browser(files, fleet.home, to_url(fleet))) as page:
        page.resize(1280, 800)
        yield page
        assert not page.problems()


def to_url(site):
    return f"https://127.0.0.1:{site.member.port}/"


def wait_for_status(site, *texts, status=FAILED):
    def read():
        done = site.attempt("status", ".")
        print(site.transcript[-1])
        words = " ".join(done.stdout.split())
        return done.returncode == status and all(text in words for text in texts) and done.stdout

    return wait_for(read, f"status exits with {status}, and shows {texts}", interval=0.5)


def open_console(site, page):
    """Open the console anew. Chromium cancels its requests when another test adds an interface, so this can fail."""
    page.evaluate("window.isOld = true")
    page.open(to_url(site))
    page.wait("!window.isOld && document.readyState === 'complete'", TIMEOUT)
    with contextlib.suppress(Failed):
        return page.wait("location.hash === '#services'", 10)
    return False


def list_commands(screen):
    return [line.rsplit(": ", 1)[1] for line in screen.splitlines() if line.startswith("  ") and line[2] != "|"]


def check_screens(site, page, name, row, *texts, status=FAILED):
    """Wait until both first screens show the row and the texts. Return the commands that they advise."""
    screen = wait_for_status(site, row, *texts, status=status)
    commands = list_commands(screen)
    assert len(screen.splitlines()) <= 24, screen

    wait_for(lambda: open_console(site, page), "the console opens on the services")
    service, state, count = row.split()
    for text in state, count.replace("/", " of "):
        page.wait_text(f"[data-service={service}]", text, TIMEOUT)
    for text in *texts, *commands:
        page.wait_text(".findings", text, TIMEOUT)
    page.wait(IS_IN_SIGHT, TIMEOUT)

    if folder := os.environ.get("PICTURES"):
        page.screenshot(f"{folder}/{name}.png")
        Path(folder, f"{name}.txt").write_text(screen)
    return commands


def follow(site, commands, verb, **options):
    command = next(command for command in commands if f" {verb} " in command)
    return site.ctl(*shlex.split(command)[1:], **options)


def hang(site, host):
    (site.hosts[host].root / "run/units/shop.service").write_text("hung")


def write_by_hand(site, value):
    """Change `shop` without waiting, and without the automatic undo."""
    site.ctl("set", "/sites/production/services/shop/files/srv~2Fshop", value)


def test_a_failed_apply_is_explained_and_leaves_the_applied_commit(site, page):
    site.write("services/shop/files/srv/shop", "bad from git")
    site.ctl("apply", ".", status=FAILED)

    cause = f"(commit {site.commit}+dirty) was undone after it failed on w"
    check_screens(site, page, "undone", "shop healthy 2/2", cause, ERROR, status=0)
    assert [service["applied"]["commit"] for service in site.read_json("status", ".")["services"]] == [site.commit] * 2
    page.wait_text("[data-service=shop]", f"(commit {site.commit})", TIMEOUT)


def test_a_halt(site, page):
    assert site.attempt("status").stderr == ""
    write_by_hand(site, "bad")
    commands = check_screens(site, page, "halt", "shop halted 2/2", "is halted, because it failed on w", ERROR)
    page.wait_text(".log mark", ERROR, TIMEOUT)

    members = site.attempt("status")
    assert members.returncode == 0
    assert [line.split()[0] for line in members.stdout.splitlines()] == ["NAME", *site.members]
    assert members.stderr.startswith("halted: shop (site production): failed on w")

    assert ERROR not in wait_for_status(site.reader, "shop halted 2/2")
    status, body = request(site.daemons["lb"].as_root(), "GET", "/v2/fleet/services")
    assert (status, json.loads(body)) == (200, {"services": [], "findings": []})

    assert ERROR in follow(site, commands, "host show")
    assert commands[0] in site.ctl("rollout", "status")
    undo = re.search(r"change (\d+): .*undo of", follow(site, commands[:1], "undo"))[1]

    # If an undo fails, no screen advises another.
    printed = site.ctl("undo", undo, "--wait", status=FAILED)
    for screen in printed, site.ctl("rollout", "status"), wait_for_status(site, "shop halted 2/2"):
        assert "rollout resume" in screen and "etcdctl undo" not in screen
    page.evaluate("location.hash = 'rollouts'")
    page.wait_text("#hosts-table .halt", "rollout resume", TIMEOUT)
    assert "etcdctl undo" not in page.text("#hosts-table .halt")
    page.evaluate("location.hash = 'services'")

    # An apply of the halted values lists neither host as applied.
    site.write("services/shop/files/srv/shop", "bad")
    printed = site.ctl("apply", ".", status=FAILED)
    states = re.findall(r"^shop \(site production\): w[12]: (.*)", printed, re.MULTILINE)
    assert states, printed
    assert "applied" not in states, printed

    commands = list_commands(wait_for_status(site, "shop halted 2/2"))
    assert commands[0] == "etcdctl apply ."
    site.write("services/shop/files/srv/shop", "first")
    follow(site, commands, "apply")


def test_a_failed_health_check_has_that_name(site, page):
    write_by_hand(site, "sick")
    host = re.search(r"failed on (w.)", wait_for_status(site, "shop halted 2/2"))[1]
    shown = site.ctl("host", "show", host)
    assert "in the health check" in shown and "verify" not in shown, shown
    wait_for(lambda: "verify" in json.dumps(site.read_json("host", "show", host)["failures"]), "the JSON keeps the step")

    wait_for(lambda: open_console(site, page), "the console opens on the services")
    page.evaluate("location.hash = 'rollouts'")
    page.wait_text("#hosts-table .halt", "in the health check", TIMEOUT)
    assert "verify" not in page.text("#hosts-table")
    page.evaluate("location.hash = 'services'")

    write_by_hand(site, "first")
    wait_for_status(site, "shop healthy 2/2", status=0)
    shown = site.ctl("host", "show", host)
    assert "in the health check" in shown and "verify" not in shown, shown


def test_a_dead_backend(site, page):
    site.write("services/shop/files/srv/shop", "leaks")
    change = site.read_json("apply", ".")["change"]["id"]
    suspicion = f"change {change} (commit {site.commit}+dirty) may be the cause"
    hang(site, "w2")
    commands = check_screens(site, page, "dead", "shop degraded 1/2", "the instance on w2 is down", suspicion)
    assert commands == ["journalctl -n 50 -u shop.service", "etcdctl restart shop", f"etcdctl undo {change} --wait"]

    # From another directory, the command names the site.
    outside = site.ctl("status", site.path, status=FAILED, wrapper=["env", "-C", "/"])
    site.hosts["w2"].take_steps()
    follow(site, list_commands(outside), "restart", wrapper=["env", "-C", "/"])
    assert site.hosts["w2"].take_steps() == ["shop restart"]


def test_a_stuck_balancer(site, page):
    fault = site.hosts["lb"].root / "run/fault"
    fault.write_text(BALANCER_ERROR)
    hang(site, "w2")

    texts = "lb keeps an old list of backends", BALANCER_ERROR, "the instance on w2 is down"
    commands = check_screens(site, page, "balancer", "edge stuck 1/1", *texts)
    assert BALANCER_ERROR not in wait_for_status(site.reader, "edge stuck 1/1")
    assert BALANCER_ERROR in follow(site, commands, "host show")

    # With both backends up, the old list is correct, but a change cannot take either out of it.
    (site.hosts["w2"].root / "run/units/shop.service").write_text("")
    wait_for_status(site, "shop healthy 2/2", "edge healthy 1/1", status=0)
    write_by_hand(site, "second")
    texts = "cannot take its turn until the balancer on lb is repaired", "repaired: check: exit 1", BALANCER_ERROR
    screen = wait_for_status(site, "shop stuck 2/2", "edge stuck 1/1", *texts)
    assert list_commands(screen)[0] == "etcdctl host show lb"
    fault.unlink()


def test_a_silent_host(site, page):
    site.power_off("w1")
    commands = check_screens(site, page, "silent", "shop degraded 1/2", "w1 has been silent for")
    assert commands[0] == "systemctl status etcd"

    write_by_hand(site, "third")
    commands = check_screens(site, page, "waiting", "shop stuck 1/2", "w2 cannot take its turn: w1 is silent")
    follow(site, commands, "rollout override")
    wait_for(lambda: site.hosts["w2"].read("/srv/shop") == "third", "w2 takes its turn")
    site.power_on("w1")
