//! Describes the commands that a hook writes as scripts of several lines. This module does no I/O.
//!
//! Such a script runs with `sh -e`. That option is no part of the command's words, because hosts
//! store their digest.

use super::file::{Hook, Script};
use super::template::Check;

impl Check {
    /// Returns whether this check of `hook` is a script of several lines.
    pub fn is_script_of(&self, hook: &Hook) -> bool {
        matches!(self, Self::Line(text) if hook.is_script(text))
    }
}

impl Hook {
    /// Returns whether `text` is one of the hook's scripts of several lines.
    pub fn is_script(&self, text: &str) -> bool {
        self.scripts.iter().any(|script| script.text == text)
    }

    /// Returns a note for each script that stops at a failure without saying so itself.
    pub fn describe_scripts(&self) -> Vec<String> {
        let describe = |script: &Script| {
            format!(
                "{} has several lines, so it stops at its first failure; to go on after one, begin it with `set +e`",
                script.name
            )
        };
        let scripts = self.scripts.iter();
        let implied = scripts.filter(|script| !chooses_errexit(&script.text));
        implied.map(describe).collect()
    }
}

/// Returns the text of a command that consists of one text for the shell.
pub fn to_shell_text(words: &[String]) -> Option<&str> {
    match words {
        [shell, flag, text] if shell == "/bin/sh" && flag == "-c" => Some(text),
        _ => None,
    }
}

/// Returns whether a script begins by turning the shell's option `-e` on or off.
fn chooses_errexit(script: &str) -> bool {
    let mut lines = script.lines().map(str::trim);
    let first = lines.find(|line| !line.is_empty() && !line.starts_with('#'));
    let call = first.and_then(|line| line.split([';', '&']).next());

    let is_errexit =
        |word: &str| word == "errexit" || word.starts_with(['-', '+']) && word.contains('e');
    let mut words = call.unwrap_or_default().split_whitespace();
    words.next() == Some("set") && words.any(is_errexit)
}

#[cfg(test)]
mod tests {
    use super::super::file::parse;

    #[test]
    fn only_a_hooks_own_text_of_several_lines_is_a_script() {
        let converted =
            "templates: [{dest: /a, inline: '{% set confd = confd_resource(keys=[]) %}'}]";
        for (settings, scripts, notes) in [
            (r#"command: "a\nb""#, 1, 1),
            (r#"command: "a; b\n""#, 0, 0),
            (r#"command: [/bin/sh, -c, "a\nb"]"#, 0, 0),
            (r##"command: "# c\nset -eu\na\nb""##, 1, 0),
            (r#"command: "set +e\na\nb""#, 1, 0),
            (r#"command: "a\nset +e\nb""#, 1, 1),
            ("reload: a\nverify: \"a\\nb\"\ncheck: \"a\\nb\"", 2, 2),
            (r#"files: [{dest: /a, copy: /a, check: "a\nb"}]"#, 1, 1),
            (&format!("{converted}\ncommand: \"a\\nb\""), 0, 0),
        ] {
            let hook = parse(&format!("key: /a\n{settings}")).expect(settings);
            let found = (hook.scripts.len(), hook.describe_scripts().len());
            assert_eq!(found, (scripts, notes), "{settings}");
        }
    }
}
