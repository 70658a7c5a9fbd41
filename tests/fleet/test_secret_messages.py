"""No error, warning or history prints a secret, even one that is read as a template. Needs root."""

import json

import pytest
from fixture.hook_group import HOOKS, HookGroup
from fixture.keys_file import PREFIX, Checkout
from fixture.processes import wait_for

SECRET = "Zq7xK2vW"

# Each is a mistake whose message would quote the secret.
MISTAKES = [
    text.replace("SECRET", SECRET)
    for text in ("a{%SECRET", "a{{SECRET}}", "{{1|SECRET}}", "{{fail('SECRET')}}", "{% if 0 %}{{SECRET()}}{% endif %}")
]


def put_secret(site, key, value):
    site.ctl(*(["v3", "put"] if site.api == "v3" else ["set"]), "--secret", key, stdin=value)


@pytest.mark.parametrize("api", ["v2", "v3"])
def test_the_history_hides_a_single_secret_below_an_applied_prefix(programs, folder, start_cluster, api):
    cluster = start_cluster(size=1)
    site = Checkout(programs, folder, api, cluster.members)
    site.apply({"port": "1"})
    put_secret(site, f"{PREFIX}/password", SECRET)
    site.put(f"{PREFIX}/password-hint", "public")

    cluster.members[0].kill()
    cluster.form()
    assert SECRET not in site.attempt("-o", "json", "diff", site.file).stdout
    site.apply({"port": "2"})

    removal, public, write = (str(change["id"]) for change in site.list_changes()[:3])
    assert "public" in site.ctl("history", "--show", public)
    for change in write, removal:
        assert SECRET not in site.ctl("history", "--show", change) + site.ctl("-o", "json", "history", "--show", change)
        assert SECRET in site.ctl("history", "--show", change, "--secrets")


@pytest.mark.parametrize(("api", "is_from_file"), [("v2", True), ("v3", False)])
def test_messages_about_a_secret_template_name_only_its_line(programs, processes, api, is_from_file):
    group = HookGroup(programs, processes, api)
    [host] = group.hosts
    key = f"{PREFIX}/value"
    template = {"dest": str(group.shared / "app.conf"), "source-key": key}
    group.change(group.to_hook(templates=[template], rollout=None, strict=False))

    def wait_for_report(text):
        def find():
            shown = group.attempt("host", "show", host.name).stdout
            return text in shown and shown

        return wait_for(find, f"the host reports {text}", interval=0.3)

    def write_secret_file(value):
        group.file.write_text(json.dumps({"api": api, "secret": True, "keys": {PREFIX: {"value": value}}}))
        return group.file

    group.put(key, "{{ public_name }}")
    wait_for_report("`public_name`")
    if is_from_file:
        group.ctl("apply", write_secret_file("good"))

    for line, mistake in enumerate(MISTAKES, 2):
        value, place = "\n" * (line - 1) + mistake, f"{key}:{line}:"
        diff = group.attempt("diff", write_secret_file(value))
        assert place in diff.stderr and SECRET not in diff.stdout + diff.stderr, diff

        # A host does not look at a branch that it skips.
        if "endif" not in mistake:
            put = Checkout.put if is_from_file else put_secret
            put(group, key, value)
            assert SECRET not in wait_for_report(place) + (host.state / "app.status").read_text()
            assert place in host.read_log() and SECRET not in host.read_log()


def test_hook_check_does_not_quote_a_secret_hook(programs, processes):
    group = HookGroup(programs, processes, "v2")
    [host] = group.hosts
    group.change(group.to_hook(rollout=None))

    for line, (put, is_quoted) in enumerate([(Checkout.put, True), (put_secret, False)], 2):
        place = f"app.conf):{line}:"
        put(group, f"{HOOKS}/app.yaml", group.to_hook("\n" * (line - 1) + f"{{{{ 1|{SECRET} }}}}", rollout=None))
        wait_for(lambda place=place: place in host.read_log(), "the host loads the hook")

        printed = host.hook("check", "--dir", host.hook_file.parent, status=1)
        assert place in printed and (SECRET in printed) == is_quoted, printed
