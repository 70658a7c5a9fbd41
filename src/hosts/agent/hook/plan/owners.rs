//! Lets a hook start before the owners of its paths exist, because its `prepare` may create them.
//! In a site, so may its packages, its files in `sysusers.d`, or a service that it comes after.
//!
//! Such a hook applies no change. It takes those steps, and then starts again with a complete plan.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use oxetcd_hookfile::schema::file::Hook;
use oxetcd_hookfile::schema::site::SystemFile;

use super::state::StatePlan;
use crate::hook::process::command::CommandSpec;
use crate::hook::process::user::UserError;

impl StatePlan {
    /// Creates a plan as [`Self::new`] does, but accepts missing owners if a step may create them.
    pub(in crate::hook) fn before_prepare(
        name: &str,
        hook: &Hook,
        spec: CommandSpec,
        directory: &Path,
        state: PathBuf,
    ) -> Result<Self, UserError> {
        let complete = Self::new(name, hook, spec.clone(), directory, state.clone());
        let lacks_owner = matches!(
            complete,
            Err(UserError::NotFound(_) | UserError::GroupNotFound(_))
        );
        let follows_service = hook.site.is_some() && !hook.after.is_empty();
        let may_get_owner = hook.prepare.is_some() || needs_setup(hook) || follows_service;
        if !lacks_owner || !may_get_owner {
            return complete;
        }

        let mut ownerless = hook.clone();
        for template in &mut ownerless.templates {
            template.owner = None;
        }
        for path in &mut ownerless.paths {
            path.owner = None;
        }

        let mut plan = Self::new(name, &ownerless, spec, directory, state)?;
        plan.hook = Arc::new(hook.clone());
        plan.lacks_owner = true;
        Ok(plan)
    }

    /// Looks the owners up again, and returns the complete plan.
    pub(in crate::hook) fn with_owners(&self) -> Result<Self, UserError> {
        let spec = CommandSpec::clone(&self.spec);
        let mut plan = Self::new(
            &self.name,
            &self.hook,
            spec,
            &self.directory,
            self.state.clone(),
        )?;
        plan.is_from_change = self.is_from_change;
        plan.turn_refusal.clone_from(&self.turn_refusal);
        Ok(plan)
    }
}

/// Returns whether each change of `hook` begins by looking for missing packages or users.
pub(crate) fn needs_setup(hook: &Hook) -> bool {
    let mut kinds = hook.list_dests().map(SystemFile::from_path);
    let has_users = hook.site.is_some() && kinds.any(|kind| kind == Some(SystemFile::Sysusers));
    has_users || !hook.packages().is_empty()
}
