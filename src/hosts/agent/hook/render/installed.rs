//! Reads and checks the templates of a hook that is installed on this host.

use oxetcd_hookfile::render::{PrepareError, Templates, compile};
use oxetcd_hookfile::schema::directory::read_safe_text;
use oxetcd_template::lint::find_bare_conditions;
use oxetcd_template::sandbox::Task;

use crate::hook::plan::state::StatePlan;

impl StatePlan {
    /// Returns the hook's templates. A template file is rejected if other users could modify it.
    pub(crate) fn to_templates(&self) -> Templates<'_> {
        Templates {
            hook_name: &self.name,
            hook: &self.hook,
            directory: &self.directory,
            environment: &self.variables,
            read_file: |path| read_safe_text(path).map_err(PrepareError::Source),
        }
    }
}

/// Runs the template checks that need no keys, and returns the warnings.
pub fn check_templates(plan: &StatePlan) -> Result<Vec<String>, PrepareError> {
    let templates = plan
        .to_templates()
        .read_each(None)
        .collect::<Result<_, _>>()?;
    Ok(compile(Task::Check, templates)?)
}

/// Returns a note for each template condition that tests the result of `get` without converting it.
/// That is probably a mistake, because even the string "false" is truthy.
///
/// This is the fallback for when the hook's keys cannot be read. Call [`check_templates`] first,
/// because this function has no recursion limit of its own.
pub fn guess_type_mistakes(plan: &StatePlan) -> Vec<String> {
    plan.to_templates()
        .read_each(None)
        .flatten()
        .filter(|template| template.options.is_strict)
        .flat_map(|template| find_bare_conditions(&template.name, &template.text))
        .collect()
}
