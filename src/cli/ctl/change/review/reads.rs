//! Finds what a template reads, from its text alone. Unlike a rendering, this also covers skipped
//! branches, and keys that the caller may not read.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use oxetcd_template::host::has_host_read;
use oxetcd_template::source::list_tags;

/// The inputs of one template.
#[derive(Default)]
pub(super) struct Reads {
    pub(super) calls: Vec<ReadCall>,
    /// All tokens of the template's tags, among which are the names of its variables.
    pub(super) tokens: BTreeSet<String>,
    pub(super) has_host: bool,
}

/// A call of a function that reads keys or the environment.
pub(super) struct ReadCall {
    pub(super) function: String,
    pub(super) target: Target,
    /// The lines of the enclosing tag.
    pub(super) lines: RangeInclusive<usize>,
    /// Whether the call is in a `{% %}` tag, from which its result can reach other lines.
    pub(super) is_in_statement: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Target {
    Key(String),
    /// Keys that begin with this text. It is empty if the whole name is computed.
    Prefix(String),
    Environment,
}

impl Reads {
    pub(super) fn find(text: &str) -> Self {
        let mut reads = Self {
            has_host: has_host_read(text),
            ..Self::default()
        };

        for tag in list_tags(text) {
            let tokens = tag.tokens;
            let last_line = tag.line + text[tag.range].matches('\n').count();

            for at in 0..tokens.len() {
                let is_method = at > 0 && tokens[at - 1] == ".";
                if !is_method && let Some(target) = parse_call(&tokens[at..]) {
                    reads.calls.push(ReadCall {
                        function: tokens[at].to_owned(),
                        target,
                        lines: tag.line..=last_line,
                        is_in_statement: tag.is_statement,
                    });
                }
            }
            reads.tokens.extend(tokens.into_iter().map(String::from));
        }
        reads
    }

    /// Lists the keys that the template reads by their full names, each with its line.
    pub(super) fn list_keys(&self) -> Vec<(&str, usize)> {
        let mut keys = Vec::new();
        for call in self.calls.iter().filter(|call| call.function != "exists") {
            if let Target::Key(key) = &call.target {
                keys.push((key.as_str(), *call.lines.start()));
            }
        }
        keys
    }

    /// Lists the beginnings of the other keys that the template reads.
    pub(super) fn list_prefixes(&self) -> BTreeSet<&str> {
        let mut prefixes = BTreeSet::new();
        for call in self.calls.iter().filter(|call| call.function != "exists") {
            if let Target::Prefix(prefix) = &call.target {
                prefixes.insert(prefix.as_str());
            }
        }

        // A computed name usually begins with a path that is written elsewhere in the template.
        if prefixes.remove("") {
            let literals = self.tokens.iter().filter_map(|token| unquote(token));
            prefixes.extend(literals.filter(|text| text.len() > 1 && text.contains('/')));
        }
        prefixes
    }
}

/// Returns what the call at the start of `tokens` reads.
fn parse_call(tokens: &[&str]) -> Option<Target> {
    let [function, "(", argument, rest @ ..] = tokens else {
        return None;
    };
    let literal = unquote(argument).unwrap_or_default();
    let is_whole = !literal.is_empty() && matches!(rest, [")" | ",", ..]);

    Some(match *function {
        "env" => Target::Environment,
        "confd_resource" => Target::Prefix(String::new()),
        "get" | "node" | "exists" if is_whole => Target::Key(literal.to_owned()),
        "ls" | "tree" if is_whole => Target::Prefix(format!("{}/", literal.trim_end_matches('/'))),
        "get" | "node" | "exists" | "ls" | "tree" | "glob" => {
            let fixed = literal.split(['*', '?', '%', '{']).next();
            Target::Prefix(fixed.unwrap_or_default().to_owned())
        }
        _ => return None,
    })
}

fn unquote(token: &str) -> Option<&str> {
    token.strip_circumfix(['\'', '"'], ['\'', '"'])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_calls_in_tags_count() {
        let reads = Reads::find(
            "get('/text') {# get('/comment') #}{{ map.get('/field') }}\n\
             {{ get( \"/a\", 1) }}{% raw %}{{ get('/raw') }}{% endraw %}\n\
             {%- for n in ls('/b') if exists('/c') %}{{ get('/d/' ~\nn.name) }}{% endfor %}",
        );

        assert_eq!(reads.list_keys(), [("/a", 2)]);
        assert_eq!(Vec::from_iter(reads.list_prefixes()), ["/b/", "/d/"]);
        let statements = Vec::from_iter(reads.calls.iter().map(|call| call.is_in_statement));
        assert_eq!(statements, [false, true, true, false]);
        assert_eq!(reads.calls[3].lines, 3..=4);
    }

    #[test]
    fn a_computed_key_begins_with_a_literal() {
        let reads = Reads::find("{% set base = '/a/b' %}{{ get(base ~ '/' ~ 'name') }}");

        assert_eq!(Vec::from_iter(reads.list_prefixes()), ["/a/b"]);
    }
}
