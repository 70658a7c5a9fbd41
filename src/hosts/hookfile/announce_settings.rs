//! The settings of an announcer. Each can be given as an argument, an environment variable or a key of `coreos.announce`.

use std::ops::RangeInclusive;

use oxetcd_base::util::user_file::strip_comment;

const PREFIX: &str = "ETCD_ANNOUNCE_";

/// The valid range of the TTL, the check interval and the check timeout, in seconds.
pub const SECONDS: RangeInclusive<u64> = 1..=366 * 24 * 60 * 60;

/// The valid range of `stop-delay`, in seconds.
pub const DELAYS: RangeInclusive<u64> = 0..=3600;

/// The valid range of `check-failures` and `check-successes`.
pub const CHECKS: RangeInclusive<u64> = 1..=1000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Text,
    Api,
    Boolean,
    /// A duration in seconds, within the range [`SECONDS`].
    Seconds,
    /// A duration in seconds, within the range [`DELAYS`]. Unlike `Seconds`, it can be zero.
    Delay,
    /// A count of health checks, within the range [`CHECKS`].
    Checks,
}

/// The argument name and type of each setting. `unit` is omitted, because `etcd-announce@.service` sets it.
pub const SETTINGS: [(&str, Kind); 14] = [
    ("key", Kind::Text),
    ("value", Kind::Text),
    ("api", Kind::Api),
    ("ttl", Kind::Seconds),
    ("check", Kind::Text),
    ("check-interval", Kind::Seconds),
    ("check-timeout", Kind::Seconds),
    ("check-failures", Kind::Checks),
    ("check-successes", Kind::Checks),
    ("primary", Kind::Text),
    ("stop-delay", Kind::Delay),
    ("redundant", Kind::Boolean),
    ("ephemeral", Kind::Boolean),
    ("ignore-drain", Kind::Boolean),
];

/// Returns the environment variable for a setting, such as `ETCD_ANNOUNCE_REDUNDANT` for
/// `redundant`.
pub fn variable(name: &str) -> String {
    let name = name.replace('-', "_").to_ascii_uppercase();
    format!("{PREFIX}{name}")
}

/// Returns a warning if the value of a variable seems to end in a comment. systemd has no trailing comments: it reads
/// `A=b # c` as `b # c`, and `A="b" # c` as `b# c`.
pub fn warn_of_comment(name: &str, value: &str) -> Option<String> {
    let content = strip_comment(value);
    // Allow ` # comment` in a command, because the shell that runs the command ignores it.
    let is_command = name == variable("check") || name == variable("primary");
    let has_spaced_comment = content != value && !is_command;
    let has_comment = (has_spaced_comment || content.contains("# ")) && !value.contains('\n');
    has_comment.then(|| comment_warning(name))
}

/// Returns a warning if a line of an environment file ends in a comment. A quoted `#` is not a comment.
pub fn warn_of_comment_in_line(line: &str) -> Option<String> {
    let (name, value) = line.trim().split_once('=')?;
    let name = name.trim();
    if !name.starts_with(PREFIX) {
        return None;
    }

    let text = value.trim_start();
    let Some(quote) = text.chars().next().filter(|c| matches!(c, '"' | '\'')) else {
        return warn_of_comment(name, value);
    };
    let (_, rest) = text.get(1..)?.rsplit_once(quote)?;
    rest.contains('#').then(|| comment_warning(name))
}

fn comment_warning(name: &str) -> String {
    format!(
        "{name} includes the # and the text after it; if that is a comment, move it to a line of its own"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trailing_comment_is_found() {
        for (name, value, has_comment) in [
            ("value", "10.0.0.5:8080  # web", true),
            ("value", "10.0.0.5:8080\t#web", true),
            ("value", "10.0.0.5:8080# web", true),
            ("key", "/services/a # web", true),
            ("check", "curl -fs localhost# web", true),
            ("check", "curl -fs localhost # web # 2", false),
            ("value", "http://10.0.0.5/#top", false),
            ("value", "# a file\nport=80\n", false),
        ] {
            let warning = warn_of_comment(&variable(name), value);
            assert_eq!(warning.is_some(), has_comment, "{value}");
        }
        for (line, has_comment) in [
            ("ETCD_ANNOUNCE_TTL = 10 # seconds", true),
            ("ETCD_ANNOUNCE_VALUE=\"a\" #web", true),
            ("ETCD_ANNOUNCE_VALUE='a # b'", false),
            ("# ETCD_ANNOUNCE_VALUE=a # b", false),
        ] {
            let warning = warn_of_comment_in_line(line);
            assert_eq!(warning.is_some(), has_comment, "{line}");
        }
    }
}
