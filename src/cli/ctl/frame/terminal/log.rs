//! The log lines of the commands that run or render hooks.

use oxetcd_base::yaml::report::escape_controls;
use oxetcd_system::host::client_name::adapt_message;
use oxetcd_system::host::log_queue::Stream;
use oxetcd_system::host::stderr;

/// Prints a log line to stderr, prefixed with the hook's name if one is given.
pub(crate) fn print_line(hook: Option<&str>, text: &str) {
    stderr::line(format_line(hook, text));
}

/// Does the same as [`print_line`], but does not wait for a stalled log, which would stop all hooks.
pub(crate) fn queue_line(hook: Option<&str>, text: &str) {
    let line = format_line(hook, text) + "\n";
    Stream::Stderr.write(adapt_message(&line).as_bytes());
}

fn format_line(hook: Option<&str>, text: &str) -> String {
    // Escape control characters, because the text may quote keys and values.
    let text = escape_controls(text);
    let hook = hook.map(|name| format!("{name}: ")).unwrap_or_default();
    format!("etcdctl: {hook}{text}")
}
