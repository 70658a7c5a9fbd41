//! Warnings about the text of a valid hook file. This module does no I/O.

use super::file::Hook;

impl Hook {
    /// Returns all warnings about the hook. Add new warnings here, because the `warnings` field is part of the hook's digest
    /// and must stay stable across releases.
    pub(crate) fn list_warnings(&self) -> Vec<String> {
        let mut warnings: Vec<String> = self.warnings.iter().copied().map(String::from).collect();

        let variables: Vec<String> = self
            .environment
            .iter()
            .map(|(_, value)| value.clone())
            .collect();
        let settings = [
            ("`command`", Some(&self.words)),
            ("`verify`", self.verify.as_ref()),
            ("the hook-level `check`", self.files.check.as_ref()),
            ("`environment`", Some(&variables)),
        ];

        for (name, texts) in settings {
            let has_placeholder = |text: &String| text.replace(' ', "").contains("{{path}}");
            if texts.is_some_and(|texts| texts.iter().any(has_placeholder)) {
                warnings.push(format!(
                    "{{{{path}}}} stays literal in {name}, because only the `check` of a template replaces it; write the file's path instead"
                ));
            }
        }
        warnings
    }
}
