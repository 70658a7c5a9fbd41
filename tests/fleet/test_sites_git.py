"""What is applied is the commit, in every kind of checkout. Needs root, git-crypt and git-lfs."""

import copy
import os
import shutil

import pytest
from fixture.processes import run
from fixture.sites import MISTAKE, NOT_EMPTY, REFUSED, SiteFleet

FILES = "services/web/files/srv"
GROUPS = {"web": {"hosts": ["w1"], "services": ["web"]}}
SETTINGS = ["user.name=a", "user.email=a@example.com", "protocol.file.allow=always"]


def git(directory, *arguments):
    options = [word for setting in SETTINGS for word in ("-c", setting)]
    return run("git", "-C", directory, *options, *arguments).strip()


def commit(directory):
    git(directory, "add", "--all")
    git(directory, "commit", "--allow-empty", "-m", "Edit")
    return git(directory, "rev-parse", "HEAD")[:12]


def at(site, path):
    """Return the same user in another directory."""
    moved = copy.copy(site)
    moved.path = path
    return moved


def make_repository(path, files):
    path.mkdir()
    git(path, "init")
    for name, text in files.items():
        (path / name).write_text(text)
    commit(path)
    return path


@pytest.fixture(scope="module")
def origin(programs, shared_processes):
    """A site in the subdirectory `ops` of a repository, with nested submodules and a link to another directory."""
    fleet = SiteFleet(programs, shared_processes)
    root, fleet.path = fleet.path, fleet.path / "ops"
    fleet.start_site(["w1"])
    fleet.write_groups(GROUPS)
    fleet.write_service("web", {"/srv/conf.j2": "auth={{ auth }}\n", "/srv/plain": "plain\n"})
    fleet.write("services/web/defaults.yml", "auth: false\n")
    fleet.write("services/web/README.md", "About web.\n")
    fleet.write("group_vars/web.yml", "auth: true\n")
    fleet.write("docs/notes", "Notes.\n")
    fleet.write("../shared/banner", "banner\n")
    (fleet.path / FILES / "banner").symlink_to("../../../../../shared/banner")

    fonts = make_repository(fleet.home / "fonts", {"font": "font\n"})
    theme = make_repository(fleet.home / "theme", {"style": "old\n"})
    git(theme, "submodule", "add", fonts)
    commit(theme)
    (theme / "style").write_text("new\n")
    commit(theme)

    git(root, "init")
    git(root, "submodule", "add", theme, f"ops/{FILES}/theme")
    git(root, "submodule", "add", fonts, "ops/docs/fonts")
    git(root, "submodule", "update", "--init", "--recursive")
    commit(root)
    return fleet


@pytest.fixture
def site(origin, tmp_path):
    """A complete clone, whose commit is the applied one."""
    origin.write(f"{FILES}/plain", f"{tmp_path.name}\n")
    commit(origin.path)
    git(tmp_path, "clone", "--recurse-submodules", origin.path.parent, "clone")
    # An earlier test may have applied a commit of its own clone.
    origin.ctl("apply", ".", "--allow-older")
    return at(origin, tmp_path / "clone/ops")


def read_applied(site):
    return site.read_json("history", "web")["changes"][0]["message"].removeprefix("Commit: ")


def apply_edit(site, **options):
    """Commit and apply an edit of one file, and return whether the history calls that commit dirty."""
    site.write(f"{FILES}/plain", os.urandom(8).hex())
    git(site.path, "commit", "-m", "Edit", f"{FILES}/plain")
    site.ctl("apply", ".", **options)

    applied = read_applied(site)
    assert applied.removesuffix("+dirty") == git(site.path, "rev-parse", "HEAD")
    return applied.endswith("+dirty")


def allow(site, check):
    site.write("site.yaml", {"name": "production", "allow": [check], "members": site.members, "groups": GROUPS})


def refuse(site, *words, **options):
    for verb in "plan", "apply":
        printed = site.ctl(verb, ".", status=MISTAKE, **options)
        assert all(word in printed for word in words), printed


