"""A keys file has the checks of a site for its git checkout."""

import json

import pytest
from fixture.keys_file import DIFFERENT, Checkout
from fixture.processes import run

REFUSED = 4
DIRECTORY = "keys:\n  /config/app:\n    www: !dir www\n"


@pytest.fixture
def checkout(programs, folder, start_cluster):
    checkout = Checkout(programs, folder, members=start_cluster(size=1).members)
    git(checkout, "init", "--quiet", "--initial-branch=main")
    return checkout


def git(checkout, *arguments):
    return run("git", "-C", checkout.file.parent, "-c", "user.name=Test", "-c", "user.email=test@example.com", *arguments).strip()


def commit(checkout):
    git(checkout, "add", "--all")
    git(checkout, "commit", "--quiet", "--message=Edit")
    return git(checkout, "rev-parse", "HEAD")


def commit_directory(checkout):
    www = checkout.file.with_name("www")
    www.mkdir()
    (www / "index.html").write_text("hello")
    (www / "other.html").write_text("other")
    checkout.file.with_name(".gitignore").write_text(".env\ngenerated.yaml\n")
    checkout.file.write_text(DIRECTORY)
    commit(checkout)
    return www


def test_an_ignored_file_is_neither_printed_nor_uploaded(checkout):
    www = commit_directory(checkout)
    (www / ".env").write_text("PASSWORD=hunter2")

    for command in "diff", "apply":
        done = checkout.attempt(command, checkout.file)
        assert done.returncode == REFUSED and "www/.env" in done.stderr and "hunter2" not in done.stdout + done.stderr
    assert checkout.read() == {}


@pytest.mark.parametrize("head", ["allow: [ignored-file]\n", "secret: true\n"])
def test_an_ignored_file_can_be_uploaded_on_purpose(checkout, head):
    www = commit_directory(checkout)
    (www / ".env").write_text("PASSWORD=hunter2")
    checkout.file.write_text(head + DIRECTORY)
    checkout.ctl("apply", checkout.file, "--strict")
    assert checkout.read()["www/.env"] == "PASSWORD=hunter2"

    # The cluster has the file already, so a refusal would repair nothing.
    checkout.file.write_text(DIRECTORY + "    port: 80\n")
    checkout.ctl("apply", checkout.file, "--strict", status=REFUSED)
    checkout.ctl("apply", checkout.file)
    assert checkout.read()["port"] == "80"


def test_a_sparse_checkout_removes_no_key(checkout):
    www = commit_directory(checkout)
    checkout.ctl("apply", checkout.file)
    git(checkout, "update-index", "--skip-worktree", "www/other.html")
    (www / "other.html").unlink()

    checkout.ctl("apply", checkout.file, status=REFUSED)
    assert checkout.read()["www/other.html"] == "other"


def test_a_generated_keys_file_records_no_commit(checkout):
    commit_directory(checkout)
    checkout.ctl("apply", checkout.write({"port": "1"}, name="generated.yaml"), "-m", "Generate")
    assert checkout.list_changes()[0]["message"] == "Generate"


@pytest.mark.parametrize("is_diverged", [False, True])
def test_a_commit_that_is_behind_takes_nothing_back(checkout, is_diverged):
    checkout.write({"port": "1"})
    first = commit(checkout)
    checkout.write({"port": "2", "new": "yes"})
    second = commit(checkout)
    checkout.ctl("apply", checkout.file)
    assert second in json.dumps(checkout.list_changes()[0])
    checkout.put("/config/app/by-hand", "1")

    git(checkout, "checkout", "--quiet", first)
    if is_diverged:
        checkout.write({"port": "3"})
        commit(checkout)

    assert checkout.attempt("diff", checkout.file).returncode == (REFUSED if is_diverged else DIFFERENT)
    checkout.ctl("apply", checkout.file, status=REFUSED)
    assert checkout.read() == {"port": "2", "new": "yes", "by-hand": "1"}

    checkout.ctl("apply", checkout.file, "--allow-older")
    assert checkout.read() == {"port": "3" if is_diverged else "1"}
