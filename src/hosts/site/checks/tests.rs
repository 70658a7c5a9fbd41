//! Tests of the table, of `allow`, and of the checks that guess, as edits of the example site.

use std::collections::BTreeSet;
use std::path::Path;

use oxetcd_hookfile::offline::OfflineHost;
use oxetcd_template::site::{Layer, VarValue};

use super::{Check, Severity};
use crate::plan::render_site;
use crate::tests::edit_example;
use crate::{Diagnostic, SourceFile, Sources, SuppliedSecrets, compile};

const SITE: &str = "site.yaml";
const SHOP: &str = "services/shop/service.yaml";
const EDGE: &str = "services/edge/service.yaml";
const PAGE: &str = "services/shop/files/srv/shop/index.html.j2";
const UNIT: &str = "services/shop/files/etc/systemd/system/shop.service";
const VARS: &str = "group_vars/web.yml";

/// The least settings of the service shop, in two lines.
const SETTINGS: &str = "restart: shop\nport: 8000\n";

/// A site file whose next line is the sixth.
const HEAD: &str = "name: production\nmembers: {h1: 10.0.0.1}\ngroups:
  edge: {hosts: [h4], services: [edge]}
  web: {hosts: [h2, h3], services: [shop], vars: &web {version: 1.3.0}}\n";

const NONE: [&str; 0] = [];

fn diagnose(sources: &Sources, secrets: &Layer) -> Vec<Diagnostic> {
    let host = OfflineHost {
        name: None,
        address: None,
    };
    let secrets = SuppliedSecrets {
        values: secrets.clone(),
        ..SuppliedSecrets::default()
    };
    let result = compile(sources).and_then(|compiled| render_site(&compiled, &secrets, &host));
    result.map_or_else(|errors| errors, |(_, warnings)| warnings)
}

/// Returns `FILE:LINE NAME` for each diagnostic.
fn summarize(diagnostics: &[Diagnostic]) -> Vec<String> {
    let describe = |found: &Diagnostic| {
        let name = found.check.map_or("-", Check::name);
        format!("{}:{} {name}", found.file, found.line)
    };
    diagnostics.iter().map(describe).collect()
}

fn list(edits: &[(&str, &str)]) -> Vec<String> {
    summarize(&diagnose(&edit_example(edits), &Layer::new()))
}

fn find_message(edits: &[(&str, &str)]) -> String {
    diagnose(&edit_example(edits), &Layer::new())[0].to_string()
}

/// Returns `FILE:LINE NAME` if there is a line.
fn expect(file: &str, line: Option<usize>, name: &str) -> Vec<String> {
    Vec::from_iter(line.map(|line| format!("{file}:{line} {name}")))
}

#[test]
fn the_reference_follows_from_the_table() {
    let mut table =
        String::from("| check | severity | can be allowed | finds |\n|---|---|---|---|\n");
    for check in Check::ALL {
        let severity = match check.severity() {
            Severity::Error => "error",
            Severity::Harm => "error in a change",
            Severity::Warning => "warning",
        };
        let can_allow = if check.can_allow() { "yes" } else { "no" };
        let (name, summary) = (check.name(), check.summary());
        table += &format!("| `{name}` | {severity} | {can_allow} | {summary} |\n");
    }

    let path = Path::new(oxetcd_testing::REPOSITORY).join("docs/sites/format.md");
    let page = std::fs::read_to_string(&path).expect("the page exists");
    let (text, documented) = page.split_at(page.find("| check |").expect("the page has a table"));
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(&path, format!("{text}{table}")).expect("the page is writable");
    } else {
        assert!(
            documented == table,
            "run UPDATE_DOCS=1 cargo test -p oxetcd-site checks::"
        );
    }
}

#[test]
fn names_are_unique_and_every_warning_can_be_allowed() {
    let names = BTreeSet::from_iter(Check::ALL.iter().map(|check| check.name()));
    assert_eq!(names.len(), Check::ALL.len());

    for check in Check::ALL {
        assert!(
            check.severity() == Severity::Error || check.can_allow(),
            "{check:?}"
        );
    }
}

#[test]
fn the_setting_checks_has_no_effect() {
    let plain = compile(&edit_example(&[(SITE, HEAD)])).expect("a valid site");
    for release in ["0.5.0", "0.8", "99.0.0"] {
        let site = format!("{HEAD}checks: {release}");
        let compiled = compile(&edit_example(&[(SITE, &site)])).expect(release);
        assert_eq!(compiled, plain);
    }
}

