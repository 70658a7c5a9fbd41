//! Ansible's `wordwrap` filter. It avoids the `textwrap` crate, which breaks words and counts widths differently from Python.

use std::collections::VecDeque;

use fancy_regex::Regex;
use minijinja::Error;
use minijinja::value::Value;

use super::call::Call;
use super::methods::split_lines;
use crate::text::invalid;

/// The pattern that splits a line into words and runs of spaces.
const WORD: &str = r"[ \t]+|[^ \t]+";

/// The pattern that splits a line like `WORD`, but also splits at `--` and after a hyphen inside a
/// word.
const WORD_PART: &str = concat!(
    r#"[ \t]+|(?<=[\w!"'&.,?])-{2,}(?=\w)|[^ \t]+?(?:"#,
    r"-(?:(?<=[^\d\W]{2}-)|(?<=[^\d\W]-[^\d\W]-))(?=[^\d\W]-?[^\d\W])",
    r#"|(?=[ \t]|\z)|(?<=[\w!"'&.,?])(?=-{2,}\w))"#,
);

/// A word, part of a word or run of spaces, which is kept on one line if it fits.
type Chunk = Vec<char>;

struct Wrapper {
    width: usize,
    breaks_long_words: bool,
    breaks_on_hyphens: bool,
}

/// Implements the `wordwrap` filter, which wraps each input line separately.
pub(super) fn wrap(call: &mut Call) -> Result<Value, Error> {
    let [width, long_words, newline, hyphens] = call.bind([
        "width",
        "break_long_words",
        "wrapstring",
        "break_on_hyphens",
    ])?;
    let newline = newline.text_or("\n")?;
    let wrapper = Wrapper {
        width: width.size_or(79)?,
        breaks_long_words: long_words.or(true).is_true(),
        breaks_on_hyphens: hyphens.or(true).is_true(),
    };
    if wrapper.width == 0 {
        return Err(call.error("needs a positive width"));
    }

    let pattern = Regex::new(if wrapper.breaks_on_hyphens {
        WORD_PART
    } else {
        WORD
    })
    .map_err(invalid)?;

    let mut paragraphs = Vec::new();
    for paragraph in split_lines(call.text()?) {
        let mut chunks = VecDeque::new();
        for found in pattern.find_iter(paragraph.as_str().unwrap_or_default()) {
            chunks.push_back(found.map_err(invalid)?.as_str().chars().collect());
        }
        paragraphs.push(wrapper.fill_lines(chunks).join(newline));
    }
    Ok(paragraphs.join(newline).into())
}

impl Wrapper {
    fn fill_lines(&self, mut chunks: VecDeque<Chunk>) -> Vec<String> {
        let is_blank = |chunk: &mut Chunk| chunk.iter().all(|letter| letter.is_whitespace());
        let mut lines = Vec::new();

        while !chunks.is_empty() {
            if !lines.is_empty() {
                chunks.pop_front_if(is_blank);
            }

            let mut line = Vec::new();
            let mut space = self.width;
            while let Some(chunk) = chunks.pop_front_if(|chunk| chunk.len() <= space) {
                space -= chunk.len();
                line.push(chunk);
            }

            if let Some(word) = chunks.front_mut().filter(|chunk| chunk.len() > self.width) {
                if self.breaks_long_words {
                    let end = self.find_break(&word[..space]);
                    line.push(word.drain(..end).collect());
                } else if line.is_empty() {
                    line.extend(chunks.pop_front());
                }
            }

            line.pop_if(is_blank);
            if !line.is_empty() {
                lines.push(line.iter().flatten().collect());
            }
        }
        lines
    }

    /// Returns the offset at which to break a long word. `part` is as much of the word as fits on
    /// the current line.
    fn find_break(&self, part: &[char]) -> usize {
        match part.iter().rposition(|letter| *letter == '-') {
            Some(hyphen)
                if self.breaks_on_hyphens && part[..hyphen].iter().any(|letter| *letter != '-') =>
            {
                hyphen + 1
            }
            _ => part.len(),
        }
    }
}
