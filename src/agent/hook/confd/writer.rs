//! Builds the Jinja source of a converted template.

use crate::agent::hook::reconcile::template::text::find_control;

/// An output buffer for the text and Jinja tags of a converted Go template.
///
/// Where possible, Go's trim markers (`{{-` and `-}}`) become Jinja's `-` markers, so that the
/// source keeps its readable layout.
#[derive(Default)]
pub(super) struct Writer {
    pub(super) out: String,
    /// The white space that the Go template has trimmed since the last text or tag was written.
    pub(super) gap: String,
    follows_tag: bool,
}

impl Writer {
    pub(super) fn text(&mut self, text: &str) {
        self.escape_brace();
        let gap = std::mem::take(&mut self.gap);
        // Keep `gap` in the source, and let a `-` in the previous tag trim it. If `text` starts
        // with white space, the `-` would trim that too, so drop `gap` instead.
        if self.follows_tag && !gap.is_empty() && !text.starts_with(char::is_whitespace) {
            self.out.insert(self.out.len() - 2, '-');
            self.out.push_str(&gap);
        }

        self.out
            .push_str(&text.replace("{%", "{{ '{%' }}").replace("{#", "{{ '{#' }}"));
        self.follows_tag = false;
    }

    pub(super) fn statement(&mut self, code: &str) {
        self.tag("{%", code, "%}");
    }

    pub(super) fn print(&mut self, code: &str) {
        self.tag("{{", code, "}}");
    }

    pub(super) fn comment(&mut self, text: &str) {
        self.tag("{#", &text.replace("#}", "# }"), "#}");
    }

    fn tag(&mut self, open: &str, inside: &str, close: &str) {
        let gap = std::mem::take(&mut self.gap);
        if gap.is_empty() || self.out.ends_with(char::is_whitespace) {
            // Write no `-`: there is nothing to trim, or it would also trim wanted white space.
            self.escape_brace();
            self.out.push_str(open);
        } else {
            self.out.extend([&gap, open, "-"]);
        }

        self.out.extend([" ", inside, " ", close]);
        self.follows_tag = true;
    }

    /// Escapes a trailing `{` in the output, so that it cannot combine with the next text into a
    /// Jinja tag.
    fn escape_brace(&mut self) {
        if self.out.ends_with('{') {
            self.out.push_str("{ '{' }}");
        }
    }
}

/// Quotes `text` as a Jinja string literal. Appends `| safe` if the text has control characters,
/// because the template engine prints those only in a string that is marked as safe.
pub(super) fn quote(text: &str) -> String {
    let escapes = [
        ('\\', r"\\"),
        ('\'', r"\'"),
        ('\n', r"\n"),
        ('\t', r"\t"),
        ('\r', r"\r"),
    ];
    let escaped = escapes
        .iter()
        .fold(text.to_owned(), |text, (letter, escape)| {
            text.replace(*letter, escape)
        });

    if find_control(text).is_some() {
        format!("('{escaped}' | safe)")
    } else {
        format!("'{escaped}'")
    }
}
