//! Finds likely mistakes in a hook file that is otherwise valid. This module does no I/O.

use super::file::Hook;

impl Hook {
    /// Returns all warnings about the hook.
    ///
    /// Add new kinds of warning here, not to the `warnings` field. The field is hashed into the
    /// hook's digest, so a new warning there would make an unchanged hook look edited after an
    /// upgrade.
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

    /// Returns the names in `services` that should already exist on a host; none without `rollout`.
    /// Omits a service whose unit file this hook writes, because it may not exist yet.
    pub(crate) fn list_expected_services(&self) -> Vec<String> {
        if self.at_once.is_none() {
            return Vec::new();
        }

        let writes_unit = |name: &str| {
            let unit = format!("{}.service", name.trim_end_matches(".service"));
            self.templates
                .iter()
                .any(|template| template.dest.ends_with(&unit))
        };
        let names = self.turn.services.iter().flatten();
        names.filter(|name| !writes_unit(name)).cloned().collect()
    }
}
