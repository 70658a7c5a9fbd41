"""Type mistakes and `vars` in running hooks, and the bytes that 0.3.0 rendered."""

import json
from pathlib import Path

import pytest
from fixture.hooks import HookHost
from fixture.processes import run, wait_for

# Templates from the tests and the manual of 0.3.0, each with the file that its hook service wrote on the host w1.
RELEASED = json.loads(
    (Path(__file__).parent.parent / "data/templates/rendered-by-0.3.0.json").read_text()
)


@pytest.fixture
def member(start_cluster):
    return start_cluster(size=1, election_ms=None).members[0]


def configure(host, text, **settings):
    return host.configure(
        templates=[{"dest": str(host.file), "inline": text}],
        on_failure=None,
        **settings,
    )


def wait_for_failure(host, kept, cause):
    wait_for(lambda: cause in host.read_log(), f"the log has {cause}")
    host.wait_for("failing", kept)


def test_the_templates_of_0_3_0_render_the_same_bytes(programs, folder):
    prefixes = {}
    for key, value in RELEASED["keys"].items():
        _, prefix, name = key.split("/", 2)
        prefixes.setdefault(f"/{prefix}", {})[name] = value
    keys_file = folder / "keys.json"
    keys_file.write_text(json.dumps({"keys": prefixes}))

    hooks = folder / "hooks.d"
    hooks.mkdir(0o755)
    for number, (text, _) in enumerate(RELEASED["cases"]):
        hook_file = hooks / f"h{number}.yaml"
        hook_file.write_text(
            json.dumps(
                {
                    "key": "/",
                    "strict": False,
                    "templates": [{"dest": f"/{number}", "inline": text}],
                    "command": "true",
                }
            )
        )
        hook_file.chmod(0o644)

    out = folder / "out"
    run(
        programs / "etcdctl",
        "render",
        keys_file,
        "--hooks-dir",
        hooks,
        "--host",
        "w1",
        "--address",
        "127.0.0.1",
        "--out",
        out,
    )

    for number, (text, released) in enumerate(RELEASED["cases"]):
        assert (out / str(number)).read_bytes().decode() == released, text


def test_a_type_mistake_keeps_the_file_unless_strict_is_off(programs, processes, member):
    host = HookHost(programs, processes, "h", member.client_url)
    text = "{{ 'skip' if get('/config/app/value') else 'check' }} {{ get('/config/app/value') }}"
    host.put("word")
    configure(host, text).start().wait_for("up to date", "skip word")

    host.put("false")
    host.wait_for("failing", "skip word", "it has a type mistake")

    configure(host, text, strict=False).wait_for("up to date", "skip false")
    assert not host.read_status().get("warnings")


@pytest.mark.parametrize("api", ["v2", "v3"])
def test_a_hook_follows_its_vars(programs, processes, member, api):
    host = HookHost(programs, processes, "h", member.client_url, api)
    host.put("workers: 4\ndebug: no\n", "vars.yml")
    documents = ["/config/app/vars.yml", "/config/app/hosts/${host}.yml"]
    configure(
        host, "{{ workers * 2 }}{{ ' debug' if debug }}", vars=documents
    ).start().wait_for("up to date", "8")

    own = f"hosts/{member.name}.yml"
    host.put('{"debug": true}', own)
    host.wait_for("up to date", "8 debug")

    host.put("limits:\n\tfiles: 1\n", own)
    wait_for_failure(
        host, "8 debug", f"{own}:2: not usable as `vars`: the indentation has a tab"
    )

    host.put("workers: '4'", own)
    wait_for_failure(host, "8 debug", "`*` repeats a text")