#[test]
fn a_v3_port_needs_no_privileges() {
    for (port, line) in [
        ("379", Some(6)),
        ("1023", Some(6)),
        ("1024", None),
        ("off", None),
    ] {
        let site = format!("{HEAD}v3-port: {port}");
        assert_eq!(list(&[(SITE, &site)]), expect(SITE, line, "-"), "{port}");
    }
}

#[test]
fn allow_applies_to_its_site_its_service_or_its_path() {
    let files = [
        "services/edge/files/etc/a.json",
        "services/shop/files/etc/b.json",
        "services/shop/files/etc/c.json.j2",
    ];
    let for_path = "files: {/etc/c.json: {allow: [invalid-json]}}";

    for (site, service, refused) in [
        ("", "", 3),
        ("allow: [unread-file]", "allow: [doubtful-json]", 3),
        ("", for_path, 2),
        ("", "allow: [invalid-json]", 1),
        ("allow: [invalid-json]", "", 0),
    ] {
        let (site, service) = (format!("{HEAD}{site}"), format!("{SETTINGS}{service}"));
        let mut edits = vec![(SITE, site.as_str()), (SHOP, service.as_str())];
        edits.extend(files.map(|file| (file, "{,}")));

        let expected = files.map(|file| format!("{file}:1 invalid-json"));
        assert_eq!(list(&edits), expected[..refused], "{site}{service}");
    }
}

#[test]
fn a_path_allows_a_mistake_in_its_own_entry() {
    let entry = "directory: true\n    mode: '0600'";
    let settings = format!(
        "{SETTINGS}files:\n  /srv/a:\n    {entry}\n    allow: [closed-directory]\n  /srv/b:\n    {entry}\n"
    );
    assert_eq!(
        list(&[(SHOP, &settings)]),
        [format!("{SHOP}:10 closed-directory")]
    );
}

#[test]
fn an_allowed_error_hides_no_other() {
    let unit = "[Service]\nExecStart=/bin/a\nRestrat=always\n";
    let settings = format!("{SETTINGS}allow: [ignored-directive]");
    assert_eq!(
        list(&[(UNIT, unit), (SHOP, &settings)]),
        [format!("{UNIT}:3 missing-install")]
    );
}

#[test]
fn exemptions_change_no_key() {
    let plain = compile(&edit_example(&[(SHOP, SETTINGS)])).expect("a valid site");
    let example = edit_example(&[]).files[SITE].to_lossy_text();
    let site = format!("allow: [unused-variable]\n{example}");
    let settings = format!(
        "{SETTINGS}allow: [shell-syntax]\nfiles: {{/srv/shop/index.html: {{allow: [unopened-tag]}}}}"
    );

    let exempted =
        compile(&edit_example(&[(SITE, &site), (SHOP, &settings)])).expect("a valid site");
    assert_eq!(exempted.keys, plain.keys);
    assert_eq!(exempted.assignments, plain.assignments);
}

#[test]
fn a_wrong_setting_gets_its_remedy() {
    for (setting, ending) in [
        ("allow: [unread-fiel]", "did you mean unread-file?"),
        ("allow: [port-conflict]", "that check has no exemption"),
        (
            "files: {/a: {directory: true, mode: 0750}}",
            "found 0750 without quotes",
        ),
        (
            "files: {/a: {directory: true, mode: '{{ 750 }}'}}",
            "found 750 without quotes",
        ),
        (
            "files: {/a: {directory: true, mode: '0790'}}",
            "found \"0790\"",
        ),
        (
            "prepare: fetch $version",
            "write {{ version }} [shell-variable]",
        ),
    ] {
        let message = find_message(&[(SHOP, &format!("{SETTINGS}{setting}"))]);
        assert!(
            message.starts_with(&format!("{SHOP}:3: error: ")),
            "{message}"
        );
        assert!(message.ends_with(ending), "{message}");
    }
}

