//! Mutated keys files.

use std::collections::BTreeMap;

use oxetcd_base::api::Api;
use oxetcd_testing::mutation::fuzz;

use super::parse::parse;
use super::{format_keys_file, list_parents};

const FILES: [&str; 4] = [
    "keys:\n  /app:\n    port: 0080\n    _hidden: no\n    db: {host: a, list: [1, {b: c}]}\n    text: |+\n      é\n\n  /empty: {}\n",
    "api: v3\nsecret: true\nkeys:\n  /app:\n    a: &a {x: 'it''s'}\n    b: {<<: *a, y: \"\\u00e9\\n\"}\n    a/x/y: !!binary AP8=\n",
    "---\nkeys:\n  /app/:\n    folded: >-\n      a\n      b\n    ? c\n    : !!str 1 # comment\n    d: !file d.txt\n",
    r#"{"keys": {"/app": {"a": 1.50, "b": [true, null], "c": {"d": "\t"}}}}"#,
];

const WORDS: &str = ": ¦- ¦\n¦\r¦\t¦  ¦[¦]¦{¦}¦\"¦'¦ #¦&a ¦*a¦<<: ¦! ¦!!binary ¦|¦>¦/¦..¦~¦\n---\n¦\\¦é¦\u{85}¦\u{2028}¦\u{feff}¦😀";

fn list_words() -> Vec<&'static [u8]> {
    WORDS.split('¦').map(str::as_bytes).collect()
}

#[test]
fn a_file_is_refused_or_has_only_clean_keys_below_its_prefixes() {
    let words = list_words();

    fuzz(|mutator| {
        let mut bytes = Vec::from(FILES[mutator.below(FILES.len())]);
        mutator.mutate(&mut bytes, &words);
        let text = String::from_utf8_lossy(&bytes);

        // Without a directory, `!file` reads nothing from this machine.
        let Ok(file) = parse(&text, None) else {
            return false;
        };
        for (key, _) in file.values() {
            let owners = list_parents(key)
                .chain([key])
                .filter(|path| file.prefixes.contains_key(*path));
            assert_eq!(owners.count(), 1, "{key:?} of {text:?}");

            let is_clean = key
                .split('/')
                .skip(1)
                .all(|name| !matches!(name, "" | "." | ".."));
            let has_valid_start = key.starts_with('/') || file.api == Some(Api::V3);
            assert!(has_valid_start && is_clean, "{key:?} of {text:?}");
        }
        assert!(file.list_warnings().iter().all(|(line, _)| *line > 0));
        true
    });
}

#[test]
fn every_value_survives_an_export() {
    let words = list_words();

    fuzz(|mutator| {
        let mut value = Vec::from(["a", "a\n", " a\n  b\n\n", "null"][mutator.below(4)]);
        mutator.mutate(&mut value, &words);

        let keys = BTreeMap::from([(Vec::from("/app/key"), value.clone())]);
        let text = format_keys_file(Api::V3, "/app", &keys)
            .unwrap_or_else(|error| panic!("{value:?}: {error}"));
        let file = parse(&text, None).expect("a valid file");
        assert_eq!(Vec::from_iter(file.values()), [("/app/key", &value[..])]);

        // Both text and binary values must occur.
        str::from_utf8(&value).is_ok()
    });
}
