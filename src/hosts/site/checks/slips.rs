//! Finds variables that are valid YAML, but do not have the value or the effect that they seem to have.
//!
//! Ansible's variable files must work unchanged, and may have variables for other purposes. So the rules
//! for them are narrower than those for the site file.

use std::collections::{BTreeMap, BTreeSet};

use oxetcd_base::yaml::node::{Node, Value};
use oxetcd_base::yaml::typed::{Typed, read_value};
use oxetcd_template::site::is_reserved;

use super::Check;
use super::mentions::Mentions;
use crate::diagnostic::findings::Findings;
use crate::diagnostic::spelling::KnownNames;
use crate::diagnostic::undefined::UnusedVariable;
use crate::diagnostic::{Diagnostic, Reach};
use crate::load::sources::Sources;
use crate::settings::GROUP;

/// The facts about a site that the checks of all its mappings share.
struct Site<'a> {
    site_file: &'a str,
    mentions: &'a Mentions<'a>,
    /// The names that any template or setting can reach.
    used: KnownNames<'a>,
    /// The number of mappings that define each name.
    definition_counts: BTreeMap<&'a str, usize>,
}

/// One mapping of variables.
struct Definitions<'a, 's> {
    site: &'a Site<'s>,
    file: &'a str,
    /// The lines of `file`.
    lines: &'a [&'a str],
    mapping: &'a Node,
    last_pairs: LastPairs<'a>,
}

/// The last key and value that a mapping has for each name.
type LastPairs<'a> = BTreeMap<&'a str, &'a (Node, Node)>;

/// Checks all definitions, and returns the unused ones.
pub(crate) fn check(
    sources: &Sources,
    mentions: &Mentions<'_>,
    mappings: &[(&str, Node)],
    used: &BTreeSet<&str>,
    findings: &mut Findings,
) -> Vec<UnusedVariable> {
    let mut site = Site {
        site_file: &sources.site_file,
        mentions,
        used: KnownNames::new(used),
        definition_counts: BTreeMap::new(),
    };
    for (_, mapping) in mappings {
        for name in list_last_pairs(mapping).into_keys() {
            *site.definition_counts.entry(name).or_default() += 1;
        }
    }

    let mut unused = Vec::new();
    for of_one_file in mappings.chunk_by(|(file, _), (next, _)| file == next) {
        let (file, _) = of_one_file[0];
        let text = sources.read_text(file, &mut Findings::default());
        let lines = Vec::from_iter(text.iter().flat_map(|text| text.lines()));

        for (_, mapping) in of_one_file {
            let definitions = Definitions {
                site: &site,
                file,
                lines: &lines,
                mapping,
                last_pairs: list_last_pairs(mapping),
            };
            definitions.check(findings, &mut unused);
            definitions.check_numbers(findings);
        }
    }
    unused
}

fn list_last_pairs(mapping: &Node) -> LastPairs<'_> {
    let mut last_pairs = LastPairs::new();
    for pair @ (key, _) in mapping.pairs() {
        if let Some(name) = key.scalar() {
            last_pairs.insert(name, pair);
        }
    }
    last_pairs
}

/// Returns whether YAML reads this unquoted text as a number with other digits, as with `1.10` and `0640`.
fn loses_digits(text: &str) -> bool {
    let is_number = |digits: &str, radix: u32| digits.chars().all(|digit| digit.is_digit(radix));
    match text.split_once('.') {
        Some((whole, fraction)) => {
            is_number(whole, 10)
                && is_number(fraction, 10)
                && fraction.len() > 1
                && fraction.ends_with('0')
        }
        None => text.len() > 1 && text.starts_with('0') && is_number(text, 8),
    }
}

/// Returns the number that YAML reads from this unquoted text, if that number prints differently.
fn find_altered_number(text: &str) -> Option<String> {
    let is_numeric = |letter: char| letter.is_ascii_hexdigit() || "+-._:x".contains(letter);
    if !text.chars().all(is_numeric) {
        return None;
    }

    let typed = read_value(text).ok()?;
    let printed = if let Typed::Integer(number) = typed {
        number.to_string()
    } else if let Typed::Float(number) = typed {
        format!("{number:?}")
    } else {
        return None;
    };
    (printed != text).then_some(printed)
}