def test_a_sparse_checkout_needs_the_paths_that_the_site_uses(site):
    root = site.path.parent
    for arguments in [
        ["--cone", "ops/services", "shared"],
        ["--cone", "--sparse-index", "ops/services", "shared"],
        ["--no-cone", "/*", "!web.yml"],
    ]:
        git(root, "sparse-checkout", "set", *arguments)
        refuse(site, "group_vars/web.yml:1: error", "git sparse-checkout disable")

    git(root, "sparse-checkout", "set", "--no-cone", "/ops/")
    refuse(site, f"{FILES}/banner:1: error")

    git(root, "sparse-checkout", "set", "--no-cone", "/*", "!notes", "!README.md")
    site.ctl("plan", ".", "--strict")
    assert not apply_edit(site)
    assert site.hosts["w1"].read("/srv/conf") == "auth=True\n"


def test_only_a_file_that_the_user_has_deleted_is_removed(site):
    git(site.path, "update-index", "--skip-worktree", f"{FILES}/conf.j2")
    (site.path / FILES / "conf.j2").unlink()
    refuse(site, f"{FILES}/conf.j2:1: error")

    git(site.path, "update-index", "--no-skip-worktree", f"{FILES}/conf.j2")
    assert apply_edit(site)
    assert site.hosts["w1"].read("/srv/conf") is None


def test_a_submodule_that_the_site_uses_must_be_checked_out(site):
    git(site.path, "submodule", "deinit", "docs/fonts")
    site.ctl("plan", ".", "--strict")

    git(site.path / FILES / "theme", "submodule", "deinit", "fonts")
    refuse(site, f"{FILES}/theme/fonts:1: error", "git submodule update --init --recursive")
    git(site.path, "submodule", "deinit", "--force", f"{FILES}/theme")
    refuse(site, f"{FILES}/theme:1: error")
    assert f"{FILES}/theme:1: error" in site.ctl("render", ".", status=MISTAKE)
    assert site.hosts["w1"].read("/srv/theme/fonts/font") == "font\n"


def test_a_submodule_at_another_commit_is_refused(site):
    git(site.path, "config", "diff.ignoreSubmodules", "all")
    git(site.path / FILES / "theme", "checkout", "HEAD~")
    refuse(site, f"{FILES}/theme:1: error", "[moved-submodule]")
    assert site.hosts["w1"].read("/srv/theme/style") == "new\n"

    allow(site, "moved-submodule")
    assert apply_edit(site)


def test_an_ignored_file_that_would_be_deployed_is_refused(site, tmp_path):
    (tmp_path / "excludes").write_text("*.env\n*.swp\n")
    git(site.path, "config", "core.excludesFile", tmp_path / "excludes")
    site.write("decrypted.env", "A=1\n")
    leftover = site.write(f"{FILES}/.plain.swp", "")
    assert not apply_edit(site)
    leftover.unlink()

    site.write(f"{FILES}/db.env", "A=1\n")
    refuse(site, f"{FILES}/db.env:1: error", "git ignores this file")
    assert site.hosts["w1"].read("/srv/db.env") is None

    allow(site, "ignored-file")
    site.apply()
    git(site.path, "checkout", "site.yaml")
    assert f"{FILES}/db.env:1: warning" in site.ctl("apply", ".")
    assert "[ignored-file]" in site.ctl("plan", ".", "--strict", status=REFUSED)


def test_a_site_that_an_enclosing_repository_ignores_gets_advice_that_keeps_it(site, tmp_path):
    home = make_repository(tmp_path / "dotfiles", {".gitignore": "*\n"})
    ignored = at(site, home / "ops")
    shutil.copytree(site.path, ignored.path, ignore=shutil.ignore_patterns(".git"))

    printed = ignored.ctl("plan", ".")
    assert "site.yaml:1: warning" in printed
    assert "git init" in printed
    assert "delete" not in printed

    git(ignored.path, "init")
    assert "warning" not in ignored.ctl("plan", ".")


def test_an_edit_that_git_status_would_hide_makes_the_commit_dirty(site):
    site.write("../unrelated", "")
    git(site.path, "update-index", "--assume-unchanged", "group_vars/web.yml")
    assert not apply_edit(site)

    for name, text in {"group_vars/web.yml": "auth: 1\n", "../shared/banner": "edited\n"}.items():
        original = (site.path / name).read_text()
        site.write(name, text)
        assert apply_edit(site), name
        site.write(name, original)


