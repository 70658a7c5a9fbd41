//! The log lines of the commands that run or render hooks.

use oxetcd_base::yaml::report::escape_controls;
use oxetcd_system::host::stderr;

/// Prints a log line to stderr, prefixed with the hook's name if one is given.
pub(crate) fn print_line(hook: Option<&str>, text: &str) {
    // Escape control characters, because the text may quote keys and values.
    let text = escape_controls(text);
    let hook = hook.map(|name| format!("{name}: ")).unwrap_or_default();
    stderr::line(format_args!("etcdctl: {hook}{text}"));
}