#[test]
fn joined_commands_are_found() {
    for (setting, line) in [
        (
            "prepare:\n  mkdir /opt/envs\n  touch /opt/envs/ready",
            Some(5),
        ),
        ("prepare: mkdir /a\n  touch /a/b # why", Some(4)),
        ("check: >- # why\n  nginx -t\n  test -e /a", Some(5)),
        ("health: \"test -e \\\"/a\\\"\n  test -e /b\"", Some(4)),
        ("prepare: 'echo ''a''\n  echo b'", Some(4)),
        ("prepare: !unsafe >\n  a &&\n  b\n  c", Some(6)),
        ("prepare:\n  fetch {{ version }}\n  unpack", Some(5)),
        ("prepare:\n  fetch \\\n  --all", Some(5)),
        ("prepare:\r  mkdir /a\r  touch /a/b", Some(5)),
        ("prepare:\n  psql -c \"create role a;\"\n  sync", Some(5)),
        ("prepare:\n  find /a -exec rm {} \\;\n  sync", Some(5)),
        ("prepare: \"printf 'a\\\\n' >/a\n  sync\"", Some(4)),
        ("prepare: >\n  a &&\n  # why\n  b", Some(6)),
        ("prepare: >\n  a # why\n  && b", Some(5)),
        ("prepare: >\n  # why\n\n  a &&\n  b", None),
        ("prepare: >\n  a {# why #} &&\n  b", None),
        ("prepare: >\n  echo '# a' \"\";\n  b\n  '--all'", None),
        ("prepare: \"a &&\n  b\n  --all\"", None),
        ("prepare: |\n  mkdir /a\n  touch /a/b", None),
        ("prepare: >\n  mkdir /a\n\n  touch /a/b", None),
        ("prepare:\n  mkdir /a\ncheck: test -e /a", None),
        (
            "prepare: >\n  curl\n  -fsS\n  https://example.com/a\n  | tar -x;\n  sync",
            None,
        ),
        ("prepare: for a in b; do\n  c;\n  done", None),
        ("prepare: fetch {{ version if version\n  else 1 }}", None),
        ("prepare: fetch {{ {1:{2:3}} and version\n  or 1 }}", None),
        ("prepare: \"fetch a \\\n  b\"", None),
    ] {
        let found = list(&[(SHOP, &format!("{SETTINGS}{setting}\n"))]);
        assert_eq!(found, expect(SHOP, line, "folded-command"), "{setting}");
    }
}

/// The numbers are those that PyYAML reads.
#[test]
fn a_number_that_prints_differently_is_found() {
    for (value, printed) in [
        ("22:22", "1342"),
        ("1:30.5", "90.5"),
        ("+4912345", "4912345"),
        ("0x1F", "31"),
        ("0b11", "3"),
        ("1_000", "1000"),
        (".5", "0.5"),
        ("-012", "-10"),
        ("[80:80, 22:22]", "1342"),
        ("{a: [{mode: 0640}]}", "416"),
        ("{1.10: a}", "1.1"),
    ] {
        let edits = [
            (VARS, &*format!("a: 1\nb: {value}")),
            (PAGE, "{{ version }} {{ b }}"),
        ];
        assert_eq!(list(&edits), [format!("{VARS}:2 altered-value")], "{value}");
        assert!(
            find_message(&edits).contains(&format!(" as the number {printed};")),
            "{value}"
        );
    }

    for value in [
        "'22:22'",
        "!!str 0x1F",
        "80:80",
        "-15",
        "2.0",
        "1e3",
        "yes",
        "10.0.0.1",
        "2020-01-02",
    ] {
        let variables = format!("unused: 22:22\nb: {value}");
        assert_eq!(
            list(&[(VARS, &variables), (PAGE, "{{ version }} {{ b }}")]),
            NONE,
            "{value}"
        );
    }
}

#[test]
fn a_merge_key_is_no_variable() {
    let site = format!(
        "{HEAD}  canary: {{hosts: [h5], services: [shop], vars: {{<<: *web, version: v2}}}}"
    );
    assert_eq!(list(&[(SITE, &site)]), NONE);

    let variables = "base: &base {a: 22:22, b: 22:23}\n<<: *base\nb: 1";
    assert_eq!(
        list(&[(VARS, variables), (PAGE, "{{ version }} {{ a }} {{ b }}")]),
        [format!("{VARS}:1 altered-value")]
    );
}