def test_a_link_that_git_has_written_as_a_file_is_refused(site):
    git(site.path, "config", "core.symlinks", "false")
    (site.path / FILES / "banner").unlink()
    git(site.path, "checkout", ".")
    refuse(site, f"{FILES}/banner:1: error", "core.symlinks")


def test_no_committed_link_reaches_a_decrypted_file(site):
    git(site.path, "update-index", "--split-index")
    site.ctl("plan", ".", "--strict")

    decrypted = site.write("decrypted", "hunter2\n")
    for directory in site.path / FILES, site.path / FILES / "theme":
        (directory / "leak").symlink_to(decrypted)
        git(directory, "add", "leak")
        git(directory, "update-index", "--split-index")
        for wrapper in [], ["env", "PATH="]:
            assert "leak:1: error" in site.ctl("render", ".", status=MISTAKE, wrapper=wrapper)
        assert "hunter2" not in site.ctl("plan", ".", status=MISTAKE)
        git(directory, "rm", "--force", "leak")


def test_a_failure_of_git_stops_only_plan_and_apply(site):
    root = site.path.parent
    refuse(site, "install git", wrapper=["env", "PATH="])
    for command in ["status", "."], ["history"]:
        site.ctl(*command, wrapper=["env", "PATH="])

    # Only git can tell whether a link may leave the site's directory.
    assert "banner:1: error" in site.ctl("render", ".", status=MISTAKE, wrapper=["env", "PATH="])
    (site.path / FILES / "banner").unlink()
    site.ctl("render", ".", wrapper=["env", "PATH="])
    git(site.path, "checkout", ".")

    os.chown(root, 1001, 1001)
    refuse(site, "safe.directory")
    os.chown(root, 0, 0)

    (root / ".git/index").write_text("damaged")
    refuse(site, "fresh clone")
    site.ctl("history")
    (root / ".git/index").unlink()
    refuse(site, "git reset")


def test_a_linked_worktree_and_the_variables_of_a_git_hook_give_the_right_commit(site, origin, tmp_path):
    git(site.path, "worktree", "add", tmp_path / "linked")
    linked = at(site, tmp_path / "linked/ops")
    git(linked.path, "submodule", "update", "--init", "--recursive")

    for directory in ".git", git(linked.path, "rev-parse", "--absolute-git-dir"), origin.path.parent / ".git":
        assert not apply_edit(linked, wrapper=["env", f"GIT_DIR={directory}", "GIT_INDEX_FILE=.git/index"])


def test_a_working_tree_without_a_git_directory_is_found_by_its_variables(site, tmp_path):
    git(site.path, "rm", f"{FILES}/theme", "docs/fonts")
    applied = commit(site.path)
    (site.path.parent / ".git").rename(tmp_path / "bare")

    site.ctl("apply", ".", wrapper=["env", f"GIT_DIR={tmp_path}/bare", "GIT_WORK_TREE=.."])
    assert read_applied(site) == git(tmp_path / "bare", "--git-dir=.", "rev-parse", applied)


def test_a_site_that_is_a_submodule_has_its_own_commit(site, tmp_path):
    outer = make_repository(tmp_path / "outer", {})
    git(outer, "submodule", "add", site.path.parent, "fleet")
    git(outer, "submodule", "update", "--init", "--recursive")
    assert not apply_edit(at(site, outer / "fleet/ops"))


def test_another_repository_retires_a_service_only_with_its_flag(site, tmp_path):
    other = at(site, tmp_path / "other")
    other.write_groups({"web": {"hosts": ["w1"]}})
    git(other.path, "init")
    assert "--allow-unrelated" in other.ctl("apply", ".", status=REFUSED)

    commit(other.path)
    assert "takes web off" in other.ctl("apply", ".", "--yes", "--allow-older", status=REFUSED)
    assert site.hosts["w1"].read("/srv/conf") == "auth=True\n"

    other.ctl("apply", ".", "--allow-unrelated")
    assert site.hosts["w1"].read("/srv/conf") is None


