use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use oxetcd_base::api::Api;

use super::*;
use crate::engine::Options;
use crate::host::HostFacts;
use crate::sandbox::{Batch, Job, JobTemplate};
use crate::watched::tree::Tree;

const SECRET: &str = "hunter2 {{ port }}\nline";

fn to_layer(text: &str) -> Layer {
    let variables = read_layer(text, false).expect(text).into_iter();
    variables.map(|(name, _, value)| (name, value)).collect()
}

/// Returns a service with these defaults, on `a.example`, `b` and the hosts of the role `web`.
fn to_vars(defaults: &str) -> SiteVars {
    let to_target = |layers: &[usize]| TargetVars {
        layers: layers.to_vec(),
        group_names: vec!["web".into()],
    };
    SiteVars {
        defaults: to_layer(defaults),
        layers: vec![
            to_layer(
                "{port: 80, user: www, url: '{{ inventory_hostname }}:{{ port }}', dsn: '{{ token }}'}",
            ),
            to_layer("port: 81"),
        ],
        overrides: to_layer("user: shop"),
        secrets: BTreeSet::from(["token".into(), "unset".into()]),
        targets: BTreeMap::from([
            ("a.example".into(), to_target(&[0])),
            ("b".into(), to_target(&[0, 1])),
            ("10.0.0.9".into(), to_target(&[0])),
            ("@web".into(), to_target(&[0])),
        ]),
        groups: vec![("web".into(), vec!["a.example".into(), "b".into()])],
        hosts: vec!["b".into(), "a.example".into()],
        ..SiteVars::default()
    }
}

/// Returns the rendered text followed by its warnings, or the error.
fn render(vars: &SiteVars, target: &str, text: &str) -> String {
    let mut tree = Tree::empty("/s", Api::V2, 1);
    let secret = VarValue::Text(SECRET.into()).to_json();
    for (key, value) in [("/s/vars", vars.to_json()), ("/s/token", secret)] {
        tree.assume(key, Some(value.as_bytes()), &mut Default::default());
    }

    let backends = ["y", "x"].map(|name| Backend {
        name: name.into(),
        endpoint: format!("{name}:80"),
    });
    let job = Job {
        templates: vec![JobTemplate {
            name: "t".into(),
            text: text.into(),
            dest: "/etc/shop.conf".into(),
            options: Options::SITE,
            environment: BTreeMap::new(),
        }],
        site: Some(SiteInput {
            vars_key: "/s/vars".into(),
            target: target.into(),
            secret_keys: BTreeMap::from([("token".into(), "/s/token".into())]),
            backends: BTreeMap::from([("shop".into(), backends.to_vec())]),
        }),
        host: HostFacts {
            name: Some("w7".into()),
            address: Some("10.0.0.7".into()),
            ..HostFacts::default()
        },
        ..Job::default()
    };
    match Batch::default().run(&job, &Arc::new(tree)) {
        Ok(rendering) => rendering.texts.concat() + &rendering.warnings.concat(),
        Err(error) => error.to_string(),
    }
}

