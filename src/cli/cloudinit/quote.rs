//! Quotes values so that systemd reads them back unchanged.
//!
//! `Environment=` (see systemd.exec(5)) takes optionally quoted words with C escapes, and expands
//! specifiers such as `%H`. `EnvironmentFile=` uses shell quoting, and expands no specifiers.

/// Maximum length of an assignment `NAME=VALUE`, in bytes. This is the kernel's limit
/// (`MAX_ARG_STRLEN` in execve(2)), so a service with a longer assignment would not start.
const ASSIGNMENT_BYTES_MAX: usize = 128 * 1024 - 1;

/// The reason why an environment variable cannot hold a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum UnfitValue {
    /// The value contains a NUL byte, which would terminate it.
    #[error("contains a NUL byte")]
    Nul,
    /// The value contains a code point such as U+FFFE, which systemd treats as invalid UTF-8.
    #[error("contains the noncharacter U+{:04X}, and systemd ignores such values", u32::from(*.0))]
    Noncharacter(char),
    /// The assignment `NAME=VALUE` is longer than the kernel allows.
    #[error("is longer than {ASSIGNMENT_BYTES_MAX} bytes including its name")]
    TooLong,
}

/// Returns why an environment variable cannot hold `value`, or `None` if it can.
pub(crate) fn find_unfit(name: &str, value: &str) -> Option<UnfitValue> {
    if value.contains('\0') {
        return Some(UnfitValue::Nul);
    }
    if let Some(c) = value.chars().find(|c| is_noncharacter(*c)) {
        return Some(UnfitValue::Noncharacter(c));
    }
    (name.len() + 1 + value.len() > ASSIGNMENT_BYTES_MAX).then_some(UnfitValue::TooLong)
}

/// Returns whether `c` is a Unicode noncharacter, which systemd treats as invalid UTF-8.
fn is_noncharacter(c: char) -> bool {
    let code = u32::from(c);
    (0xfdd0..=0xfdef).contains(&code) || code & 0xfffe == 0xfffe
}

/// Formats an `Environment=` line for a unit's `[Service]` section.
pub(crate) fn environment_line(name: &str, value: &str) -> String {
    format!("Environment={}", word(&format!("{name}={value}")))
}

/// Quotes and escapes `text` as a single word of a systemd unit setting.
pub(crate) fn word(text: &str) -> String {
    let mut line = String::from("\"");
    for c in text.chars() {
        match c {
            '"' => line.push_str("\\\""),
            '\\' => line.push_str("\\\\"),
            '%' => line.push_str("%%"),
            '\n' => line.push_str("\\n"),
            '\t' => line.push_str("\\t"),
            '\r' => line.push_str("\\r"),
            '\0'..='\x1f' | '\x7f' => line.push_str(&format!("\\x{:02x}", u32::from(c))),
            _ => line.push(c),
        }
    }
    line.push('"');
    line
}

/// Formats one assignment for an `EnvironmentFile=`, quoting the value if necessary.
pub(crate) fn file_line(name: &str, value: &str) -> String {
    let is_unquoted = |byte: u8| byte.is_ascii_alphanumeric() || b"_-.:/,=@%+[]~^".contains(&byte);
    if value.bytes().all(is_unquoted) {
        return format!("{name}={value}");
    }

    let mut line = format!("{name}=\"");
    for c in value.chars() {
        if matches!(c, '"' | '\\' | '`' | '$') {
            line.push('\\');
        }
        line.push(c);
    }
    line.push('"');
    line
}

/// Quotes `text` like Go's `%q`, which is how coreos-cloudinit passed a user's full name to useradd(8).
pub(crate) fn go_quoted(text: &str) -> String {
    let mut quoted = String::from("\"");
    for c in text.chars() {
        match c {
            '"' => quoted.push_str("\\\""),
            '\\' => quoted.push_str("\\\\"),
            '\x07' => quoted.push_str("\\a"),
            '\x08' => quoted.push_str("\\b"),
            '\x0c' => quoted.push_str("\\f"),
            '\n' => quoted.push_str("\\n"),
            '\r' => quoted.push_str("\\r"),
            '\t' => quoted.push_str("\\t"),
            '\x0b' => quoted.push_str("\\v"),
            '\0'..='\x1f' | '\x7f' => quoted.push_str(&format!("\\x{:02x}", u32::from(c))),
            _ => quoted.push(c),
        }
    }
    quoted.push('"');
    quoted
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn special_characters_of_environment_are_escaped() {
        let line = |value: &str| environment_line("A", value);
        assert_eq!(line("plain value"), "Environment=\"A=plain value\"");
        assert_eq!(line("100%"), "Environment=\"A=100%%\"");
        assert_eq!(line("\" \"B=1"), "Environment=\"A=\\\" \\\"B=1\"");
        assert_eq!(
            line("a\nB=\\\t\u{7}\u{7f}"),
            "Environment=\"A=a\\nB=\\\\\\t\\x07\\x7f\""
        );
        assert_eq!(line("$HOME ü"), "Environment=\"A=$HOME ü\"");
    }

    #[test]
    fn values_of_environment_files_are_quoted_if_needed() {
        assert_eq!(
            file_line("A", "http://10.0.0.1:4001"),
            "A=http://10.0.0.1:4001"
        );
        assert_eq!(
            file_line("A", "a \"b\" $c `d` \\"),
            "A=\"a \\\"b\\\" \\$c \\`d\\` \\\\\""
        );
        assert_eq!(file_line("A", "a\nb"), "A=\"a\nb\"");
    }

    #[test]
    fn values_that_a_variable_cannot_have_are_found() {
        assert_eq!(find_unfit("A", "x%\"\\\n"), None);
        assert!(find_unfit("A", "a\0").is_some());
        assert!(find_unfit("A", "\u{fffe}").is_some());
        assert!(find_unfit("A", "\u{fdd0}").is_some());
        assert!(find_unfit("A", "\u{1ffff}").is_some());
        assert_eq!(find_unfit("A", &"x".repeat(ASSIGNMENT_BYTES_MAX - 2)), None);
        assert!(find_unfit("A", &"x".repeat(ASSIGNMENT_BYTES_MAX - 1)).is_some());
    }

    #[test]
    fn full_names_are_quoted_like_go() {
        assert_eq!(go_quoted("El Roy, \"ops\""), "\"El Roy, \\\"ops\\\"\"");
        assert_eq!(go_quoted("ü\u{1b}"), "\"ü\\x1b\"");
    }
}
