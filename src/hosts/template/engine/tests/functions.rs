//! The functions that read keys, and the form of errors.

use oxetcd_base::api::Api;

use super::{ANSIBLE, LENIENT, STRICT, render_tree, render_with};
use crate::watched::tree::Tree;

const KEYS: &[(&str, &str)] = &[
    ("/s/web/a", "10.0.0.1:80"),
    ("/s/web/b", "10.0.0.2:80\n} evil {"),
    ("/s/json", r#"{"IP": "10.0.0.3", "ports": [80, 81]}"#),
    ("/s/template", "{{ get('/s/json') }}{% raw %}"),
];

fn good(text: &str) -> String {
    render_with(text, LENIENT, KEYS, &[]).expect(text).text
}

fn bad(text: &str) -> String {
    render_with(text, LENIENT, KEYS, &[])
        .expect_err(text)
        .to_string()
}

#[test]
fn fail_reports_its_message_but_no_value() {
    assert_eq!(bad("a\n{{ fail('no backend') }}"), "t:2: no backend");
    assert_eq!(good("{{ 'a' or fail('no backend') }}"), "a");
    assert_eq!(
        bad("{{ fail('bad: ' ~ get('/s/web/a')) }}"),
        "t:1: fail was called; to see its message, pass one quoted text without escapes"
    );
}

#[test]
fn keys_are_read() {
    assert_eq!(good("{{ get('/s/web/a') }}\n"), "10.0.0.1:80\n");
    assert_eq!(
        good("{{ get('/s/no', 'x') }}{{ get('/s/no') | default('y') }}"),
        "xy"
    );
    assert_eq!(
        good("{% if get('/s/no') %}1{% endif %}{{ exists('/s/web') }}"),
        "true"
    );

    assert_eq!(
        good("{% for n in ls('/s') %}{{ n.name }}:{{ n.dir }} {% endfor %}"),
        "json:false template:false web:true "
    );
    assert_eq!(
        good("{% for n in tree('/s/web') %}{{ n }} {% endfor %}"),
        "/s/web/a /s/web/b "
    );
    assert_eq!(
        good("{% for n in ls('/s/none') %}x{% else %}none{% endfor %}"),
        "none"
    );
    assert_eq!(
        good("{{ (glob('/s/*/a') | first).value }} {{ get(node('/s/web/a')) }}"),
        "10.0.0.1:80 10.0.0.1:80"
    );

    assert_eq!(
        good("{% set d = json(get('/s/json')) %}{{ d.IP }}:{{ d.ports[1] }}"),
        "10.0.0.3:81"
    );
    assert_eq!(
        good("{{ json('{', {}) | length }}{{ env('SITE') }}{{ env('NO', '-') }}"),
        "0a-"
    );
    assert_eq!(
        good("{{ '/a/b' | basename }}{{ '/a/b' | dirname }}{{ 'x' | b64encode | b64decode }}"),
        "b/ax"
    );
}

#[test]
fn a_missing_key_is_named() {
    assert_eq!(
        bad("\n{{ get('/s/no') }}"),
        "t:2: there is no value, and no default, for `get('/s/no')`"
    );
    assert_eq!(
        bad("{{ get('/other') }}"),
        "t:1: /other is not below /s, the key of the hook"
    );
    assert!(bad("{{ node('/s/web').value }}").contains("there is no value"));
}

#[test]
fn a_value_is_never_a_template_and_adds_no_line() {
    assert_eq!(
        good("{{ get('/s/template') }}"),
        "{{ get('/s/json') }}{% raw %}"
    );
    assert!(bad("{{ get('/s/web/b') }}").contains("line break"));
    assert!(
        bad("{{ tree('/s/web') | map(attribute='value') | join(',') }}").contains("line break")
    );
    assert!(good("{{ get('/s/web/b') | safe }}").contains("\n} evil"));
    assert_eq!(
        good("{{ get('/s/web/b') | quote_nginx }}"),
        r#""10.0.0.2:80\n} evil {""#
    );
    let checked = "{% for n in ls('/s/web') if n.value is address %}{{ n.value }};{% endfor %}";
    assert_eq!(good(checked), "10.0.0.1:80;");
    assert_eq!(
        good("{% macro two() %}a\nb{% endmacro %}{{ two() }}"),
        "a\nb"
    );
}

#[test]
fn errors_have_a_line_and_endless_templates_end() {
    assert!(bad("a\n{% for %}").starts_with("t:2: "));
    assert!(bad("{{ nothing() }}").contains("unknown function"));
    let endless = "{% for a in range(99999) %}{% for b in range(99999) %}{% endfor %}{% endfor %}";
    assert_eq!(bad(endless), "t:1: the template takes too long");
}

#[test]
fn an_unusable_backend_is_skipped_and_its_key_is_named() {
    let text = "{% for n in ls('/s') if n.value is backend %}{{ n.value }};{% endfor %}";

    for options in [LENIENT, STRICT, ANSIBLE] {
        for bad in [
            "unknown:80",
            "127.0.0.256:80",
            "0.0.0.0:80",
            "[::]:80",
            "web7",
        ] {
            let keys = [("/s/a", "known:80"), ("/s/b", bad), ("/s/c", "[::1]:80")];
            let output = render_with(text, options, &keys, &[]).expect("it renders");

            assert_eq!(output.text, "known:80;[::1]:80;");
            assert!(output.host_names.contains("known"));
            assert_eq!(Vec::from_iter(&output.skipped_keys), ["/s/b"]);
            let [warning] = &output.warnings[..] else {
                panic!("{:?}", output.warnings);
            };
            assert!(
                warning.contains("key /s/b") && !warning.contains(bad),
                "{warning}"
            );
        }
    }
}

#[test]
fn a_macro_sees_an_outer_variable_that_it_only_slices() {
    let text = "{% set l = [1, 2, 3] %}\
                {% macro m(n) %}{{ (l | default([]))[n:] | sum }}{% endmacro %}{{ m(1) }}.";

    for options in [STRICT, ANSIBLE] {
        let output = render_with(text, options, &[], &[]).expect("it renders");
        assert_eq!((output.text.as_str(), output.warnings.len()), ("5.", 0));
    }

    let released = render_with(text, LENIENT, &[], &[]).expect("it renders");
    assert_eq!((released.text.as_str(), released.warnings.len()), ("0.", 0));
}

#[test]
fn no_filter_hides_the_replaced_bytes_of_a_binary_value() {
    for options in [LENIENT, ANSIBLE] {
        for filter in [
            "b64encode",
            "trim | b64encode",
            "sha1",
            "to_uuid",
            "urlencode",
        ] {
            let text = format!("{{{{ node('/s/k').value | {filter} }}}}");
            let render = |value: &[u8]| {
                let mut tree = Tree::empty("/s", Api::V2, 1);
                tree.assume("/s/k", Some(value), &mut Default::default());
                render_tree(&text, options, tree, &[])
            };

            assert!(render("a\u{fffd}".as_bytes()).is_ok(), "{filter}");
            let result = render(&b"a\xff"[..]);
            assert!(
                result.is_err_and(|error| error.to_string().contains("not UTF-8")),
                "{filter}"
            );
        }
    }
}
