"""What the cluster remembers of a keys file: its secrecy, its prefixes and its keys."""

import json

import pytest
from fixture.keys_file import DIFFERENT, PREFIX, Checkout


@pytest.fixture(params=["v2", "v3"])
def site(request, programs, folder, start_cluster):
    return Checkout(programs, folder, request.param, start_cluster(size=1).members)


def test_no_command_prints_the_values_of_a_secret_file(site):
    def check_is_hidden(*arguments, status=0):
        done = site.attempt(*arguments)
        assert done.returncode == status, done
        assert "s3cret" not in done.stdout + done.stderr, done
        return done.stdout

    site.put(f"{PREFIX}/key", "s3cret-old")
    for output in "simple", "json":
        keys = {"key": f"s3cret-{output}", output: "s3cret\nlines\n"}
        site.file.write_text(json.dumps({"api": site.api, "secret": True, "keys": {PREFIX: keys}}))
        options = ["-o", output, "--debug"]

        assert f"{PREFIX}/key" in check_is_hidden(*options, "diff", site.file, status=DIFFERENT)
        check_is_hidden(*options, "apply", site.file)
        assert site.read() == keys

        site.put(f"{PREFIX}/key", "s3cret-manual")
        write, apply = (str(change["id"]) for change in site.list_changes()[:2])
        for change in write, apply:
            assert f"{PREFIX}/key" in check_is_hidden(*options, "history", "--show", change)
        check_is_hidden(*options, "undo", write)
        check_is_hidden(*options, "history", PREFIX)

    # A file that has lost the mark does not reveal the stored values.
    check_is_hidden("diff", site.write({"key": "public"}), status=DIFFERENT)


def test_a_prefix_that_the_file_has_dropped_is_named_until_it_is_empty(site):
    site.ctl("apply", site.write({"a": 1}, others={"/config/static": {"b": 2}}))

    site.write({"a": 1})
    for command in "diff", "apply", "diff":
        done = site.attempt(command, site.file)
        assert done.returncode == 0, done
        assert "/config/static" in done.stdout + done.stderr, done
    assert site.read("/config/static") == {"b": "2"}

    site.ctl("apply", site.write({"a": 1}, others={"/config/static": {}}))
    done = site.attempt("diff", site.write({"a": 1}))
    assert (done.returncode, done.stdout, done.stderr) == (0, "", "")


def test_keys_still_belong_to_their_file_after_an_undo(site):
    site.apply({"a": 1})
    site.ctl("undo", site.apply({"a": 2}))

    assert "another file, checkout/site.yaml," in site.attempt("diff", site.write({"b": 1}, "team.yaml")).stdout
