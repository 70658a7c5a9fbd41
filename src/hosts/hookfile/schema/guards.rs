//! The guards that a hook gets without writing them: a rollback, and turns. This module does no I/O.
//!
//! [`Hook::rolls_back`] and [`Hook::at_once`] hold only what is written, because they are part of the
//! hook's identity, and because an implied guard spares expiring keys while a written one does not.

use super::file::Hook;

impl Hook {
    /// Returns whether a failure rolls back although the hook has no `on-failure`.
    pub fn implies_rollback(&self) -> bool {
        let can_fail = self.turn.unit_action.is_some() || self.verify.is_some();
        can_fail && self.has_files() && !self.guards.has_on_failure && self.site.is_none()
    }

    /// Returns whether hosts take turns although the hook has no `rollout`.
    pub fn implies_turns(&self) -> bool {
        let has_rollout = self.at_once.is_some() || self.guards.declines_turns;
        (self.restarts_units() || self.verify.is_some()) && !has_rollout && self.site.is_none()
    }

    /// Returns whether the hook takes turns on a host that can take them.
    pub fn takes_turns(&self) -> bool {
        self.at_once.is_some() || self.implies_turns()
    }
}

#[cfg(test)]
mod tests {
    use crate::schema::file::parse;

    const FILE: &str = "templates: [{inline: x, dest: /a}]";

    #[test]
    fn guards_are_implied_by_what_can_fail_unless_the_hook_chooses_itself() {
        for (files, settings, rollback, turns) in [
            (FILE, "command: load", false, false),
            (FILE, "reload: app", true, false),
            (FILE, "restart: app", true, true),
            (FILE, "verify: ping", true, true),
            ("", "restart: app", false, true),
            ("", "reload: app", false, false),
            (FILE, "verify: ping\non-failure: continue", false, true),
            (FILE, "verify: ping\non-failure: stop", false, true),
            (FILE, "verify: ping\non-failure: rollback", false, true),
            (FILE, "verify: ping\nrollout: false", true, false),
            (FILE, "verify: ping\nrollout: {at-once: 2}", true, false),
        ] {
            let text = format!("key: /a\n{files}\n{settings}");
            let hook = parse(&text).expect(&text);
            let implied = (hook.implies_rollback(), hook.implies_turns());
            assert_eq!(implied, (rollback, turns), "{text}");
        }
    }

    #[test]
    fn the_default_of_0_8_0_in_writing_leaves_the_identity_alone() {
        let to_identity = |rest: &str| {
            let hook = parse(&format!("key: /a\n{FILE}\nverify: ping\n{rest}"));
            hook.expect("a hook").to_identity()
        };
        assert_eq!(to_identity("on-failure: continue"), to_identity(""));
        assert!(to_identity("").contains("rolls_back: false"));
        assert!(to_identity("").contains("at_once: None"));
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
