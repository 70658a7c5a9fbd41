//! Traces a syntax error of nginx to its cause, which often precedes the line that nginx reports.
//!
//! These functions rely on indentation, so they only explain a failed `check`, and never refuse a file.

/// The complaints that can follow from a missing `}`.
const NESTING_COMPLAINTS: [&str; 3] = [
    "unexpected end of file",
    "is not allowed here",
    "is outside location",
];

struct CodeLine<'a> {
    number: usize,
    indentation: usize,
    text: &'a str,
}

/// Returns the line that opens a block without `}`, if that explains `complaint`.
pub(super) fn find_unclosed_block(source: &str, complaint: &str) -> Option<usize> {
    let is_about_nesting = NESTING_COMPLAINTS
        .iter()
        .any(|text| complaint.contains(text));
    if !is_about_nesting || source.matches('{').count() <= source.matches('}').count() {
        return None;
    }

    let mut open_blocks = Vec::new();
    for line in list_code_lines(source) {
        if line.text.ends_with('{') {
            open_blocks.push(line);
        } else if line.text == "}" {
            let block = open_blocks.pop()?;
            if line.indentation < block.indentation {
                return Some(block.number);
            }
        }
    }
    None
}

/// Returns the directive before line `reported` if it lacks its `;`, so that nginx has read both lines as one.
pub(super) fn find_missing_semicolon(source: &str, reported: usize) -> Option<usize> {
    let lines = list_code_lines(source);
    let index = lines.iter().position(|line| line.number == reported)?;
    let previous = lines[..index].last()?;

    // A deeper line continues a directive on purpose. So does a line at the depth of another continuation.
    let begins_directive = lines[..index - 1]
        .last()
        .is_none_or(CodeLine::is_terminated);
    let is_continued = lines[index].indentation > previous.indentation;
    if previous.is_terminated() || is_continued || !begins_directive {
        return None;
    }
    Some(previous.number)
}

impl CodeLine<'_> {
    fn is_terminated(&self) -> bool {
        if self.text.ends_with("}}") {
            // A variable on a line of its own may hold whole directives.
            return self.text.starts_with("{{");
        }
        self.text.contains(';') || self.text.ends_with(['{', '}'])
    }
}

/// Lists the lines without comments and the statements of a template.
fn list_code_lines(source: &str) -> Vec<CodeLine<'_>> {
    let mut lines = Vec::new();
    for (number, line) in (1..).zip(source.lines()) {
        let text = match line.split_once(" #") {
            // After a quote, the `#` may be part of a string.
            Some((code, _)) if !code.contains(['"', '\'']) => code.trim(),
            _ => line.trim(),
        };

        let is_skipped = ["#", "{%", "{#"]
            .iter()
            .any(|start| text.starts_with(start));
        if !text.is_empty() && !is_skipped {
            lines.push(CodeLine {
                number,
                indentation: line.len() - line.trim_start().len(),
                text,
            });
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unclosed_block_is_found_by_its_indentation() {
        let source = "server {\n  location /a {\n    root {{ a }};\n  location /b {\n  }\n}\n";
        let complaint = "unexpected end of file";

        assert_eq!(find_unclosed_block(source, complaint), Some(2));
        assert_eq!(find_unclosed_block(source, "unknown directive"), None);
        assert_eq!(find_unclosed_block(" server {\n}\n", complaint), None);
    }

    #[test]
    fn a_missing_semicolon_precedes_the_reported_line() {
        for (source, expected) in [
            ("gzip on # why;\n\n# comment\nroot /a;", Some(1)),
            ("upstream a {\n  server {{ a }}\n{% endfor %}\n}", Some(2)),
            ("gzip on; # why\nwrong;", None),
            ("return 200 'a #b';\nwrong;", None),
            ("{{ directives }}\nwrong;", None),
            ("listen 80\n  wrong;", None),
            ("listen 80\n  ssl\n  wrong;", None),
            ("wrong;", None),
        ] {
            let found = find_missing_semicolon(source, source.lines().count());
            assert_eq!(found, expected, "{source}");
        }
    }
}