def test_a_shallow_clone_stays_usable(site, tmp_path):
    def clone(name):
        git(tmp_path, "clone", "--depth=1", "--recurse-submodules", f"file://{site.path.parent}", name)
        return at(site, tmp_path / name / "ops")

    commit(site.path)
    site.write(f"{FILES}/plain", "shallow\n")
    commit(site.path)
    assert "lacks the applied commit" in clone("first").ctl("apply", ".", "--strict")

    # The parent of a clone's only commit is known, but its grandparent is not.
    site.write_groups({"web": {"hosts": ["w1"]}})
    shutil.rmtree(site.path / "services")
    shutil.rmtree(site.path / "group_vars")
    commit(site.path)
    child = clone("child")
    commit(site.path)
    assert "--unshallow" in clone("grandchild").ctl("apply", ".", status=REFUSED)

    child.ctl("apply", ".")
    assert site.hosts["w1"].read("/srv/plain") is None


def test_a_reused_shallow_clone_applies_no_older_commit_in_silence(site, tmp_path):
    for branch in "first", "second", "third":
        site.write(f"{FILES}/plain", f"{branch}\n")
        commit(site.path)
        git(site.path, "branch", branch)

    git(tmp_path, "clone", "--depth=1", "--recurse-submodules", f"file://{site.path.parent}", "runner")
    runner = at(site, tmp_path / "runner/ops")
    runner.apply()

    def run_job(branch, status=0):
        git(runner.path, "fetch", "--depth=1", "origin", branch)
        git(runner.path, "checkout", "FETCH_HEAD")
        return runner.ctl("apply", ".", status=status)

    assert "--allow-older" in run_job("second", status=REFUSED)
    assert site.hosts["w1"].read("/srv/plain") == "third\n"
    assert "may be older" in run_job("first")
    assert "may be older" not in run_job("second")


def clone_again(site, tmp_path, *options):
    git(tmp_path, *options, "clone", "--recurse-submodules", site.path.parent, "second")
    return at(site, tmp_path / "second/ops")


def apply_and_fork(site):
    """Apply a new commit, check out a sibling of it, and return the applied commit."""
    site.write(f"{FILES}/fix", "fix\n")
    applied = commit(site.path)
    site.apply()

    git(site.path, "checkout", "-b", "fork", "HEAD~")
    assert f"older than the applied commit {applied}" in site.ctl("plan", ".", status=NOT_EMPTY)
    site.write(f"{FILES}/plain", "fork\n")
    commit(site.path)
    return applied


def test_a_diverged_branch_takes_nothing_back(site):
    applied = apply_and_fork(site)
    reviewer = site.add_client("reviewer", "production.plan")
    assert "- /srv/fix" in reviewer.ctl("plan", ".", status=MISTAKE)
    refuse(site, f"does not contain the applied commit {applied}", "[diverged-branch]")
    assert site.hosts["w1"].read("/srv/fix") == "fix\n"

    allow(site, "diverged-branch")
    assert applied not in site.ctl("plan", ".", "--strict", status=NOT_EMPTY)
    git(site.path, "checkout", "site.yaml")

    assert applied not in site.ctl("plan", "--strict", "--allow-older", status=NOT_EMPTY)
    site.ctl("apply", ".", "--strict", "--allow-older")
    assert site.hosts["w1"].read("/srv/fix") is None


def test_a_commit_that_was_not_fetched_is_not_taken_back(site, origin):
    origin.write(f"{FILES}/colleague", "kept\n")
    applied = commit(origin.path)
    origin.apply()

    site.write(f"{FILES}/plain", "mine\n")
    commit(site.path)
    refuse(site, applied, "git fetch")
    assert site.hosts["w1"].read("/srv/colleague") == "kept\n"

    git(site.path, "pull", "--rebase")
    site.apply()
    assert [site.hosts["w1"].read(path) for path in ("/srv/colleague", "/srv/plain")] == ["kept\n", "mine\n"]


