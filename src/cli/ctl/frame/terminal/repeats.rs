//! Shortens the quoted output of a failed step.

/// Replaces each run of equal lines with one line and a count. A service often logs the same line
/// for each health check, which would push the cause off the screen.
pub(crate) fn fold_repeats(text: &str) -> Vec<String> {
    let lines = Vec::from_iter(text.lines());
    let mut folded = Vec::new();

    for run in lines.chunk_by(|left, right| left == right) {
        let line = run[0];
        if run.len() == 1 || line.trim_matches([' ', '|']).is_empty() {
            folded.push(line.to_owned());
        } else {
            folded.push(format!("{line}  ({} times)", run.len()));
        }
    }
    folded
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_adjacent_lines_with_text_are_counted() {
        assert_eq!(
            fold_repeats("a\nb\nb\nb\n| \n| \na"),
            ["a", "b  (3 times)", "| ", "a"]
        );
    }
}