#[test]
fn a_variable_of_a_tasks_loop_is_found() {
    let variables = "ports: {a: 1}\nkey: a\nlabel: '{{ item | default(1) }}'";
    for (template, line) in [
        (
            "# Each item.\n{{ ports[item].expose | default({}) }}",
            Some(2),
        ),
        ("{% if item is defined %}a{% endif %}", Some(1)),
        ("{{ item.port | d(80) }}", Some(1)),
        ("{{ label }}", Some(1)),
        (
            "{% for item in item.hosts | default([]) %}{{ item }}{% endfor %}",
            Some(1),
        ),
        (
            "{% for item in ports %}{{ item }}{% endfor-%}\n{{ ports[item] | default(1) }}",
            Some(2),
        ),
        (
            "{# {{ item }}\n#}{% set port = item.port | default(1) %}",
            Some(2),
        ),
        (
            "{% for item in ports if item %}{% for a in ports %}{% endfor %}{{ item }}{% endfor %}",
            None,
        ),
        ("{% set item = 1 %}{{ item }}", None),
        (
            "{{ {'a': {'b': 1}} | combine(ports[vhost] | d({})) }}",
            Some(1),
        ),
        (
            "{% raw %}{{ item }}{% endraw %}\n{{ item | d(1) }}",
            Some(2),
        ),
        ("{{ \"it's\" }}\n{{ \"it's\" ~ item | d(1) }}", Some(2)),
        ("{{ 'ports[vhost]' }}{{ 1 in [vhost] }}", None),
        (
            "{% macro show(a=1, item=2) %}{{ item }}{% endmacro %}{{ show(item=1) }}",
            None,
        ),
        (
            "{% for item in ports %}{% endfor %}{{ 'an item' }}{{ ports.item | default(1) }}",
            None,
        ),
        ("\n\n{{ ports[vhost] | default(80) }}", Some(3)),
        ("{{ ports[vhost] | d(80) }}{{ my_vhost | d(1) }}", Some(1)),
        ("{{ ports[vhost | default('a')] }}", None),
        ("{{ ports.get(vhost|d('a')) }}", None),
        ("{{ 1 if vhost is undefined else ports[vhost] }}", None),
        (
            "{% for item in ports %}{{ ports[item] }}{{ [1][loop.index0] }}{% endfor %}",
            None,
        ),
        (
            "{{ ports[key] }} {{ ports[inventory_hostname] | default(1) }}",
            None,
        ),
        (
            "{% if vhost is defined %}{{ ports[vhost] }}{% endif %}",
            None,
        ),
        (
            "php_value[limit] = {{ limit | default(1) }} {{ ports.item | default(1) }}",
            None,
        ),
    ] {
        let found = list(&[
            (VARS, variables),
            (PAGE, &format!("{template}{{{{ version }}}}")),
        ]);
        assert_eq!(found, expect(PAGE, line, "loop-variable"), "{template}");
    }

    let settings = format!("{SETTINGS}prepare: |\n  a\n  b {{{{ item | default(1) }}}}");
    assert_eq!(
        list(&[(SHOP, &settings)]),
        [format!("{SHOP}:5 loop-variable")]
    );
    assert_eq!(list(&[(SHOP, &settings), (VARS, "item: 1")]), NONE);
}

#[test]
fn unrelated_groups_with_different_values_get_a_warning() {
    for (group, line) in [
        ("zone: {hosts: [h2], vars: {version: v2}}", Some(6)),
        ("canary: {hosts: [h2], vars: {version: v2}}", Some(5)),
        ("zone: {hosts: [h2], vars: {version: 1.3.0}}", None),
        ("zone: {hosts: [h4], vars: {version: v2}}", None),
        ("zone: {children: [web], vars: {version: v2}}", None),
        ("all: {vars: {version: v2}}", None),
    ] {
        let found = list(&[(SITE, &format!("{HEAD}  {group}"))]);
        assert_eq!(found, expect(SITE, line, "ambiguous-variable"), "{group}");
    }

    let site = format!("{HEAD}  canary: {{hosts: [h2]}}");
    let mut edits = vec![
        (SITE, site.as_str()),
        ("group_vars/canary/a.yml", "\nversion: v2"),
    ];
    assert_eq!(
        list(&edits),
        ["group_vars/canary/a.yml:2 ambiguous-variable"]
    );
    edits.push(("host_vars/h2.yml", "version: v3"));
    assert_eq!(list(&edits), NONE);
}

