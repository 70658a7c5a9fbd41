//! A hook's guards: a rollback, and turns. A default means the same whether or not the hook writes it,
//! so only this module and the hook's identity know what is written. This module does no I/O.

use super::field::OnFailure;
use super::file::Hook;
use super::written_guards::Rollout;

impl Hook {
    /// Returns whether a failure restores the last good files.
    pub fn rolls_back(&self) -> bool {
        match self.guards.on_failure {
            Some(action) => action == OnFailure::Rollback,
            // A site writes all guards of its hooks.
            None => self.has_files() && self.site.is_none(),
        }
    }

    /// Returns the number of hosts that may apply a change concurrently, or `None` if they take no turns.
    pub fn at_once(&self) -> Option<u32> {
        if let Some(rollout) = self.guards.rollout {
            return rollout.to_at_once();
        }

        let may_interrupt_service = self.restarts_units() || self.verify.is_some();
        (may_interrupt_service && self.site.is_none()).then_some(1)
    }

    /// Returns whether the hook takes turns on a host that can take them.
    pub fn takes_turns(&self) -> bool {
        self.at_once().is_some()
    }

    /// Returns whether a change of expiring keys waits for a turn too. A site's keys are all settings,
    /// because its balancers follow their backends apart from those keys.
    pub fn takes_turns_for_expiring_keys(&self) -> bool {
        match self.guards.rollout {
            Some(Rollout::Turns { expiring_keys, .. }) => expiring_keys || self.site.is_some(),
            Some(Rollout::Declined) | None => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::schema::file::parse;

    const FILE: &str = "templates: [{inline: x, dest: /a}]";

    #[test]
    fn a_written_default_means_what_the_default_means() {
        #[rustfmt::skip]
        let cases = [
            (FILE, "", true, None, false),
            (FILE, "on-failure: rollback", true, None, false),
            (FILE, "command: load", true, None, false),
            (FILE, "reload: app", true, None, false),
            (FILE, "restart: app", true, Some(1), false),
            (FILE, "verify: ping", true, Some(1), false),
            ("", "restart: app", false, Some(1), false),
            ("", "reload: app", false, None, false),
            (FILE, "verify: ping\non-failure: continue", false, Some(1), false),
            (FILE, "verify: ping\non-failure: stop", false, Some(1), false),
            (FILE, "verify: ping\non-failure: rollback", true, Some(1), false),
            (FILE, "verify: ping\nrollout: false", true, None, false),
            (FILE, "verify: ping\nrollout: {at-once: 2}", true, Some(2), false),
            (FILE, "rollout: {expiring-keys: false}", true, Some(1), false),
            (FILE, "rollout: {expiring-keys: true}", true, Some(1), true),
            (FILE, "rollout: {at-once: 2, expiring-keys: true}", true, Some(2), true),
        ];
        for (files, settings, rollback, at_once, expiring_keys) in cases {
            let text = format!("key: /a\n{files}\n{settings}");
            let hook = parse(&text).expect(&text);
            assert_eq!(hook.rolls_back(), rollback, "{text}");
            assert_eq!(hook.at_once(), at_once, "{text}");
            assert_eq!(hook.takes_turns_for_expiring_keys(), expiring_keys);
        }
    }

    #[test]
    fn a_default_has_no_part_in_the_identity() {
        let to_identity = |rest: &str| {
            let hook = parse(&format!("key: /a\n{FILE}\nverify: ping\n{rest}"));
            hook.expect("a hook").to_identity()
        };
        assert_eq!(to_identity("on-failure: continue"), to_identity(""));
        assert!(to_identity("").contains("rolls_back: false"));
        assert!(to_identity("").contains("at_once: None"));
        assert!(!to_identity("rollout: {at-once: 1}").contains("expiring"));
    }

    #[test]
    fn a_minimum_needs_turns() {
        for (settings, is_valid) in [
            ("restart: app", true),
            ("reload: app", false),
            ("restart: app\nrollout: false", false),
        ] {
            let text = format!("key: /a\nmin-healthy: 2\n{settings}");
            assert_eq!(parse(&text).is_ok(), is_valid, "{text}");
        }
    }
}
