//! Checks the `%` specifiers of a unit, which systemd also expands inside quotes.

use oxetcd_base::util::unit_file::{Directive, list_directives};

use super::{HostFile, Problem};
use crate::Check;

/// The specifiers of systemd 263. Any other letter or digit after `%` is an error, and other characters stay.
const KNOWN: &str = "ABCDEGHIJLMNPRSTUVWYabcdfghijlmnopqrstuvwy";

/// The specifiers that become an absolute path.
const PATHS: &str = "CDELSTVYdfhty";

/// The specifiers that few units use, but that are common in the formats of `printf` and `date`.
const UNUSUAL: &str = "ABMRWcrs";

/// The settings with text for a program, which may have a `%` of its own.
const TEXTS: &str = "Environment Exec ExecCondition ExecReload ExecStart ExecStartPost ExecStartPre ExecStop \
                     ExecStopPost ExecStopPre HealthCmd PodmanArgs StandardInputText";

/// Further common settings in which systemd expands specifiers.
const OTHERS: &str = "After Before BindPaths BindReadOnlyPaths BindsTo CacheDirectory ConfigurationDirectory Conflicts \
                      Description Documentation EnvironmentFile Group ListenDatagram ListenStream LoadCredential \
                      LogExtraFields LogsDirectory OnFailure Options PIDFile PartOf Requires RootDirectory \
                      RuntimeDirectory StandardError StandardOutput StateDirectory SyslogIdentifier User Wants What \
                      Where WorkingDirectory";

pub(super) fn check<'a>(file: &'a HostFile<'a>) -> Vec<Problem<'a>> {
    let mut problems = Vec::new();
    for Directive {
        line, name, value, ..
    } in list_directives(file.text)
    {
        let is_in = |names: &str| names.split(' ').any(|known| known == name);
        if !is_in(TEXTS) && !is_in(OTHERS) {
            continue;
        }

        let specifiers = list_specifiers(&value);
        if let Some(invalid) = specifiers.iter().find(|found| !found.is_known()) {
            let message = format!(
                "{name}: systemd rejects the value, because %{} is no specifier; write %% for each literal %",
                invalid.letter
            );
            // A unit works without the settings that only describe it.
            let check = if is_in("Description Documentation") {
                Check::DoubtfulSpecifier
            } else {
                Check::InvalidSpecifier
            };
            problems.push(file.report(check, line, message));
        } else if is_in(TEXTS)
            && let Some(doubtful) = specifiers.iter().find(|found| found.looks_literal())
        {
            let message = format!(
                "{name}: systemd replaces the specifier %{}; write %% for each literal %",
                doubtful.letter
            );
            problems.push(file.report(Check::DoubtfulSpecifier, line, message));
        }
    }
    problems
}

struct Specifier<'a> {
    before: &'a str,
    letter: char,
    after: &'a str,
}

impl Specifier<'_> {
    fn is_known(&self) -> bool {
        KNOWN.contains(self.letter)
    }

    /// Returns whether the expansion would make little sense in this place.
    fn looks_literal(&self) -> bool {
        let is_word = |letter: char| letter.is_ascii_alphanumeric();
        let splits_word = self.after.starts_with(is_word) && !"iI".contains(self.letter);
        let is_path_in_word = PATHS.contains(self.letter) && self.before.ends_with(is_word);
        let is_date_format = self.before.ends_with(" +");

        UNUSUAL.contains(self.letter) || splits_word || is_path_in_word || is_date_format
    }
}

fn list_specifiers(value: &str) -> Vec<Specifier<'_>> {
    let mut specifiers = Vec::new();
    let mut letters = value.char_indices();

    while let Some((at, sign)) = letters.next() {
        if sign == '%'
            && let Some((_, letter)) = letters.next()
            && letter.is_ascii_alphanumeric()
        {
            specifiers.push(Specifier {
                before: &value[..at],
                letter,
                after: letters.as_str(),
            });
        }
    }
    specifiers
}
