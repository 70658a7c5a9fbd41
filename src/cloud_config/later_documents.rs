//! Finds security settings after the first YAML document of a text, which is the only one that is applied.

use crate::config::sources::protection;
use crate::util::user_file::strip_comment;
use crate::yaml::report::{Position, Report};

/// Reports each such setting. It reads lines, since a stray `---` rarely leaves valid YAML below it.
pub(super) fn check(text: &str, report: &mut Report) {
    let lines = text.lines().map(strip_comment).zip(1_usize..);
    let later = lines
        .filter(|(line, _)| !line.trim().is_empty() && !line.starts_with('%'))
        // The first document may begin with a marker.
        .skip(1)
        .skip_while(|(line, _)| !is_marker(line));
    let (mut top, mut is_foreign) = (usize::MAX, false);
    for (line, number) in later {
        let indent = line.len() - line.trim_start().len();
        let is_top = indent <= top;
        top = if is_marker(line) {
            usize::MAX
        } else {
            top.min(indent)
        };
        // The sections of other tools have keys such as `tls` too.
        is_foreign = (is_top || is_foreign)
            && !["coreos:", "etcd:", "etcd2:"]
                .iter()
                .any(|key| line.contains(key));
        let key = protection::find_key(line)
            .filter(|key| !is_foreign || is_top && line.trim_start().starts_with(*key));
        if key.or(protection::find_variable(line)).is_some() || line.contains("/credstore/etcd.") {
            let message = "only the first YAML document is used, and a security setting is never ignored; remove the --- above this line";
            report.error(Position::line(number), message);
        }
    }
}

fn is_marker(line: &str) -> bool {
    matches!(line.split([' ', '\t']).next(), Some("---" | "..."))
}
