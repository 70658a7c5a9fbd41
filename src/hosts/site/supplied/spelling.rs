//! Compares secrets with their source. The rule is that a value without quotes must print as it is typed.

use std::collections::BTreeMap;

use oxetcd_base::yaml::node::{Node, Value};
use oxetcd_base::yaml::report::Position;
use oxetcd_base::yaml::strict::{check_json, read_with_unsafe};
use oxetcd_base::yaml::typed::merge_pairs;
use oxetcd_template::site::{SiteVars, VarValue, evaluate};

use super::Misreading;

const TYPED: &str =
    "YAML reads it as a number, a boolean or null, which prints differently; put it in quotes";
const COMMENT: &str =
    "YAML drops a comment from its end; put it in quotes, or move the comment to a line of its own";
const ANCHOR: &str = "YAML drops an anchor from its start; put it in quotes";
const FOLDED: &str = "YAML joins its lines; write `name: |`, and indent the text below it";
const EMPTY_BLOCK: &str = "YAML reads it as the start of an empty block; put it in quotes";
const REPEATED: &str = "a later line gives it another value; keep only one";
const BOOLEAN: &str = "YAML reads it as a boolean, which this file prints with a capital letter; put it in quotes, or print it with `to_json`";
const COLLECTION: &str = "YAML reads it as a list or a mapping, which this file prints in another form; put it in quotes, or print it with `to_json`";

const BLANKS: [char; 2] = [' ', '\t'];
const LINE_BREAKS: [char; 5] = ['\n', '\r', '\u{85}', '\u{2028}', '\u{2029}'];

struct Source<'a> {
    text: &'a str,
    is_json: bool,
    /// The offset of each line.
    line_starts: Vec<usize>,
    /// The number of nodes at each position. An alias has the position of its anchor.
    node_counts: BTreeMap<Position, usize>,
}

/// Returns the misreadings in a valid document, whose entries have the values `secrets`.
pub(super) fn find_misreadings(text: &str, secrets: &[(String, VarValue)]) -> Vec<Misreading> {
    let Ok((root, _)) = read_with_unsafe(text) else {
        return Vec::new();
    };
    let source = Source::new(text, &root);
    let pairs = merge_pairs(&root).unwrap_or_default();

    let mut misreadings = Vec::new();
    for ((key, node), (name, value)) in pairs.into_iter().zip(secrets) {
        let mut add = |line, cause, printed| {
            misreadings.push(Misreading {
                secret: name.clone(),
                line,
                cause,
                printed,
            });
        };

        // A mapping may override an entry that `<<` has merged into it, but not one of its own.
        let is_own = root.pairs().iter().any(|(own, _)| own == key);
        let last = secrets.iter().rfind(|(other, _)| other == name);
        if last.is_some_and(|(_, last)| last != value) {
            if is_own {
                add(key.position.line, REPEATED, None);
            }
            continue;
        }

        // Planning refuses a secret without a value, and has a better remedy.
        if *value != VarValue::Null {
            source.compare(node, value, &mut add);
        }
    }
    misreadings
}

impl<'a> Source<'a> {
    fn new(text: &'a str, root: &Node) -> Self {
        let breaks = text
            .match_indices(LINE_BREAKS)
            .filter(|(at, _)| !text[*at..].starts_with("\r\n"));
        let later_starts = breaks.map(|(at, letter)| at + letter.len());

        let mut node_counts = BTreeMap::new();
        let mut pending = vec![root];
        while let Some(node) = pending.pop() {
            if node.scalar().is_some() {
                *node_counts.entry(node.position).or_default() += 1;
            }
            pending.extend(node.children());
        }

        Self {
            text,
            is_json: check_json(text).is_ok(),
            line_starts: std::iter::once(0).chain(later_starts).collect(),
            node_counts,
        }
    }