/// Returns whether a line has a single word after `#` in place of its value, as in `color: #fff`.
fn has_commented_value(line: &str) -> bool {
    let (_, value) = line.split_once(':').unwrap_or_default();
    let comment = value.trim().strip_prefix('#');
    comment.is_some_and(|word| !word.is_empty() && !word.contains(char::is_whitespace))
}

/// Returns whether two values have the same content, wherever they are written.
fn are_equal(left: &Node, right: &Node) -> bool {
    fn list_parts(node: &Node) -> Vec<&Node> {
        let keys = node.pairs().iter().map(|(key, _)| key);
        keys.chain(node.children()).collect()
    }

    let (left_parts, right_parts) = (list_parts(left), list_parts(right));
    left.scalar() == right.scalar()
        && left_parts.len() == right_parts.len()
        && left_parts
            .iter()
            .zip(right_parts)
            .all(|(left, right)| are_equal(left, right))
}

impl Definitions<'_, '_> {
    fn check(&self, findings: &mut Findings, unused: &mut Vec<UnusedVariable>) {
        for (key, value) in self.mapping.pairs() {
            if key.plain() == Some("<<") {
                continue;
            }
            let name = key.scalar().unwrap_or_default();
            let line = key.position.line;
            self.check_repetition(name, key, value, findings);

            if self.site.used.contains(name) {
                self.check_value(name, line, value, findings);
                continue;
            }

            unused.push(UnusedVariable {
                name: name.to_owned(),
                file: self.file.to_owned(),
                line,
            });
            if let Some(remedy) = self.explain_unused(name) {
                findings.report(
                    Check::MistypedVariable,
                    self.file,
                    line,
                    format!("nothing uses the variable {name}; {remedy}"),
                );
            } else if self.is_doubtful(name) {
                let message = format!(
                    "nothing uses the variable {name}; correct or remove it, or name it in a comment"
                );
                findings.report(Check::UnusedVariable, self.file, line, message);
            }
        }
    }

    /// Reports a variable that a later line defines again, and a name that is repeated inside its value.
    fn check_repetition(&self, name: &str, key: &Node, value: &Node, findings: &mut Findings) {
        let message = "this name is repeated, and only its last value counts; keep only one";
        let reach = Reach::Variable(name.to_owned());
        let mut report = |repeated: &Node, reach: Reach| {
            let line = repeated.position.line;
            let found = Diagnostic::new(Check::RepeatedName, self.file, line, message);
            findings.add(found.with_reach(reach));
        };

        if let Some(repeated) = value.find_duplicate() {
            report(repeated, reach.clone());
        }
        if let Some((last_key, last)) = self.last_pairs.get(name)
            && last_key.position != key.position
        {
            let loses_value = !are_equal(value, last);
            report(last_key, if loses_value { reach } else { Reach::Nothing });
        }
    }

    /// Reports a mistake in the value of the variable `name`.
    fn report(
        &self,
        check: Check,
        name: &str,
        line: usize,
        message: String,
        findings: &mut Findings,
    ) {
        let found = Diagnostic::new(check, self.file, line, message);
        findings.add(found.with_reach(Reach::Variable(name.to_owned())));
    }

    /// Reports the numbers in used variables that print differently. That includes the variables that `<<` merges.
    fn check_numbers(&self, findings: &mut Findings) {
        let entries = self.mapping.quiet_entries();
        let values = BTreeMap::from_iter(entries.iter().map(|entry| (entry.written, entry.value)));

        let mut pending = Vec::new();
        for (name, value) in values {
            let has_own_check = self
                .last_pairs
                .get(name)
                .and_then(|(_, last)| last.plain())
                .is_some_and(loses_digits);
            if self.site.used.contains(name) && !has_own_check {
                pending.push((name, value));
            }
        }

        while let Some((name, node)) = pending.pop() {
            let keys = node.pairs().iter().map(|(key, _)| key);
            pending.extend(node.children().chain(keys).map(|inner| (name, inner)));

            if let Some(text) = node.plain()
                && let Some(number) = find_altered_number(text)
            {
                let message = format!(
                    "YAML reads {text} as the number {number}; put it in quotes, or write {number}"
                );
                self.report(
                    Check::AlteredValue,
                    name,
                    node.position.line,
                    message,
                    findings,
                );
            }
        }
    }