/// The expected texts are the output of ansible-core 2.19.
#[test]
fn variables_are_evaluated_lazily_and_keep_their_types() {
    #[rustfmt::skip]
    let cases = [
        ("a: '{{ port }}'", "{{ a + 1 }}", "81"),
        ("a: '{{ port }}0'", "{{ a }} {{ a is string }}", "800 True"),
        ("a: '[{{ port }}]'", "{{ a is string }}", "True"),
        ("a: >\n  {{ [port] }}\n", "{{ a[0] }}", "80"),
        ("a: |\n  x{{ port }}\n", "{{ a }}y", "x80\ny"),
        ("a: '{% if false %}x{% endif %}'", "{{ a is none }}", "True"),
        ("a: '{{ nothing }}/log'", "{{ a | default('d') }} {{ a is defined }}", "d False"),
        ("a: {x: 1, y: '{{ a.x }}'}", "{{ a }}", "{'x': 1, 'y': 1}"),
        ("{a: {x: 1, y: '{{ nothing }}'}, b: '{{ a }}'}", "{{ b.x | default(2) }}", "1"),
        ("a: {x: 1, y: '{{ 1 | nofilter }}'}", "{{ a.x }}", "1"),
        ("a: {x: 1, y: '{{ omit }}'}", "{{ a }}", "{'x': 1}"),
        ("a: ['{{ port }}', 1]", "{% set _ = a.sort() %}{{ a.pop() }}", "80"),
        ("a: '{{ port }}'", "{% set port = 1 %}{{ a }}", "80"),
        ("{a: [1], b: '{{ a }}'}", "{% set _ = b.append(2) %}{{ b }} {{ a }}", "[1, 2] [1]"),
        ("{a: [1], b: '{% set _ = a.append(2) %}{{ a }}'}", "{{ b }} {{ a }} {{ b }}", "[1, 2] [1] [1, 2]"),
        ("{a: {x: [1]}, b: '{{ a }}'}", "{% set _ = a.x.append(2) %}{{ a.x }} {{ b.x }}", "[1, 2] [1]"),
        ("{a: [1], b: ['{{ a }}', '{{ a }}']}", "{{ b | to_yaml }}", "- [1]\n- [1]\n"),
        ("a: !unsafe '{{ port }}'", "{{ a }}", "{{ port }}"),
        (r#"a: '{{ "ab" | regex_replace("(a)b", "\1") }}{{ "\n" }}'"#, "{{ a }}", r"a\n"),
        ("", "{{ env | default(1) }} {{ backends is defined }}", "1 False"),
    ];
    for (defaults, text, expected) in cases {
        assert_eq!(
            render(&to_vars(defaults), "a.example", text),
            expected,
            "{defaults}"
        );
    }
}

#[test]
fn a_host_sees_its_inventory_secrets_and_backends() {
    let vars = to_vars("{port: 1, token: none, own: '{{ host.address }}'}");
    #[rustfmt::skip]
    let cases = [
        ("b", "{{ url }} {{ user }} {{ group_names }}", "b:81 shop ['web']"),
        ("@web", "{{ url }} {{ own }}", "w7:80 10.0.0.7"),
        ("a.example", "{{ inventory_hostname_short }}", "a"),
        ("b", "{{ groups.web | map('extract', hostvars, 'url') | join(' ') }}", "a.example:80 b:81"),
        ("b", "{{ hostvars.b.user }} {{ hostvars.b.own is defined }}", "www False"),
        ("10.0.0.9", "{{ inventory_hostname_short }}", "10.0.0.9"),
        ("b", "{{ hostvars.values() | select | map(attribute='port') | join(' ') }}", "81 80"),
        ("b", "{% set _ = groups.web.remove('b') %}{{ groups.web }}", "['a.example']"),
        ("b", "{{ 'port' in hostvars.b }} {{ hostvars.b['none'] is defined }}", "True False"),
        ("b", "{{ dsn }}", SECRET),
        ("b", "{% for b in backends('shop') %}{{ b.name }}={{ b.endpoint }};{% endfor %}", "x=x:80;y=y:80;"),
    ];
    for (target, text, expected) in cases {
        assert_eq!(render(&vars, target, text), expected, "{text}");

        let mut reachable = vars.clone();
        reachable.retain_reachable(&scan("t", text, &vars).expect(text).words, &[target.into()]);
        assert_eq!(render(&reachable, target, text), expected, "{text}");
    }
}

#[test]
fn a_result_that_may_differ_from_ansible_gets_a_warning() {
    for (text, advice) in [
        ("{{ template_path }}", "shop.conf.j2t: `template_path`"),
        ("{{ hostvars.b | list }}", "by name"),
    ] {
        let output = render(&to_vars(""), "b", text);
        assert!(output.contains(advice), "{output}");
    }
}

#[test]
fn a_mistake_has_its_line_and_cause_but_no_secret() {
    #[rustfmt::skip]
    let cases = [
        ("a: '{{ home }}/log'", "{{ a }}", "`home`"),
        ("{a: '{{ b }}', b: '{{ a }}'}", "{{ a | default(1) }}", "refers to itself"),
        ("a: ['{{ a[0] }}']", "{{ a | first }}", "refers to itself"),
        ("a: '{{ ansible_fqdn }}'", "{{ a | default(1) }}", "no facts"),
        ("a: !vault x", "{{ a }}", "--secrets"),
        ("a: '{{ token + 1 }}'", "{{ a }}", "variable `a`"),
        ("", "{% if nothing %}{% endif %}", "nothing"),
        ("{a: [1], b: '{{ [a, a] }}'}", "{{ b | to_yaml }}", "occurs twice"),
        ("", "{{ lookup('env', 'HOME') }}", "in a variable or a secret"),
        ("", "{{ not nothing }}", "nothing"),
        ("", "{{ nothing or 1 }}", "nothing"),
        ("", "{{ unset | default(1) }}", "--secrets"),
        ("", "{{ hostvars.b.dsn }}", "the secret `token`"),
        ("", "{{ hostvars['a.example'].ansible_host }}", "the host a.example has no `ansible_host`"),
        ("", "{{ hostvars['a.example'].ansible_fqdn }}", "the host a.example has no `ansible_fqdn`"),
        ("", "{% for h in groups.web %}{{ hostvars[h].rack }}{% endfor %}", "the host a.example has no variable `rack`"),
        ("", "{{ ['b'] | map('extract', hostvars, 'rack') | join(',') }}", "the host b has no variable `rack`"),
        ("", "{{ ['b'] | map('extract', hostvars) | map(attribute='rack') | join(',') }}", "the host b has no variable `rack`"),
        ("", "{{ get('/s/token') }}", "not available in a site"),
        ("", "{{ backends(user) }}", "in quotes"),
        ("", "{{ backends(user or 'shop') }}", "in quotes"),
    ];
    for (defaults, text, cause) in cases {
        let error = render(&to_vars(defaults), "b", &format!("\n{text}"));
        assert!(
            error.starts_with("t:2: ") && error.contains(cause),
            "{text}: {error}"
        );
        assert!(!error.contains("hunter2"), "{error}");
    }
}

#[test]
fn a_scan_follows_variables_and_ignores_text() {
    let vars = to_vars("a: ['{{ dsn }}', \"{{ backends('shop') }}\"]");

    let uses = scan("t", "unset {{ a }} {{ user.unset }}", &vars).expect("valid");
    assert_eq!(Vec::from_iter(uses.secrets), ["token"]);
    assert_eq!(Vec::from_iter(uses.backends), ["shop"]);

    let error = scan("t", "\n{{ a | nofilter }}", &vars).expect_err("unknown");
    assert_eq!(error.line, Some(2));
}

#[test]
fn settings_use_only_what_the_client_knows() {
    let targets = ["b".to_owned(), "@web".to_owned()];
    let evaluate_text =
        |text: &str| evaluate(&to_vars(""), &targets, &[VarValue::Template(text.into())]);

    let ports = ["81", "80"].map(|port| vec![VarValue::Integer(port.into())]);
    assert_eq!(evaluate_text("{{ port }}"), Ok(ports.to_vec()));

    for (text, target, variable) in [
        ("{{ dsn }}", "b", Some("dsn")),
        ("{{ url }}", "@web", Some("url")),
        ("{{ host.address }}", "b", None),
        ("{{ backends('shop') }}", "b", None),
    ] {
        let error = evaluate_text(text).expect_err(text);
        assert_eq!(
            (&*error.target, error.variable.as_deref()),
            (target, variable)
        );
        assert!(
            error.message.contains("a setting cannot depend on"),
            "{error}"
        );
    }
}

#[test]
fn format_1_has_only_the_reachable_variables() {
    let stored = r#"{"format":1,"defaults":{},"layers":[{"port":{"integer":"80"}}],"overrides":{},"secrets":["token","unset"],"targets":{"@web":{"layers":[0],"group_names":[]}},"groups":[],"hosts":[]}"#;

    let mut vars = to_vars("other: 1");
    vars.retain_reachable(&BTreeSet::from(["port".into()]), &["@web".into()]);
    assert_eq!(vars.to_json(), stored);
    assert_eq!(SiteVars::from_json(stored.as_bytes()), Ok(vars));
    assert!(SiteVars::from_json(stored.replacen('1', "2", 1).as_bytes()).is_err());
}

#[test]
fn a_failed_scan_leaves_the_other_templates_their_results() {
    let vars = to_vars("");
    let list_reads = |templates: &[(&str, &str)]| {
        let results = scan_all(templates, &vars).into_iter();
        Vec::from_iter(results.map(|uses| Some(String::from_iter(uses.ok()?.reads))))
    };
    let [first, last] = ["one", "two"].map(|name| Some(name.to_owned()));

    let valid = [("a", "{{ one }}"), ("b", "{{ two }}")];
    assert_eq!(list_reads(&valid), [first.clone(), last.clone()]);

    let with_mistake = [valid[0], ("c", "{{ one | nofilter }}"), valid[1]];
    assert_eq!(list_reads(&with_mistake), [first, None, last]);
}