    /// Calls `add` with the line, the cause and the printed form of each misreading in `node`.
    fn compare(
        &self,
        node: &Node,
        value: &VarValue,
        add: &mut impl FnMut(usize, &'static str, Option<String>),
    ) {
        let line = node.position.line;
        if let VarValue::List(items) = value {
            for (child, item) in node.children().zip(items) {
                self.compare(child, item, add);
            }
        } else if let VarValue::Map(items) = value {
            let pairs = merge_pairs(node).unwrap_or_default();
            for ((_, child), (_, item)) in pairs.into_iter().zip(items) {
                self.compare(child, item, add);
            }
        } else if let Some(cause) = self.check_scalar(node, value) {
            add(line, cause, None);
            return;
        }

        // JSON has quotes around every text, so its other types are deliberate.
        if self.is_json {
            return;
        }
        if let VarValue::Bool(flag) = value {
            if node.scalar() != Some(print_flag(*flag)) {
                add(line, BOOLEAN, Some(print_flag(*flag).to_owned()));
            }
        } else if matches!(value, VarValue::List(_) | VarValue::Map(_))
            && self.may_have_brackets(node)
            && let Some(printed) = print_collection(value)
            && !self.has_value_line(node, &printed)
        {
            add(line, COLLECTION, Some(printed));
        }
    }

    fn check_scalar(&self, node: &Node, value: &VarValue) -> Option<&'static str> {
        if node.value == Value::Null {
            return (!self.is_json).then_some(TYPED);
        }
        let text = node.scalar()?;
        if node.plain().is_some() && !keeps_spelling(text, value) {
            return Some(TYPED);
        }
        if self.is_json {
            return None;
        }

        let (typed, has_anchor) = skip_properties(self.read_from(node.position));
        if typed.starts_with(['|', '>']) && text.is_empty() {
            return Some(EMPTY_BLOCK);
        }
        if typed.starts_with(['"', '\'', '|', '>']) {
            return self.has_joined_pem(text).then_some(FOLDED);
        }

        let has_alias = self.node_counts.get(&node.position) > Some(&1);
        if has_anchor && !has_alias {
            return Some(ANCHOR);
        }
        let Some(rest) = typed.strip_prefix(text) else {
            return Some(FOLDED);
        };
        match rest.trim_start_matches(BLANKS).chars().next() {
            Some('#') => Some(COMMENT),
            None | Some('\n' | '\r' | ',' | ']' | '}') => None,
            Some(_) => Some(FOLDED),
        }
    }

    /// Returns whether a PEM text has a space where its source has the first line break.
    fn has_joined_pem(&self, text: &str) -> bool {
        let first = text.lines().next().unwrap_or_default().trim_end();
        let header = first.find("----- ").map(|at| &first[..at + "----- ".len()]);
        first.starts_with("-----BEGIN ") && header.is_some_and(|header| !self.text.contains(header))
    }

    /// Returns whether a collection may be in flow style, in which it could also be meant as a text.
    fn may_have_brackets(&self, node: &Node) -> bool {
        self.read_line(node).contains(['[', '{'])
    }

    /// Returns whether the line of a collection ends in `printed`.
    fn has_value_line(&self, node: &Node, printed: &str) -> bool {
        let before = self.read_line(node).trim_end().strip_suffix(printed);
        before.is_some_and(|before| before.trim_end().ends_with([':', '-']))
    }

    fn read_line(&self, node: &Node) -> &'a str {
        let rest = self.read_from(node.position.without_column());
        rest.split(LINE_BREAKS).next().unwrap_or_default()
    }

    /// Returns the source from a position on.
    fn read_from(&self, position: Position) -> &'a str {
        let Some(start) = self.line_starts.get(position.line.saturating_sub(1)) else {
            return "";
        };
        let mut letters = self.text[*start..].chars();
        for _ in 1..position.column {
            letters.next();
        }
        letters.as_str()
    }
}

/// Skips the tag and the anchor before a scalar. Returns the rest, and whether there was an anchor.
fn skip_properties(mut source: &str) -> (&str, bool) {
    let mut has_anchor = false;
    while source.starts_with(['&', '!']) {
        has_anchor |= source.starts_with('&');
        source = source
            .trim_start_matches(|letter: char| !letter.is_ascii_whitespace())
            .trim_ascii_start();
    }
    (source, has_anchor)
}

/// Returns whether `value` prints as the unquoted `text`. It accepts `true` and `false`, which sops and JSON write.
fn keeps_spelling(text: &str, value: &VarValue) -> bool {
    if let VarValue::Bool(flag) = value {
        return text == flag.to_string() || text == print_flag(*flag);
    }
    value.to_text().is_none_or(|printed| printed == text)
}

fn print_flag(flag: bool) -> &'static str {
    if flag { "True" } else { "False" }
}

/// Asks the template engine how it prints a list or a mapping.
fn print_collection(value: &VarValue) -> Option<String> {
    let vars = SiteVars {
        defaults: [("value".to_owned(), value.clone())].into(),
        ..SiteVars::default()
    };
    let template = VarValue::Template("{{ value | string }}".to_owned());

    let results = evaluate(&vars, &[String::new()], &[template]).ok()?;
    results.first()?.first()?.to_text()
}
