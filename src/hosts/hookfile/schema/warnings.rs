//! Finds the risky settings of a valid hook. This module does no I/O.

use super::file::Hook;

/// A warning about one setting of a hook. Its text quotes no value other than a watched key.
pub struct SettingWarning {
    /// The position of the item in [`Hook::list_dests`], or `None` for a setting of the hook.
    pub template: Option<usize>,
    pub setting: &'static str,
    pub text: String,
}

impl Hook {
    /// Returns the warnings about settings that work as they are written, but are risky.
    pub fn list_warnings(&self) -> Vec<String> {
        let warnings = self.list_setting_warnings().into_iter();
        warnings.map(|warning| warning.text).collect()
    }

    /// Returns the same warnings, each with its setting.
    pub fn list_setting_warnings(&self) -> Vec<SettingWarning> {
        let mut warnings =
            Vec::from_iter(self.warn_of_waiting_balancer().map(|text| SettingWarning {
                template: None,
                setting: "after",
                text,
            }));

        // A host refuses no service, because a site has no `strict: false`.
        if self.site.is_some() {
            warnings.extend(self.list_value_mistakes());
        }
        warnings
    }

    fn warn_of_waiting_balancer(&self) -> Option<String> {
        if self.after.is_empty() || !self.is_balancer() || !self.turn.may_follow {
            return None;
        }
        Some(String::from(
            "with `after`, this hook applies no announcement while it waits, so a failed backend keeps its traffic; \
             render the backends in a hook without `after`",
        ))
    }

    /// Returns whether the hook watches announcements, and applies them without a turn.
    fn is_balancer(&self) -> bool {
        let mut keys = self.more_keys.iter().chain([&self.key]);
        let follows_services =
            keys.any(|key| key.trim_start_matches('/').split('/').next() == Some("services"));
        follows_services && !self.takes_turns_for_expiring_keys()
    }

    /// Returns the names in `services` that should already exist on a host; none without turns.
    /// Omits a service whose unit file this hook writes, because it may not exist yet.
    pub fn list_expected_services(&self) -> Vec<String> {
        // A site generates the announcer of its unit, so the two cannot disagree.
        if !self.takes_turns() || self.site.is_some() {
            return Vec::new();
        }

        let writes_unit = |name: &str| {
            let unit = format!("{}.service", name.trim_end_matches(".service"));
            self.list_dests().any(|dest| dest.ends_with(&unit))
        };
        let names = self.turn.services.iter().flatten();
        names.filter(|name| !writes_unit(name)).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::super::file::parse;

    #[test]
    fn a_balancer_should_not_wait_for_another_hook() {
        for (key, rest, expected) in [
            ("/services/web", "after: [tls]", "after"),
            ("/services/web", "after: [tls]\nfollower: false", ""),
            ("/a", "after: [tls]", ""),
        ] {
            let text = format!("key: {key}\ntemplates: [{{inline: x, dest: /a}}]\n{rest}");
            let warnings = parse(&text).expect(&text).list_setting_warnings();
            let settings = Vec::from_iter(warnings.iter().map(|warning| warning.setting));
            assert_eq!(settings.join(" "), expected, "{text}");
        }
    }
}
