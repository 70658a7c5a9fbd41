//! The depth of brackets, measured before parsing: the parser's time grows with the depth times the length.

/// Maximum depth of nested brackets.
pub(super) const BRACKETS_MAX: usize = 200;

/// Returns the line where brackets exceed the maximum depth. Those in block scalars, quotes and comments are text.
pub(super) fn find_deep_nesting(text: &str) -> Option<usize> {
    let mut depth = 0;
    // The least indentation of the current block scalar, and whether its first line is still to come.
    let mut block = None;
    for (index, line) in text.lines().enumerate() {
        let Some(indentation) = line.find(|letter| letter != ' ') else {
            continue;
        };
        if let Some((least, is_first)) = block.take()
            && indentation >= least
        {
            block = Some((if is_first { indentation } else { least }, false));
            continue;
        }
        let content = count_brackets(line, &mut depth);
        if depth > BRACKETS_MAX {
            return Some(index + 1);
        }
        let last = content.split_whitespace().next_back().unwrap_or_default();
        if depth == 0 && last.starts_with(['|', '>']) && last.len() <= 3 {
            block = Some((indentation + 1, true));
        }
    }
    None
}

/// Updates `depth` until it exceeds the maximum, and returns the line without its comment.
fn count_brackets<'l>(line: &'l str, depth: &mut usize) -> &'l str {
    let (bytes, mut at, mut before) = (line.as_bytes(), 0, b' ');
    while let Some(&byte) = bytes.get(at).filter(|_| *depth <= BRACKETS_MAX) {
        let starts_token = b" \r\t[{,:?-".contains(&before);
        match byte {
            b'[' | b'{' if starts_token => *depth += 1,
            b']' | b'}' => *depth = depth.saturating_sub(1),
            b'#' if before.is_ascii_whitespace() => return &line[..at],
            b'"' | b'\'' if starts_token => {
                at += memchr::memchr(byte, &bytes[at + 1..]).map_or(0, |length| length + 1);
            }
            _ => {}
        }
        (at, before) = (at + 1, byte);
    }
    line
}
