//! Maps a line of a scalar's text to the line of its document.

use super::report::Position;

/// Returns the line of `document` that has the given `line` of the scalar at `position`.
///
/// Only a literal block keeps its lines. For any other scalar, this returns the line where it begins.
pub fn find_scalar_line(document: &str, position: Position, line: Option<usize>) -> usize {
    let first = document
        .lines()
        .nth(position.line.saturating_sub(1))
        .unwrap_or_default();
    let column = first.char_indices().nth(position.column.saturating_sub(1));
    let rest = column.map_or("", |(offset, _)| &first[offset..]);

    // Skip the scalar's anchor and its tag.
    let indicator = rest
        .split_whitespace()
        .find(|word| !word.starts_with(['&', '!']));
    if indicator.is_some_and(|word| word.starts_with('|')) {
        return position.line + line.unwrap_or(0);
    }
    position.line
}
