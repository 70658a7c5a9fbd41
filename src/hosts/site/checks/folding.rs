//! Finds commands whose lines YAML joins. The shell would get the second command as arguments of the first.

use oxetcd_template::source::list_tags;

use super::Check;
use crate::diagnostic::findings::Findings;
use crate::service::{Field, Service};
use crate::settings::Kind;

/// The endings of a line after which a command evidently continues.
const OPEN_ENDINGS: [&str; 7] = ["&", "|", ";", "(", "{", ",", "%}"];
const OPEN_KEYWORDS: [&str; 4] = ["do", "then", "else", "in"];

/// The beginnings of a line with which no command begins.
const CONTINUATIONS: [&str; 9] = ["-", "&", "|", ";", ")", "}", "<", ">", "{%"];

const QUOTES: [char; 2] = ['"', '\''];

/// A word with its quotes, the number of its line, and its offset.
struct Word {
    text: String,
    line: usize,
    offset: usize,
}

impl Word {
    /// Returns the word without the characters that YAML's quoting adds or removes.
    fn to_bare(&self) -> String {
        self.text.replace(['"', '\'', '\\'], "")
    }
}

/// Checks the commands of a service.
pub(crate) fn check(service: &Service<'_>, findings: &mut Findings) {
    for field in &service.fields {
        if matches!(field.kind, Kind::Command | Kind::Health)
            && let Some(line) = find_fold(field, &service.text)
        {
            let is_in_mapping =
                matches!(field.name, "health" | "primary") && field.kind == Kind::Command;
            let name = if is_in_mapping { "command" } else { field.name };
            let message = format!(
                "YAML joins this line to the previous one, so both are one command; write `{name}: |`, \
                 indent the commands below it, and end a continued line with \\"
            );
            findings.report(Check::FoldedCommand, &service.file, line, message);
        }
    }
}

/// Returns the first line of `document` that is joined to the previous one, and may be a command of its own.
fn find_fold(field: &Field, document: &str) -> Option<usize> {
    // Pair the words of the value with those of the document, up to an escape such as `\n`, which makes them differ.
    let parsed = list_words(&field.text, 1);
    let written = list_written_words(field, document);
    let pairs = parsed.iter().zip(&written);
    let pairs = Vec::from_iter(
        pairs.take_while(|(parsed, written)| written.to_bare().starts_with(&parsed.to_bare())),
    );

    let tags = list_tags(&field.text);
    let mut commented_line = None;
    for ((last, written_last), (first, written_first)) in pairs.iter().zip(pairs.iter().skip(1)) {
        let is_in_tag = tags
            .iter()
            .any(|tag| tag.range.start < first.offset && first.offset < tag.range.end);

        // A comment of the shell swallows the joined line, even an evident continuation.
        if last.text.starts_with('#') && !last.text.starts_with("#}") {
            commented_line = Some(last.line);
        }
        let is_swallowed = commented_line == Some(first.line);

        let is_joined = last.line == first.line && written_last.line < written_first.line;
        if is_joined && !is_in_tag && (is_swallowed || !is_continued(&last.text, &first.text)) {
            return Some(written_first.line);
        }
    }
    None
}

/// Returns whether two lines are evidently meant as one, by the last word of one and the first word of the next.
fn is_continued(last: &str, first: &str) -> bool {
    // After the join, a backslash escapes the space, which then becomes part of an argument.
    if last.ends_with('\\') {
        return false;
    }

    // An escaped semicolon, as that of `find -exec`, is only an argument.
    let last = last.trim_suffix("\\;");
    let first = first.trim_start_matches(QUOTES);

    let is_url = first.contains("://") && !first.contains('=');
    is_url
        || OPEN_KEYWORDS.contains(&last)
        || OPEN_ENDINGS.iter().any(|ending| last.ends_with(ending))
        || CONTINUATIONS.iter().any(|start| first.starts_with(start))
}

/// Lists the words of `document` from the start of the setting's value on.
fn list_written_words(field: &Field, document: &str) -> Vec<Word> {
    // YAML also ends a line at a single carriage return.
    let document = document.replace('\r', "\n");
    let mut lines = document.lines().skip(field.position.line.saturating_sub(1));
    let letters = lines.next().unwrap_or_default().chars();
    let first = String::from_iter(letters.skip(field.position.column.saturating_sub(1)));

    // Skip the anchor, the tag and the header of a block, which a comment may follow.
    let is_property = |word: &&str| word.starts_with(['&', '!']);
    let mut start = Vec::from_iter(first.split_whitespace().skip_while(is_property)).join(" ");
    if start.starts_with(['|', '>']) {
        start.clear();
    }

    let rest = Vec::from_iter(lines).join("\n");
    list_words(&format!("{start}\n{rest}"), field.position.line)
}

/// Lists the words of `text`, except those that are only quotes.
fn list_words(text: &str, first_line: usize) -> Vec<Word> {
    let mut words = Vec::new();
    for (line, content) in (first_line..).zip(text.lines()) {
        let has_content = |word: &&str| !word.replace("\\\"", "").trim_matches(QUOTES).is_empty();
        words.extend(
            content
                .split_whitespace()
                .filter(has_content)
                .map(|word| Word {
                    text: word.to_owned(),
                    line,
                    offset: word.as_ptr().addr() - text.as_ptr().addr(),
                }),
        );
    }
    words
}
