//! Builds the Jinja source of a converted template.

use crate::text::find_control;

/// An output buffer for the text and Jinja tags of a converted Go template.
///
/// Where possible, Go's trim markers (`{{-` and `-}}`) become Jinja's `-` markers, so that the
/// source keeps its readable layout.
#[derive(Default)]
pub(super) struct Writer {
    pub(super) out: String,
    /// The white space that Go's trim markers have removed since the last text or tag. It is saved
    /// so that the Jinja source can keep the original layout.
    pub(super) gap: String,
    follows_tag: bool,
}

impl Writer {
    pub(super) fn text(&mut self, text: &str) {
        self.escape_brace();
        let gap = std::mem::take(&mut self.gap);
        // Preserve the Go template's layout: copy the white space that Go trims (`gap`), and add
        // `-` to the previous tag so that Jinja trims it too. Skip this if `text` starts with white
        // space, which the `-` would wrongly remove.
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
            // Open the tag without Jinja's `-` trim marker. An empty `gap` needs no trimming, and
            // white space that is already in the output must be kept.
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
pub fn quote(text: &str) -> String {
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