/// `systemd-analyze verify` accepts Latin-1 in a comment, and refuses it elsewhere.
#[test]
fn a_unit_in_latin_1_is_checked() {
    let cases: [(&[u8], Option<usize>, &str); 5] = [
        (b"# caf\xe9\n[Install]", None, ""),
        (
            b"# caf\xe9\nRestrat=always\n[Install]",
            Some(4),
            "ignored-directive",
        ),
        (b"Environment=A=caf\xe9\n[Install]", Some(3), "unit-syntax"),
        (b"# caf\xe9", Some(3), "missing-install"),
        (
            b"# caf\xe9\nExecStop=/bin/a > b\n[Install]",
            Some(4),
            "non-utf8-file",
        ),
    ];

    for (lines, line, name) in cases {
        let mut sources = edit_example(&[]);
        for (file, bytes) in [
            (UNIT, [b"[Service]\nExecStart=/opt/run\n", lines].concat()),
            ("services/shop/files/opt/run", b"\x7fELF\0\xff".to_vec()),
        ] {
            let is_executable = file != UNIT;
            sources.files.insert(
                file.to_owned(),
                SourceFile {
                    bytes,
                    is_executable,
                },
            );
        }
        assert_eq!(
            summarize(&diagnose(&sources, &Layer::new())),
            expect(UNIT, line, name)
        );
    }
}

#[test]
fn a_rendered_crontab_needs_its_last_line_end() {
    let file = "services/shop/files/etc/cron.d/shop.j2";
    let settings =
        format!("{SETTINGS}secrets: [token]\nfiles: {{/etc/cron.d/shop: {{mode: '0600'}}}}");
    for (template, token, line) in [
        ("MAILTO=a\n@daily root run {{ version }}", "a", Some(2)),
        ("@daily root run {{ token }}", "a", Some(1)),
        ("@daily root run {{ token }}", "a\n", None),
        ("@daily root run {{ version }}\n", "a", None),
        ("{% if version %}\n@daily root run\n{% endif %}", "a", None),
        ("@daily root run\n# {{ version }}", "a", None),
    ] {
        let secrets = Layer::from([("token".to_owned(), VarValue::Text(token.to_owned()))]);
        let found = diagnose(
            &edit_example(&[(SHOP, &settings), (file, template)]),
            &secrets,
        );
        assert_eq!(
            summarize(&found),
            expect(file, line, "cron-line-end"),
            "{template}"
        );
    }

    let copied = ("services/edge/files/etc/cron.d/edge", "@daily root run");
    assert_eq!(list(&[copied]), [format!("{}:1 cron-line-end", copied.0)]);
    assert_eq!(
        list(&[
            copied,
            (EDGE, "health: exec a\nfiles: {/etc/cron.d/edge: {}}")
        ]),
        NONE
    );
}

#[test]
fn a_unit_without_install_gets_a_warning_unless_another_starts_it() {
    let unit = "[Service]\nExecStart=/bin/a\n";
    for (name, text, line) in [
        ("other.service", "[Install]", Some(2)),
        ("other.service", "[Unit]\nAfter=shop.service", Some(2)),
        ("other.target", "[Unit]\nWants=a.service shop.service", None),
        ("shop.socket", "[Socket]\nListenStream=8000", Some(2)),
        ("shop.service.d/a.conf", "[Install]", None),
    ] {
        let other = UNIT.replace("shop.service", name);
        assert_eq!(
            list(&[(UNIT, unit), (&other, text)]),
            expect(UNIT, line, "missing-install"),
            "{name}"
        );
    }
}

#[test]
fn a_quadlet_file_needs_install_too() {
    let file = "services/edge/files/etc/containers/systemd/web.container";
    for (text, line) in [
        ("[Container]\nImage=a\n", Some(2)),
        (
            "[Container]\nImage=a\n[Install]\nWantedBy=default.target\n",
            None,
        ),
    ] {
        let mut sources = edit_example(&[(EDGE, "restart: web"), (file, text)]);
        sources.files.retain(|path, _| !path.contains("/nginx/"));
        assert_eq!(
            summarize(&diagnose(&sources, &Layer::new())),
            expect(file, line, "missing-install")
        );
    }
}

#[test]
fn a_unit_that_runs_once_at_boot_passes_with_the_advised_entry() {
    let file = UNIT.replace("shop.service", "tune.service");
    let text = "[Service]\nType=oneshot\nExecStart=/bin/a\n[Install]\nWantedBy=sysinit.target\n";
    let entry = "/etc/systemd/system/sysinit.target.wants/tune.service: {link: ../tune.service}";

    for settings in [SETTINGS, "restart: tune\nport: 8000\nallow: [unread-file]"] {
        let message = find_message(&[(&file, text), (SHOP, settings)]);
        assert!(message.contains(entry), "{message}");
    }
    let settings = format!("{SETTINGS}files:\n  {entry}");
    assert_eq!(list(&[(&file, text), (SHOP, &settings)]), NONE);
}

