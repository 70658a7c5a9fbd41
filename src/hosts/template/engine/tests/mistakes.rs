//! Type mistakes, the order of mappings, and unknown names.

use oxetcd_base::api::Api;

use super::{
    ANSIBLE, LENIENT, Options, Output, RenderError, STRICT, check, read_section, render_tree,
    render_with,
};
use crate::watched::coverage::Coverage;
use crate::watched::tree::Tree;

/// Keys, and templates with what 0.3.0 renders from them.
const CASES: &str = include_str!("../../../../../tests/data/templates/type-mistakes.txt");

/// Renders a text as the second line of a template.
fn render(text: &str, options: Options) -> Result<Output, RenderError> {
    let keys: Vec<_> = read_section::<2>(CASES, "[keys]")
        .into_iter()
        .map(Into::into)
        .collect();
    render_with(&format!("{{#\n#}}{text}"), options, &keys, &[])
}

#[test]
fn a_mistake_is_an_error_unless_strict_is_off() {
    for [text, released, subject, remedy] in read_section(CASES, "[mistakes]") {
        let output = render(text, LENIENT).expect(text);
        assert_eq!(output.text, released, "{text}");
        assert_eq!(output.warnings, [""; 0], "{text}");

        let error = render(text, STRICT).expect_err(text);
        let message = &error.description;
        assert!(message.starts_with("t:2: "), "{text}: {message}");
        assert!(
            message.contains(subject) && message.contains(remedy),
            "{text}: {message}"
        );
        assert!(error.is_type_mistake);
    }
}

#[test]
fn percent_after_a_text_names_the_filter() {
    for options in [LENIENT, STRICT] {
        for text in [
            "{% set name = 'web' %}{{ '%s/port' % name }}",
            "{{ '%d' % 1 }}",
        ] {
            let message = render(text, options).expect_err(text).description;
            assert!(message.contains("the filter `format`"), "{message}");
        }
        let advised = render("{{ '%s/port' | format('web') }}", options);
        assert_eq!(advised.expect("a text").text, "web/port");
    }
}

#[test]
fn a_correct_template_gets_no_warning() {
    for [text, released] in read_section(CASES, "[correct]") {
        for options in [LENIENT, STRICT] {
            let output = render(text, options).expect(text);
            assert_eq!(output.text, released, "{text}");
            assert_eq!(output.warnings, [""; 0], "{text}");
        }
    }
}

#[test]
fn a_mapping_keeps_its_written_order() {
    for [text, written] in read_section(CASES, "[order]") {
        for options in [LENIENT, STRICT] {
            let output = render(text, options).expect(text);
            assert_eq!(output.text, written, "{text}");
            assert_eq!(output.warnings, [""; 0], "{text}");
        }
    }
}

#[test]
fn equal_entries_are_ordered_by_name_or_as_written() {
    let by_name = Options {
        breaks_ties_by_name: true,
        ..STRICT
    };
    for (expression, expected_by_name, expected_as_written) in [
        (
            "{'b': 1, 'a': 1} | dictsort(by='value') | map('first')",
            "ab",
            "ba",
        ),
        ("{'a': 1, 'A': 2} | dictsort | map('first')", "Aa", "aA"),
        ("json('{\"a\": 1, \"A\": 2}') | sort", "Aa", "aA"),
        (
            "{'b': 1} | combine({'a': 1}) | dictsort(by='value') | map('first')",
            "ba",
            "ba",
        ),
        (
            "[{'b': 1, 'a': 2}, {'b': 2, 'a': 1}] | sort | map(attribute='a')",
            "12",
            "21",
        ),
        (
            "({'m': {'b': 1, 'a': 1}} | dictsort)[0][1] | list",
            "ba",
            "ba",
        ),
    ] {
        let text = format!("{{{{ {expression} | join }}}}");
        let render = |options| render(&text, options).expect(expression).text;
        assert_eq!(render(by_name), expected_by_name, "{expression}");
        assert_eq!(render(STRICT), expected_as_written, "{expression}");
    }
}

