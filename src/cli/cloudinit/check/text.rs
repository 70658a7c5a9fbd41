//! String validation that several sections of a cloud-config share.

/// Returns whether `text` has no control characters, and so is safe as a line of a file or a command argument.
pub(super) fn is_line(text: &str) -> bool {
    !text.chars().any(char::is_control)
}