#[test]
fn a_placeholder_of_cron_and_a_directive_of_systemd_257_pass() {
    let placeholder = "services/shop/files/etc/cron.d/.placeholder";
    let unit = "[Service]\nExecStart=/bin/a\nDelegateSubgroup=main\n[Install]\n";
    assert_eq!(list(&[(placeholder, "# Keep this.\n"), (UNIT, unit)]), NONE);
    assert_eq!(
        list(&[(placeholder, "@daily root a\n")]),
        expect(placeholder, Some(1), "unread-file")
    );
}

#[test]
fn a_vault_file_gets_no_warning_once_a_service_lists_secrets() {
    let vault = (
        "group_vars/all/vault.yml",
        "$ANSIBLE_VAULT;1.1;AES256\n6162\n",
    );
    assert_eq!(
        list(&[vault]),
        expect(vault.0, Some(1), "unread-encrypted-file")
    );

    let settings = format!("{SETTINGS}secrets: [token]");
    let compiled = compile(&edit_example(&[vault, (SHOP, &settings)])).expect("a valid site");
    assert_eq!(summarize(&compiled.warnings), NONE);
}

#[test]
fn each_listed_unit_is_checked_and_may_start_another() {
    let unit = (UNIT, "[Service]\nExecStart=/bin/a\n");
    let socket = UNIT.replace(".service", ".socket");
    let socket = (socket.as_str(), "[Socket]\nListenStream=8000\n[Install]\n");
    assert!(find_message(&[unit, socket]).contains("list shop.socket in `restart`"));

    let worker = UNIT.replace("shop.service", "worker.service");
    let settings = "restart: [shop.socket, shop, worker]\nport: 8000";
    assert_eq!(
        list(&[
            unit,
            socket,
            (&worker, "[Service]\n[Install]"),
            (SHOP, settings)
        ]),
        expect(&worker, Some(1), "exec-start-count")
    );
}

#[test]
fn a_unit_without_a_process_is_no_evidence_of_health() {
    let file = "services/edge/files/etc/systemd/system/stack.service";
    let unit = "[Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart=/bin/a\n[Install]\n";
    for (settings, line) in [
        ("reload: stack", Some(3)),
        ("reload: stack\nhealth: exec /bin/b", None),
        ("reload: stack\nport: 80", None),
        ("reload: [stack, nginx]", None),
    ] {
        let settings = format!("{settings}\nallow: [unchecked-balancer]");
        for unit in [unit, &unit.replace("oneshot", "simple")] {
            let found = list(&[(EDGE, &settings), (file, unit)]);
            assert_eq!(found, expect(file, line, "missing-health"), "{settings}");
        }
    }
}

#[test]
fn a_target_is_evidence_of_health_only_through_its_parts() {
    let target = "services/edge/files/etc/systemd/system/app.target";
    let web = "services/edge/files/etc/systemd/system/web.service";
    for (units, relation, remains, line) in [
        ("app.target", "After", "no", Some(1)),
        ("app.target", "PartOf", "no", None),
        ("app.target", "PartOf", "yes", Some(1)),
        ("[app.target, web]", "After", "no", None),
    ] {
        let settings = format!("reload: {units}\nallow: [unchecked-balancer]");
        let service = format!(
            "[Unit]\n{relation}=app.target\n[Service]\nExecStart=/bin/a\nRemainAfterExit={remains}\n"
        );
        let found = list(&[
            (EDGE, &settings),
            (target, "[Unit]\nWants=web.service\n[Install]\n"),
            (web, &service),
        ]);
        assert_eq!(found, expect(target, line, "missing-health"), "{units}");
    }
}

#[test]
fn a_balancer_needs_a_health_check() {
    for (settings, line) in [
        ("port: 80\nreload: nginx", Some(2)),
        ("check: nginx -t", Some(1)),
        ("port: 80\nreload: nginx\nhealth: /", None),
        ("reload: nginx\nallow: [unchecked-balancer]", None),
    ] {
        let expected = expect(EDGE, line, "unchecked-balancer");
        assert_eq!(list(&[(EDGE, settings)]), expected, "{settings}");
    }
}