#[test]
fn encoding_the_text_of_a_list_only_warns() {
    let output = render("{{ get('/s/none') | to_json }}", STRICT).expect("rendered");
    assert_eq!(output.text, r#""[]""#);
    assert!(output.warnings.concat().contains("`json(...)`"));
}

#[test]
fn arithmetic_that_cannot_work_names_the_key_and_the_remedy() {
    for expression in [
        "v + 1",
        "9 - v",
        "v / 2",
        "v % 2",
        "-v",
        "v * v",
        "[v] | sum",
        "range(v)",
    ] {
        let text = format!("{{% set v = get('/s/workers') %}}{{{{ {expression} }}}}");
        let error = render(&text, LENIENT).expect_err(expression).description;
        assert!(
            error.contains("`| int`") && error.ends_with("(key /s/workers)"),
            "{error}"
        );
    }
}

#[test]
fn a_condition_that_is_not_wrong_yet_only_warns() {
    for text in [
        "{{ 1 if get('/s/tls') }}",
        "{{ 1 if true or get('/s/debug') }}",
    ] {
        let output = render(text, STRICT).expect(text);
        assert_eq!(output.text, "1");
        assert!(output.warnings.concat().contains("`| bool`"), "{text}");
    }
}

#[test]
fn keys_are_checked_in_the_syntax_of_ansible_too() {
    for expression in [
        "get('/s/workers') * 2",
        "1 if get('/s/debug') | lower",
        "get('/s/hosts') | join",
        "1 if tls",
    ] {
        let error = render(&format!("{{{{ {expression} }}}}"), ANSIBLE).expect_err(expression);
        assert!(error.is_type_mistake, "{error}");
    }
}

#[test]
fn warnings_are_bounded_and_survive_an_error() {
    let mistake = "{{ 1 if get('/s/tls') }}\n";
    let count = |text: &str| render(text, STRICT).expect(text).warnings.len();
    assert_eq!(
        count(&format!(
            "{{% for _ in range(50) %}}{mistake}{{% endfor %}}"
        )),
        1
    );
    assert_eq!(count(&mistake.repeat(50)), 20);

    let error = render(&format!("{mistake}{{{{ missing }}}}"), STRICT).expect_err("undefined");
    assert_eq!(error.warnings.len(), 1);
    assert!(!error.is_type_mistake);
}

#[test]
fn a_text_keeps_its_key_while_many_others_come_and_go() {
    let text = "{% set v = get('/s/workers') | trim %}\
        {% for _ in range(3000) %}{% set other = get('/s/port') | trim %}{% endfor %}{{ v * 2 }}";
    let error = render(text, STRICT).expect_err("a mistake");
    assert!(error.description.ends_with("(key /s/workers)"), "{error}");
}

#[test]
fn the_adjacent_items_of_a_loop_need_strict() {
    let text = "{% for n in [1, 2] %}{{ loop.previtem | default('-') }}{% endfor %}";
    let output = render(text, LENIENT).expect(text);
    assert_eq!(output.text, "--");
    assert_eq!(render(text, STRICT).expect(text).text, "-1");
}

#[test]
fn the_header_of_ansible_needs_its_syntax() {
    let text = "#jinja2: trim_blocks: True\na\n";
    let output = render_with(text, LENIENT, &[], &[]).expect("rendered");
    assert_eq!(output.text, text);

    let error = check("t", text, STRICT).expect_err("a header");
    assert!(error.description.contains("`syntax: ansible`"), "{error}");
}

#[test]
fn unknown_names_are_found_without_keys() {
    for expression in [
        "a | nope",
        "a is nope",
        "nope()",
        "a | map('nope', b.c)",
        "a | selectattr('b', 'nope')",
    ] {
        let text = format!("\n{{{{ {expression} }}}}");
        let error = check("t", &text, LENIENT)
            .expect_err(expression)
            .description;
        assert!(
            error.starts_with("t:2: unknown ") && error.contains("nope"),
            "{error}"
        );

        let in_branch = format!("{{% if false %}}{text}{{% endif %}}");
        assert_eq!(check("t", &in_branch, LENIENT), Ok(vec![error]));
        assert!(check("t", &in_branch, STRICT).is_err());
    }

    for [text, _] in read_section(CASES, "[correct]") {
        assert_eq!(check("t", text, STRICT), Ok(Vec::new()), "{text}");
    }
}

#[test]
fn a_key_that_may_not_be_read_does_not_get_its_default() {
    for (coverage, key, is_known) in [
        (Coverage::Whole, "/s", true),
        (Coverage::Prefix, "/s", false),
        (Coverage::Prefix, "/s/a", true),
        (Coverage::Below, "/s", false),
        (Coverage::Own, "/s", true),
        (Coverage::Own, "/s/a", false),
    ] {
        let mut tree = Tree::empty("/s", Api::V3, 1);
        tree.coverage = coverage;

        let text = format!("{{{{ get('{key}', 'default') }}}}");
        let result = render_tree(&text, LENIENT, tree, &[]);
        assert_eq!(result.is_ok(), is_known, "{coverage:?} {key}");
    }
}
