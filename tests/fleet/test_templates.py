"""The filters of Ansible, the errors of templates, `hook check`, and the descriptors of hooks."""

import json
import resource
import subprocess
from pathlib import Path

import pytest
import yaml
from fixture.hooks import HookHost
from fixture.ports import free_ports
from fixture.processes import TIMEOUT, wait_for

# Expressions with their output in ansible-core 2.19.
RECORDED = json.loads((Path(__file__).parent.parent / "data/ansible-filters.json").read_text())


@pytest.fixture
def host(programs, processes, start_cluster, request):
    member = start_cluster(size=1, election_ms=None).members[0]
    return HookHost(programs, processes, "h", member.client_url, getattr(request, "param", "v2"))


def configure(host, text, command="true"):
    source = host.folder / "template"
    source.write_text(text)
    source.chmod(0o644)
    return host.configure(templates=[{"dest": str(host.file), "source": str(source)}], command=command, on_failure=None)


def check(host, text, *options, status=0):
    command = [*configure(host, text).etcdctl, "hook", "check", "--dir", host.hook_file.parent, *options]
    done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT, check=False)
    assert done.returncode == status, f"{text}: {done.stderr}"
    return done.stderr.replace(str(host.folder), "")


def render(host, expressions):
    check(host, "=====".join(f"{{{{ {expression} }}}}" for expression in expressions))
    wait_for(host.start().file.exists, "the file is written")
    return host.file.read_text().split("=====")


def test_a_flag_that_is_off_is_false(host):
    host.put("false")
    assert render(host, ["get('/config/app/value') | bool", "2 | bool", "[] | bool"]) == ["false", "true", "false"]


def test_filters_print_what_ansible_prints(host):
    cases = dict(RECORDED)
    assert dict(zip(cases, render(host, cases), strict=True)) == cases


def test_text_stays_text_in_yaml(host):
    texts = ["a\nb: c", "\u2028\x85\ufeff", "0x1F", "1_0", ".5", "-.inf", "<<", "- a", "a:", " a", "2001-12-14 21:59:43.10 -5", "1e3", "y"]
    value = {text: [text] for text in texts}
    host.put(json.dumps(value))
    flow, block = render(host, [f"json(get('/config/app/value')) | {name}" for name in ("to_yaml", "to_nice_yaml")])
    assert yaml.safe_load(flow) == yaml.safe_load(block) == value
    assert len(flow.splitlines()) == len(texts)


@pytest.mark.parametrize("host", ["v2", "v3"], indirect=True)
def test_an_error_names_the_key_and_not_the_value(host):
    for name, value in {"pw": "hunter2$(\n", "text": '"hunter2"', "map": '{"hunter2": "hunter2\\n"}', "pin": "73914", "z": "1"}.items():
        host.put(value, name)
    start = "{% set c = confd_resource(keys=['/'], prefix='/config/app') %}{% set v = get('/config/app/KEY') %}{{ get('/config/app/z') }}"
    cases = {
        "pw": "v; v|bool; v|trim|bool; v|int; v|float; v|quote; v|quote_nginx; v|b64decode; json(v); 'a' ~ v; v|upper; get(v); "
        "[v]|map('bool')|list; v|regex_replace('x', mandatory_count=1); 'a'|regex_replace(v); 'a'|safe|regex_replace('a', v); "
        "ls('/config/app')|map(attribute='value')|join; c.atoi(v); c.parseBool(c.getv('/pw')); c.getv('/x/' ~ v); {}[v]; {}[v] + 1",
        "text": "c.json(v); c.jsonArray(v)",
        "map": "json(v)|values|first; json(v).port",
        "pin": "v|int // 0; c.index([1], v|int)",
    }
    for key, expressions in cases.items():
        for expression in expressions.split("; "):
            said = check(host, f"{start.replace('KEY', key)}{{{{ {expression} }}}}", status=1).lower()
            assert f"/config/app/{key}" in said, expression
            assert "hunter" not in said, expression
            assert "73914" not in said, expression
    said = check(host, "{% for n in ls('/config/app') %}{{ n.value }}{% endfor %}", status=1)
    assert said.endswith("write `| trim` after it, or `| safe` to keep it (key /config/app/pw)\n")
    assert "`| trim` before other filters" in check(host, "{{ get('/config/app/pw') | quote }}", status=1)
    assert "double the backslash" in check(host, r"{{ 'a' | regex_replace('(a)', '\1') | to_json }}", status=1)


def test_a_bare_get_as_a_condition_gets_a_warning(host):
    host.put("true")
    bare = ["{%- if G -%}{% endif %}", "{% if 0 %}{% elif 1 and not (0 or G) %}{% endif %}", "{{ [1 if G | d('') else 2] }}"]
    bare += ["{% for a in [] if G %}{% endfor %}", "{% set on = G %}{% if on %}{% endif %}"]
    fine = ["G | bool", "G == 'a'", "'a' not in G", "json(G)", "(G or 'no') | bool", "G is defined", "{}.get('a')", "G.startswith('a')"]
    fine = [f"{{{{ G if {text} else G }}}}" for text in fine] + ["{# {% if G %} #}{% raw %}{% if G %}{% endraw %}if G"]
    said = check(host, "\n".join(bare + fine).replace("G", "get('/config/app/value', false)"), "--render").splitlines()
    assert len(said) == len(bare)
    assert all(f":{line}: the condition" in text for line, text in enumerate(said, 1))


def test_a_condition_gets_only_a_note_while_its_value_is_unknown(programs, processes):
    host = HookHost(programs, processes, "h", f"unix://{processes.folder}/no-member")

    said = check(host, "{% if get('/config/app/value') %}a{% endif %}")

    [line] = [line for line in said.splitlines() if "the condition" in line]
    assert "app: note: " in line


def test_check_can_require_rendering(programs, processes):
    host = HookHost(programs, processes, "h", f"127.0.0.1:{free_ports(1)[0]}")
    host.etcdctl.remove("--no-sync")
    said = check(host, "a")
    assert "warning: templates not rendered" in said
    assert "\\n" not in said
    assert "error: templates not rendered" in check(host, "a", "--render", status=1)


@pytest.mark.parametrize(("original", "inherited"), [(500, 500), (260, 1000)])
def test_hooks_have_all_descriptors_and_their_commands_the_original_limit(host, original, inherited):
    host.etcdctl[:0] = ["prlimit", f"--nofile={original}:1000"]
    configure(host, "a", "echo limits $(ulimit -Sn) $(ulimit -Hn)").start()
    wait_for(lambda: "limits" in host.read_log(), "the command has run")
    assert f"limits {inherited} 1000" in host.read_log()
    wait_for(lambda: resource.prlimit(host.process.pid, resource.RLIMIT_NOFILE) == (1000, 1000), "the limit is raised")


def test_a_raised_limit_does_not_hide_that_a_command_cannot_start(host):
    host.put("one")
    script = host.folder / "script"
    script.write_text("#!/no/interpreter\n")
    script.chmod(0o755)
    host.etcdctl[:0] = ["prlimit", "--nofile=500:1000"]
    assert "cannot be started" in host.ctl("exec-watch", "--initial", "--concurrency=2", "/config/app/value", "--", script, status=1)
