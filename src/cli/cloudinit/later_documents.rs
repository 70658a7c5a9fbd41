//! Finds security settings that would be ignored because only the first YAML document of a file is applied.

use oxetcd_base::util::user_file::strip_comment;
use oxetcd_base::yaml::report::{Position, Report};
use oxetcd_system::config::sources::protection;

/// Reports security settings that would be ignored because they come after the first YAML document.
/// Scans the text line by line, because the text after a stray `---` is rarely valid YAML.
pub(super) fn check(text: &str, report: &mut Report) {
    let mut top = usize::MAX;
    let mut is_foreign = false;
    for (line, number) in list_lines(text) {
        let indent = line.len() - line.trim_start().len();
        let is_top = indent <= top;
        top = if is_marker(line) {
            usize::MAX
        } else {
            top.min(indent)
        };

        // Track whether the line is in another tool's section, so that a key such as that tool's
        // `tls` is not reported as a security setting of etcd.
        let starts_etcd_section = ["coreos:", "etcd:", "etcd2:"]
            .iter()
            .any(|key| line.contains(key));
        is_foreign = (is_top || is_foreign) && !starts_etcd_section;

        let key = protection::find_key(line)
            .filter(|key| !is_foreign || is_top && line.trim_start().starts_with(*key));
        if key.or(protection::find_variable(line)).is_some() || line.contains("/credstore/etcd.") {
            let message = "only the first YAML document is used, and a security setting is never ignored; remove the --- above this line";
            report.error(Position::line(number), message);
        }
    }
}

/// Returns the lines after the first YAML document, without comments and with their numbers.
pub(super) fn list_lines(text: &str) -> impl Iterator<Item = (&str, usize)> {
    let lines = text.lines().map(strip_comment).zip(1_usize..);
    lines
        .filter(|(line, _)| !line.trim().is_empty() && !line.starts_with('%'))
        // Skip the first line, because a `---` there starts the first document.
        .skip(1)
        .skip_while(|(line, _)| !is_marker(line))
}

fn is_marker(line: &str) -> bool {
    matches!(line.split([' ', '\t']).next(), Some("---" | "..."))
}
