//! Warnings about a state hook whose file is valid, but which will probably not do what its author meant.

use oxetcd_hookfile::schema::template::Check;

use crate::hook::output::{self, link};
use crate::hook::plan::state::{BALANCER_WARNING, FilePlan, StatePlan};
use crate::hook::record::state_file::RenderRecord;

impl StatePlan {
    /// Returns the warnings for `hook check`, and for the log when the hook starts.
    pub fn warnings(&self) -> Vec<String> {
        let useless = self.hook.turn.list_warnings(
            self.hook.takes_turns_for_expiring_keys(),
            self.verify.is_some() || self.at_once.is_some(),
        );
        let mut warnings: Vec<String> = useless.into_iter().map(String::from).collect();

        if self.hook.takes_turns_for_expiring_keys() && self.follows_services() {
            warnings.push(BALANCER_WARNING.to_owned());
        }
        if let Some(Err(missing)) = self.hook_check().map(|check| check.check())
            && !self.awaits_prepare()
        {
            warnings.push(missing.to_string());
        }

        for file in self.files.iter().filter(|file| file.is_file()) {
            warnings.extend(self.warn_of_paths(file));
        }
        warnings.extend(self.suggest_hook_check());
        warnings
    }

    /// Returns whether `prepare` or a package may still create missing programs and directories.
    fn awaits_prepare(&self) -> bool {
        let record = RenderRecord::peek(&self.state);
        let may_install = !self.hook.packages().is_empty() && self.is_untried(&record);
        may_install || self.hook.prepare.is_some() && self.must_prepare(&record)
    }

    fn warn_of_paths(&self, file: &FilePlan) -> Vec<String> {
        let mut warnings = Vec::from_iter(link::warn(&file.dest, file.mode));

        for place in file.list_places() {
            let is_created = file.creates_dirs || self.owns_directory_of(&place);
            let is_missing = place.parent().is_some_and(|directory| !directory.is_dir());
            if is_missing && !is_created && !self.awaits_prepare() {
                warnings.push(output::missing_directory(&place).to_string());
            }
        }
        warnings
    }

    fn suggest_hook_check(&self) -> Option<String> {
        if self.files.len() < 2 || self.hook.files.check.is_some() {
            return None;
        }

        let names_path = |file: &&FilePlan| file.check.as_ref().is_some_and(Check::names_path);
        let checked = self.files.iter().find(names_path)?;
        Some(format!(
            "the check of {} cannot see the hook's other new files, and does not run when only they change; if the files depend on \
             each other, add a hook-level `check` beside `command`, which runs with all new files in place",
            checked.dest.display()
        ))
    }
}
