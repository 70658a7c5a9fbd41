use oxetcd_template::site::VarValue;

use super::SuppliedSecrets;

/// Returns the printed form of each misreading, or `!` for one that is certain.
fn list_misreadings(text: &str) -> Vec<String> {
    let secrets = SuppliedSecrets::parse("secrets", text).expect(text);
    let printed = secrets.misreadings.into_iter().map(|found| found.printed);
    printed.map(|text| text.unwrap_or("!".into())).collect()
}

#[test]
fn a_secret_is_never_a_template() {
    let secrets = SuppliedSecrets::parse("secrets", "token: '{{ a }}'\n").expect("a mapping");
    assert_eq!(secrets.values["token"], VarValue::Text("{{ a }}".into()));
}

#[test]
fn unusable_input_is_refused_without_being_quoted() {
    for text in [
        "",
        "# none\n",
        "hunter2",
        "a: *hunter2",
        "a: ENC[AES256_GCM,data:hunter2]",
    ] {
        let error = SuppliedSecrets::parse("secrets", text).expect_err(text);
        assert!(!error.message.contains("hunter2"), "{error}");
    }
}

#[test]
fn a_value_that_differs_from_its_source_is_misread_at_any_depth() {
    let words = "+4912345 12:30 0x1F 0b11 1_000 0123 -0 1.10 .5 1. .inf .NaN yes Off TRUE";
    let others = ["abc #def", "abc\t# def", "&abc def", "a\n    b", "|", ">-"];

    for typed in words.split(' ').chain(others) {
        for form in ["a: _\n", "ü: 1\r\na:\r\n  - _\r\n", "a:\n  b: _"] {
            let text = form.replacen('_', typed, 1);
            assert_eq!(list_misreadings(&text), ["!"], "{text}");
        }
    }

    for text in [
        "a: x\na: y",
        "a:\n  b: #c",
        "a: x\u{85}",
        "a: '-----BEGIN KEY-----\n  x'",
        "a:\n- >\n  -----BEGIN KEY-----\n  x",
        r#"{"a": 1e3}"#,
        r#"{"a": [1.10]}"#,
    ] {
        assert_eq!(list_misreadings(text), ["!"], "{text}");
    }
}

#[test]
fn deliberate_forms_are_accepted() {
    for text in [
        "---\n# a comment\na: a#b c  \r\nb: 1234\nc: 1.5\nd: True\ne: 2020-01-02\nf: 1e3",
        "a: '12:30' # a comment\nb: \"x\n  y\"\nc: |\n  x # y\nd: >-\n  x\n  y\ne: ''",
        "a: &x ü\nb: *x\nc: !unsafe x\nd: !!str 0123\ne:\n  x",
        "<<: {a: x}\na: y\nb: [1, 2]\nc: []\nd:\n- k: v",
        "a: '-----BEGIN KEY----- x'",
        r#"{"a": true, "b": [null, 1, 1.5, "\ud83d\ude00 #"], "c": "yes"}"#,
    ] {
        assert_eq!(list_misreadings(text), [""; 0], "{text}");
    }
}

#[test]
fn a_boolean_or_a_collection_is_misread_only_where_it_is_printed() {
    assert_eq!(list_misreadings("a: false"), ["False"]);
    assert_eq!(list_misreadings("a: [x, y]"), ["['x', 'y']"]);
    assert_eq!(list_misreadings(r#"a: {"k": "v"}"#), ["{'k': 'v'}"]);
}
