//! The constructs that MiniJinja renders wrongly, and similar ones that it renders as Jinja does.

use super::{ANSIBLE, LENIENT, Options, STRICT, read_section, render_with};

const CASES: &str = include_str!("../../../../../tests/data/templates/defects.txt");

fn render(text: &str, options: Options) -> Result<String, String> {
    let output = render_with(text, options, &[], &[]);
    output
        .map(|output| output.text)
        .map_err(|error| error.to_string())
}

#[test]
fn a_loop_control_that_leaves_a_block_is_always_refused() {
    for [text, _] in read_section(CASES, "[loop controls]") {
        for options in [LENIENT, STRICT, ANSIBLE] {
            assert!(render(text, options).is_err(), "{text}");
        }
    }
}

#[test]
fn only_a_lenient_template_gives_a_wrong_result() {
    for [text, expected] in read_section(CASES, "[other defects]") {
        // If this fails with a new release of MiniJinja, the refusal is no longer needed.
        assert_ne!(render(text, LENIENT).as_deref(), Ok(expected), "{text}");

        assert!(render(text, STRICT).is_err(), "{text}");
        if let Ok(corrected) = render(text, ANSIBLE) {
            assert_eq!(corrected, expected, "{text}");
        }
    }
}

#[test]
fn similar_constructs_render_as_in_jinja() {
    let mut differences = Vec::new();
    for [text, expected] in read_section(CASES, "[same]") {
        for options in [LENIENT, STRICT, ANSIBLE] {
            let found = render(text, options);
            if found.as_deref() != Ok(expected) {
                differences.push(format!("{text}: {found:?} with {options:?}"));
            }
        }
    }
    assert!(differences.is_empty(), "{differences:#?}");
}
