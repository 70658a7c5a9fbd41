//! The texts and the actions of a Go template.

/// White space, as trim markers remove it.
const SPACE: [char; 4] = [' ', '\t', '\r', '\n'];

/// A part of a template.
pub(super) enum Piece<'t> {
    Text(&'t str),
    /// White space that a trim marker removes.
    Trimmed(&'t str),
    /// The line, and the text between `{{` and `}}` without trim markers and surrounding spaces.
    Action(usize, &'t str),
}

/// Splits a template. An action without an end keeps its `{{`, so that it cannot be parsed.
pub(super) fn scan(mut rest: &str) -> Vec<Piece<'_>> {
    let (mut pieces, mut line) = (Vec::new(), 1);
    while let Some((text, after)) = rest.split_once("{{") {
        let first_line = line + text.matches('\n').count();
        let Some(end) = find_end(after) else {
            pieces.extend([Piece::Text(text), Piece::Action(first_line, "{{")]);
            return pieces;
        };
        let (mut action, mut before, mut next) = (&after[..end], text, &after[end + 2..]);
        if let Some(body) = action
            .strip_prefix('-')
            .filter(|body| body.starts_with(SPACE))
        {
            (action, before) = (body, text.trim_end_matches(SPACE));
        }
        if let Some(body) = action
            .strip_suffix('-')
            .filter(|body| body.ends_with(SPACE))
        {
            (action, next) = (body, next.trim_start_matches(SPACE));
        }
        let taken = &after[..after.len() - next.len()];
        pieces.extend([
            Piece::Text(before),
            Piece::Trimmed(&text[before.len()..]),
            Piece::Action(first_line, action.trim()),
            Piece::Trimmed(&taken[end + 2..]),
        ]);
        (line, rest) = (first_line + taken.matches('\n').count(), next);
    }
    pieces.push(Piece::Text(rest));
    pieces.retain(|piece| !matches!(piece, Piece::Text("")));
    pieces
}

/// Returns the end of an action: `}}` outside of quotes and of a comment.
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
