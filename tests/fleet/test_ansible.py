"""`syntax: ansible` and Ansible's filters, through `etcdctl render` and beside ansible-core."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest
from fixture.processes import TIMEOUT

DATA = Path(__file__).parents[1] / "data/ansible"
VARIABLES = DATA / "vars.yml"
SECRET = "hunter2"

# Templates that Ansible refuses, and that MiniJinja alone would render.
MISTAKES = [
    "{% if unset %}a{% endif %}",
    "{% if unset | bool %}a{% endif %}",
    "{% if unset is string %}a{% endif %}",
    "{% for item in nothing %}a{% endfor %}",
    "{{ users | selectattr('shell') | length }}",
    "{{ nothing < workers }}",
    "{{ release > 1 }}",
    "{{ 1 in release }}",
    "{{ [1, 'a'] | sort }}",
    "{{ ','.join([1, 2]) }}",
    "{{ 'v1.2' is version('1.2', '>') }}",
    "#jinja2: lstrip_blocks: 'True'\na",
]

# Templates with a part of their error.
UNSUPPORTED = {
    "{{ lookup('env', 'HOME') }}": "lookups are not supported",
    "{% if enabled %}{{ query('env', 'HOME') }}{% endif %}": "lookups are not supported",
    "{{ ansible_facts.os_family }}": "`ansible_facts` is not supported",
    "{{ ansible_processor_vcpus | default(1) }}": "`ansible_processor_vcpus` is not supported",
    "{% if groups.web is defined %}a{% endif %}": "`groups` is not supported",
    "{% include 'other.j2' %}": "`include`",
    "{{ 60 | random(seed='a') }}": "random values are not supported",
    "{{ release | ansible.utils.ipaddr }}": "collections are not supported",
    "{% for n in names %}{% block b %}{% endblock %}{% endfor %}": "`scoped`",
    "{% with a = 1, b = a %}{% endwith %}": "earlier name",
    "{% with a = 1, b = [2, a] %}{% endwith %}": "earlier name",
    "{% with (a, c) = [1, 2], b = a %}{% endwith %}": "earlier name",
    "{{ [names, names] | to_yaml }}": "anchors",
    "{{ names.append([names]) }}": "added to itself",
    "{{ ports.items is defined }}": "is a method",
    "#jinja2: line_statement_prefix: '%'\na": "`line_statement_prefix`",
    "#jinja2: lstrip_blocks: True\n{# a\nb #}\n{% if enabled -%}\n\n{{ unset }}{% endif %}": ":6: there is no value",
}


@pytest.fixture
def ansible(folder):
    def render(templates):
        command = [sys.executable, Path(__file__).with_name("ansible_oracle.py"), VARIABLES]
        environment = os.environ | {"ANSIBLE_HOME": str(folder / "ansible"), "LC_ALL": "C.UTF-8"}
        return json.loads(
            subprocess.check_output(command, input=json.dumps(templates), env=environment, text=True, timeout=TIMEOUT)
        )

    return render


@pytest.fixture
def render(programs, folder):
    def render(templates, **settings):
        """Renders each template in a hook of its own, and returns their reports, each with the `text` of the file."""
        keys = {"vars.yml": VARIABLES.read_text(encoding="utf-8"), "lines": f"{SECRET}\nb"}
        (folder / "site.yaml").write_text(json.dumps({"keys": {"/c": keys}}, ensure_ascii=False), encoding="utf-8")
        (folder / "hooks.d").mkdir()
        for index, template in enumerate(templates):
            hook = {
                "key": "/c",
                "vars": ["/c/vars.yml"],
                "templates": [{"dest": f"/{index:03}", "inline": template, **settings}],
            }
            (folder / f"hooks.d/{index:03}.yaml").write_text(json.dumps(hook))

        command = [programs / "etcdctl", "-o", "json", "render", "site.yaml", "--hooks-dir", "hooks.d", "--out", "out"]
        done = subprocess.run(command, cwd=folder, stdout=subprocess.PIPE, timeout=TIMEOUT, check=False)
        reports = sorted(json.loads(done.stdout)["hooks"], key=lambda report: report["name"])
        assert len(reports) == len(templates)

        for report in reports:
            path = folder / "out" / report["name"]
            report["text"] = path.read_bytes().decode() if path.exists() else None
        return reports

    return render


def assert_same(templates, reports, expected):
    for template, report, text in zip(templates, reports, expected, strict=True):
        assert (report["error"], report["warnings"]) == (None, []), template
        assert report["text"] == text, template


def test_templates_give_the_bytes_of_ansible(render, ansible):
    lines = (DATA / "same.txt").read_text(encoding="utf-8").splitlines()
    templates = [line.replace("⏎", "\n").replace("␍", "\r") for line in lines if line and not line.startswith("//")]

    assert_same(templates, render(templates, syntax="ansible"), ansible(templates))


def test_common_filters_exist_in_the_default_syntax(render, ansible):
    templates = [
        "{{ 'Do not edit' | comment }}",
        "{{ (release is version('1.9', '>')) | ternary('new', 'old') }}",
        "{{ ports | combine({'ssh': 22}) | dict2items | map(attribute='key') | select('match', 'h|s') | join(' ') }}",
        "{{ ports | to_json }} {{ ports | to_nice_json }} {{ ports | tojson }}",
        "{{ [names, ['a']] | flatten | difference(['db']) | sort | join | hash('md5') | regex_search('[a-f]+') }}",
    ]

    assert_same(templates, render(templates), ansible(templates))


def test_mistakes_fail_as_in_ansible(render, ansible):
    for template, report, text in zip(MISTAKES, render(MISTAKES, syntax="ansible"), ansible(MISTAKES), strict=True):
        assert text is None, template
        assert report["text"] is None, template
        assert ":1: " in report["error"], template


def test_an_error_names_what_is_unsupported(render):
    for (template, message), report in zip(UNSUPPORTED.items(), render(UNSUPPORTED, syntax="ansible"), strict=True):
        assert report["text"] is None, template
        assert message in report["error"], template


def test_an_unsorted_set_keeps_its_order_and_warns(render):
    [report] = render(["{{ names | union(['a']) | join(' ') }}"], syntax="ansible")

    assert report["text"] == "web2 Web10 db a"
    assert "add `| sort`" in report["warnings"][0]


def test_line_breaks_pass_from_variables_but_not_from_keys(render):
    uses = [
        "X",
        "X | comment",
        "X | indent",
        "X | e",
        "X ~ motd",
        "motd + X",
        "[motd, X] | join",
        "'%s' % X",
        "X | to_yaml",
        "X | wordwrap",
    ]
    start = "{% set key = get('/c/lines') %}"
    templates = [start + "{{ " + use.replace("X", name) + " }}" for name in ("motd", "key") for use in uses]
    reports = render(templates, syntax="ansible")

    for use, from_variable, from_key in zip(uses, reports[: len(uses)], reports[len(uses) :], strict=True):
        assert from_variable["error"] is None, use
        assert "Welcome\n" in from_variable["text"], use
        assert "line break" in from_key["error"], use
        assert SECRET not in from_key["error"], use
