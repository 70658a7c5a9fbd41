//! Splits a Go template into literal text and `{{ }}` actions.

/// The white space characters that the trim markers `{{-` and `-}}` remove.
const SPACE: [char; 4] = [' ', '\t', '\r', '\n'];

/// A token of a Go template: literal text, trimmed white space, or a `{{ ... }}` action.
pub enum Piece<'t> {
    Text(&'t str),
    /// White space that is removed by an adjacent `{{-` or `-}}`.
    Trimmed(&'t str),
    /// An action's line number, and its text between `{{` and `}}` without trim markers and surrounding spaces.
    Action(usize, &'t str),
}

/// Splits a Go template into literal text and `{{ ... }}` actions. An unterminated action gets the
/// invalid content `{{`, so that the parser rejects it later.
pub fn scan(mut rest: &str) -> Vec<Piece<'_>> {
    let mut pieces = Vec::new();
    let mut line = 1;
    while let Some((text, after)) = rest.split_once("{{") {
        let first_line = line + text.matches('\n').count();
        let Some(end) = find_end(after) else {
            pieces.extend([Piece::Text(text), Piece::Action(first_line, "{{")]);
            return pieces;
        };

        let mut action = &after[..end];
        let mut before = text;
        let mut next = &after[end + 2..];
        if let Some(body) = action
            .strip_prefix('-')
            .filter(|body| body.starts_with(SPACE))
        {
            action = body;
            before = text.trim_end_matches(SPACE);
        }
        if let Some(body) = action
            .strip_suffix('-')
            .filter(|body| body.ends_with(SPACE))
        {
            action = body;
            next = next.trim_start_matches(SPACE);
        }

        let taken = &after[..after.len() - next.len()];
        pieces.extend([
            Piece::Text(before),
            Piece::Trimmed(&text[before.len()..]),
            Piece::Action(first_line, action.trim()),
            Piece::Trimmed(&taken[end + 2..]),
        ]);
        line = first_line + taken.matches('\n').count();
        rest = next;
    }

    pieces.push(Piece::Text(rest));
    pieces.retain(|piece| !matches!(piece, Piece::Text("")));
    pieces
}

/// Returns the offset of the `}}` that closes a Go template action, `{{ ... }}`. Ignores any `}}`
/// inside a quoted string or a comment.
fn find_end(text: &str) -> Option<usize> {
    let comment = text.trim_start_matches(['-', ' ', '\t', '\n']);
    if comment.starts_with("/*") {
        let inside = text.find("*/")?;
        return text[inside..].find("}}").map(|end| inside + end);
    }

    let mut quote = None;
    let mut letters = text.char_indices();
    while let Some((at, letter)) = letters.next() {
        match quote {
            Some(mark) if letter == mark => quote = None,
            Some('`') => {}
            Some(_) if letter == '\\' => {
                letters.next();
            }
            Some(_) => {}
            None if matches!(letter, '"' | '\'' | '`') => quote = Some(letter),
            None if text[at..].starts_with("}}") => return Some(at),
            None => {}
        }
    }
    None
}