def test_a_diverged_edit_behind_a_link_is_not_taken_back(site):
    site.write("../shared/banner", "urgent\n")
    commit(site.path)
    site.apply()

    git(site.path, "checkout", "-b", "fork", "HEAD~")
    commit(site.path)
    refuse(site, "[diverged-branch]")


@pytest.mark.parametrize("command", ["merge --no-edit", "merge --squash", "rebase fork"])
def test_merges_and_rebases_keep_working(site, command):
    applied = apply_and_fork(site)
    git(site.path, *command.split(), applied)
    commit(site.path)
    site.write(f"{FILES}/fix", "edited again\n")
    commit(site.path)

    site.ctl("apply", ".", "--strict")
    assert [site.hosts["w1"].read(path) for path in ("/srv/fix", "/srv/plain")] == ["edited again\n", "fork\n"]


@pytest.mark.parametrize("name", [f"{FILES}/plain", f"{FILES}/conf.j2", "group_vars/web.yml", "services/web/service.yaml", "../shared/banner"])
def test_a_locked_clone_of_git_crypt_is_refused(site, tmp_path, name):
    git(site.path, "crypt", "init")
    git(site.path, "crypt", "export-key", tmp_path / "key")
    site.write("../.gitattributes", f"{os.path.basename(name)} filter=git-crypt\n")
    git(site.path, "add", "--renormalize", name)
    commit(site.path)

    locked = clone_again(site, tmp_path)
    refuse(locked, f"{os.path.basename(name)}:1: error", "git-crypt unlock")
    exported = at(site, tmp_path / "exported")
    shutil.copytree(locked.path, exported.path, ignore=shutil.ignore_patterns(".git"))
    refuse(exported, "git-crypt unlock")

    git(locked.path, "crypt", "unlock", tmp_path / "key")
    assert "warning" not in locked.ctl("plan", ".")


def test_a_locked_file_that_the_site_does_not_use_is_accepted(site, tmp_path):
    git(site.path, "crypt", "init")
    site.write(".gitattributes", "secrets.yaml filter=git-crypt\n")
    site.write("secrets.yaml", "password: hunter2\n")
    commit(site.path)
    assert "warning" not in clone_again(site, tmp_path).ctl("plan", ".")


def test_a_clone_needs_the_filter_of_git_lfs(site, tmp_path, monkeypatch):
    # The package configures the filter for all users.
    monkeypatch.setenv("GIT_CONFIG_NOSYSTEM", "1")
    isolated = {"wrapper": ["env", "GIT_CONFIG_NOSYSTEM=1"]}
    git(site.path, "lfs", "install", "--local")
    git(site.path, "lfs", "track", "*.bin")
    site.write(f"{FILES}/large.bin", "content\n")
    commit(site.path)

    second = clone_again(site, tmp_path, "-c", "filter.lfs.process=", "-c", "filter.lfs.smudge=", "-c", "filter.lfs.required=false")
    refuse(second, "large.bin:1: error", "git lfs pull", **isolated)

    git(second.path, "lfs", "install", "--local")
    git(second.path, "lfs", "pull")
    assert "warning" not in second.ctl("apply", ".", **isolated)
    assert site.hosts["w1"].read("/srv/large.bin") == "content\n"


def test_another_unconfigured_filter_refuses_a_change(site):
    theme = site.path / FILES / "theme"
    site.write("../.gitattributes", "plain filter=vault\nshared/banner filter=vault\nnotes filter=vault\n*.j2 -filter\n")
    commit(site.path)
    site.write(git(theme, "rev-parse", "--absolute-git-dir") + "/info/attributes", "style filter=vault\n")

    def list_warned():
        return sorted(finding["file"] for finding in site.plan()["findings"] if finding["check"] == "unconfigured-filter")

    assert list_warned() == [f"{FILES}/banner", f"{FILES}/plain", f"{FILES}/theme/style"]
    site.write(f"{FILES}/plain", "edited\n")
    refuse(site, "git filter vault")
    git(site.path, "checkout", f"{FILES}/plain")

    git(site.path, "config", "filter.vault.smudge", "cat")
    assert list_warned() == [f"{FILES}/theme/style"]