    fn check_value(&self, name: &str, line: usize, value: &Node, findings: &mut Findings) {
        if let Some(text) = value.plain().filter(|text| loses_digits(text)) {
            let message = format!(
                "YAML reads {text} as a number with other digits; put it in quotes, or omit the extra 0"
            );
            let check = if self.is_site_file() || name.ends_with("version") {
                Check::AlteredNumber
            } else {
                Check::DoubtfulNumber
            };
            self.report(check, name, line, message, findings);
        }

        if value
            .plain()
            .is_some_and(|text| text.starts_with(['“', '‘']) && text.ends_with(['”', '’']))
        {
            findings.report(Check::TypographicQuotes, self.file, line, "typographic quotes become part of the value; use plain quotes, in their place or around them");
        }

        if value.value == Value::Null && !self.is_defaults() {
            self.check_empty(name, line, findings);
        }

        if let Some((last_key, last)) = self.last_pairs.get(name)
            && last.scalar() != value.scalar()
            && !self.is_defaults()
        {
            let message = format!("{name} has another value in line {line}; keep only one");
            findings.report(
                Check::ConflictingValues,
                self.file,
                last_key.position.line,
                message,
            );
        }
    }

    /// Reports a null that is not written out. In variable files, that is also a usual way to turn something off.
    fn check_empty(&self, name: &str, line: usize, findings: &mut Findings) {
        let written = self.lines.get(line.saturating_sub(1)).unwrap_or(&"");
        if written.to_lowercase().contains("null") || written.contains(['~', '*']) {
            return;
        }

        let message = format!(
            "{name} has no value; write one, or \"\" or null, and put a value that begins with # in quotes"
        );
        let check = if self.is_site_file() {
            Check::EmptyVariable
        } else if has_commented_value(written) {
            Check::AlteredValue
        } else {
            Check::DoubtfulNull
        };
        self.report(check, name, line, message, findings);
    }

    /// Returns the remedy for an unused variable that was evidently meant as something else.
    fn explain_unused(&self, name: &str) -> Option<String> {
        if self.is_defaults() {
            return None;
        }
        let remedy = self.guess_intent(name)?;

        if self.site.used.contains("hostvars") && self.site.mentions.count(name) > 1 {
            return None;
        }
        Some(remedy)
    }

    /// Returns the remedy if `name` looks like a setting, an assignment or a typing error.
    fn guess_intent(&self, name: &str) -> Option<String> {
        if self.is_site_file()
            && GROUP
                .iter()
                .any(|setting| setting.name == name && name != "role")
        {
            return Some(String::from("move this setting of the group out of `vars`"));
        }
        if name == "vars" {
            return Some(String::from(
                "write the variables at the top level of the file",
            ));
        }
        if name.contains('=') {
            return Some(String::from("write `name: value`"));
        }

        let meant = self.site.used.find_meant(name).pop_first()?;

        // Leave an undefined name to the rendering, because the template may be the one that is misspelled.
        if !self.has_fallback(meant) {
            return None;
        }

        // A name is deliberate if it stands beside the similar one, or also occurs elsewhere.
        let is_built_in = is_reserved(meant) || meant == "backends";
        if is_built_in || self.last_pairs.contains_key(meant) || self.site.mentions.count(name) > 1
        {
            return None;
        }
        Some(format!(
            "did you mean {meant}? If not, name {name} in a comment"
        ))
    }

    /// Returns whether an unused variable may be a mistake, as when a misspelled name was copied to a second file.
    fn is_doubtful(&self, name: &str) -> bool {
        if self.is_defaults() || name.starts_with("ansible_") {
            return false;
        }

        // A playbook may read the variable files, but nothing else reads the site file.
        let may_replace =
            |meant: &str| !self.last_pairs.contains_key(meant) && self.has_fallback(meant);
        if !self.is_site_file() && !self.site.used.find_meant(name).into_iter().any(may_replace) {
            return false;
        }

        let definitions = self.site.definition_counts.get(name).unwrap_or(&0);
        self.site.mentions.count(name) <= *definitions
    }

    /// Returns whether templates can render without this mapping's value for `name`.
    fn has_fallback(&self, name: &str) -> bool {
        let is_defined = self.site.definition_counts.contains_key(name);
        let optional_uses = [" | default", "|default", " | d", "|d", " is defined"];
        is_defined
            || optional_uses
                .iter()
                .any(|ending| self.site.mentions.count(&format!("{name}{ending}")) > 0)
    }

    fn is_site_file(&self) -> bool {
        self.file == self.site.site_file
    }

    fn is_defaults(&self) -> bool {
        self.file.starts_with("services/") && self.file.ends_with("/defaults.yml")
    }
}
