//! The digests by which a host notices that some of a hook's settings were edited.
//!
//! Hosts and the cluster store these digests, so their input is a stored format. Add a new setting
//! to a digest only if the hook uses that setting. Otherwise an upgrade would look like an edit.

use oxetcd_base::util::digest::digest;
use oxetcd_hookfile::steps::{has_new_start_command, list_start_commands};
use oxetcd_rollout::host::evidence::Definition;

use super::migrate;
use super::state_file::RenderRecord;
use crate::hook::plan::state::StatePlan;

impl StatePlan {
    /// Returns whether the host has begun to install one of the listed packages, and the service
    /// has not passed with that package since.
    pub(crate) fn has_untried_packages(&self, record: &RenderRecord) -> bool {
        let mut listed = self.hook.packages().iter();
        listed.any(|package| record.site.new_packages.contains(package))
    }

    pub(crate) fn to_definition(&self) -> Definition {
        Definition {
            commands: self.digest_commands(),
            checks: self.digest_checks(),
            limits: self.limits(),
            has_verify: self.verify.is_some(),
            rolls_back: self.rolls_back,
        }
    }

    /// Returns a digest that identifies the change being attempted. It combines `rendered`, the
    /// digest of the rendered files, with the settings that affect success, such as the command.
    pub(crate) fn digest_try(&self, rendered: &str) -> String {
        let mut parts = vec![rendered.as_bytes().to_vec()];
        for spec in [&*self.spec].into_iter().chain(&self.verify) {
            let words = spec.words.iter();
            parts.extend(words.map(|word| word.as_encoded_bytes().to_vec()));
        }

        let variables = self.spec.environment.iter();
        let files = self.files.iter().map(|file| {
            let ids = [file.mode, file.owner.user, file.owner.group];
            let [mode, user, group] = ids.map(|id| id.unwrap_or(u32::MAX));
            format!("{} [{mode}, {user}, {group}]", file.dest.display())
        });
        let mut files = Vec::from_iter(files);
        migrate::add_announcer_item(&mut files, &self.hook);

        let settings = variables
            .map(|(name, value)| format!("{name}={value}"))
            .chain(files)
            .chain(self.spec.user.iter().map(|user| user.account.name.clone()))
            .chain(self.spec.timeout.map(|limit| limit.as_millis().to_string()))
            .chain(
                self.hook
                    .healthy_for
                    .map(|hold| hold.as_millis().to_string()),
            );
        parts.extend(settings.map(String::into_bytes));

        parts.extend(self.digest_prepare().map(String::into_bytes));
        parts.extend(self.hook.packages().iter().cloned().map(String::into_bytes));
        let commands = list_start_commands(&self.hook).into_iter().flatten();
        parts.extend(commands.map(Vec::from));

        let turn = &self.hook.turn;
        if let Some(limit) = turn.verify_timeout {
            parts.push(format!("verify-timeout={}", limit.as_millis()).into_bytes());
        }
        if let Some(names) = &turn.services {
            parts.push(
                format!("services={} withdraw={}", names.join(","), turn.withdraws).into_bytes(),
            );
        }

        digest(parts.iter().map(Vec::as_slice))
    }

    /// Returns a digest of the hook's command, checks, environment and user. It is used to detect
    /// that they were edited since they last succeeded.
    pub(super) fn digest_commands(&self) -> String {
        let words = self.spec.words.iter();
        self.digest_with_checks(
            words
                .map(|word| word.to_string_lossy().into_owned())
                .collect(),
        )
    }

    /// Returns a digest of the hook's checks, environment and user.
    fn digest_checks(&self) -> String {
        self.digest_with_checks(Vec::new())
    }

    fn digest_with_checks(&self, mut parts: Vec<String>) -> String {
        let file_checks = self.files.iter().filter_map(|file| file.check.as_ref());

        parts.extend(file_checks.flat_map(|check| check.command("path")));
        parts.extend(self.hook.files.check.iter().flatten().cloned());

        let variables = self.hook.environment.iter();
        parts.extend(variables.map(|(name, value)| format!("{name}={value}")));
        parts.extend(self.spec.user.iter().map(|user| user.account.name.clone()));
        digest(parts.iter().map(String::as_bytes))
    }

    /// Returns the digest of the text of `prepare`, if the hook has one.
    pub(crate) fn digest_prepare(&self) -> Option<String> {
        let words = self.hook.prepare.as_ref()?;
        Some(digest(words.iter().map(String::as_bytes)))
    }

    /// Returns whether no file may be written before the step `prepare` of a trial.
    pub(crate) fn must_prepare(&self, record: &RenderRecord) -> bool {
        let command = self.digest_prepare();
        self.lacks_owner
            || self.has_untried_packages(record)
            || command.is_some_and(|command| !record.preparation.has_passed(&command))
    }

    /// Returns whether the service has a `before-start` or an `after-start` that has not passed here.
    pub(crate) fn has_untried_start_commands(&self, record: &RenderRecord) -> bool {
        let passed = record.parse_hook();
        let is_inherited =
            record.site.inherited_start_commands == Some(self.digest_start_commands());
        has_new_start_command(passed.as_ref(), &self.hook) && !is_inherited
    }

    pub(super) fn digest_start_commands(&self) -> String {
        let commands = list_start_commands(&self.hook);
        digest(commands.map(|command| command.unwrap_or_default().as_bytes()))
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use oxetcd_hookfile::schema::file::parse;

    use super::*;
    use crate::hook::plan::HookPlan;
    use crate::hook::render::prepare::SourceCheck;

    /// Hook files, each beside the state file that release 0.4.0 wrote for it.
    const SAMPLES: &str = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../../tests/data/hook-state/digests"
    );

    fn read_plan(name: &str, templates: &Path) -> Box<StatePlan> {
        let text = fs::read_to_string(format!("{SAMPLES}/{name}.yaml")).expect("a sample");
        let hook = parse(&text).expect("a hook");

        match HookPlan::resolve(name, &hook, templates, Path::new(SAMPLES)) {
            Ok(HookPlan::State(plan)) => plan,
            _ => panic!("{name} is no state hook"),
        }
    }

    #[test]
    fn the_digests_in_a_state_file_are_those_of_0_4_0() {
        // Copy the template, because root refuses one in another user's checkout.
        let templates = tempfile::tempdir().expect("a folder");
        fs::copy(format!("{SAMPLES}/b.j2"), templates.path().join("b.j2")).expect("a sample");

        for name in ["short", "full", "odd"] {
            let plan = read_plan(name, templates.path());
            let state = fs::read(&plan.state).expect("a sample");
            let stored: serde_json::Value = serde_json::from_slice(&state).expect("JSON");

            assert_eq!(
                SourceCheck::run(&plan, 0, 0).digest,
                stored["sources"],
                "{name}"
            );
            assert_eq!(plan.digest_commands(), stored["commands"], "{name}");
        }
    }

    #[test]
    fn the_digest_of_an_attempt_is_that_in_the_rollout_record_of_0_4_0() {
        let rendered = digest(["a", "b", "c"].map(str::as_bytes));
        assert_eq!(
            read_plan("full", Path::new(SAMPLES)).digest_try(&rendered),
            "e8936ec708a605f1f2411481b8f97ab5634914d292312ac0c66852f8e159ceb8"
        );
    }
}
