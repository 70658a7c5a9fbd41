//! Remembers the templates that have exceeded a limit of the sandbox, because each further host would spend
//! the whole limit on them again.

use std::cell::RefCell;
use std::sync::Arc;

use oxetcd_template::sandbox::{Batch, Job, JobTemplate, Rendering, SandboxError, Task};
use oxetcd_template::watched::tree::Tree;

use super::version::Fault;

/// The runaway templates of one version of a service.
#[derive(Default)]
pub(super) struct Runaways(RefCell<Vec<Runaway>>);

/// A rendering that has exceeded a limit, with all its inputs except the host.
struct Runaway {
    template: JobTemplate,
    task: Task,
    tree: Arc<Tree>,
    message: String,
    is_reported: bool,
}

impl Runaways {
    /// Runs a job, or returns the message of its failure. A job with a known runaway fails at once.
    pub(super) fn run(
        &self,
        batch: &Batch,
        job: &Job,
        tree: &Arc<Tree>,
    ) -> Result<Rendering, String> {
        let mut runaways = self.0.borrow_mut();
        if let Some(known) = runaways.iter().find(|known| known.is_part_of(job, tree)) {
            return Err(known.message.clone());
        }

        let error = match batch.run(job, tree) {
            Ok(rendering) => return Ok(rendering),
            Err(error) => error,
        };

        // The error does not identify one of several templates with the same name.
        if let SandboxError::Runaway(name, _) = &error
            && let named = job
                .templates
                .iter()
                .filter(|template| template.name == *name)
            && let [template] = Vec::from_iter(named)[..]
        {
            runaways.push(Runaway {
                template: template.clone(),
                task: job.task,
                tree: Arc::clone(tree),
                message: error.to_string(),
                is_reported: false,
            });
        }
        Err(error.to_string())
    }

    /// Removes the runaways that an earlier host has reported from a host's `errors`. They have not run for this host,
    /// so no message may name it.
    pub(super) fn report_once(&self, errors: &mut Vec<Fault>) {
        let mut runaways = self.0.borrow_mut();
        errors.retain(|error| {
            let known = runaways
                .iter_mut()
                .find(|known| Fault::new(&known.template.name, &known.message) == *error);
            known.is_none_or(|known| !std::mem::replace(&mut known.is_reported, true))
        });
    }
}

impl Runaway {
    fn is_part_of(&self, job: &Job, tree: &Arc<Tree>) -> bool {
        let is_same = |template: &JobTemplate| {
            template.name == self.template.name && template.text == self.template.text
        };
        job.task == self.task && Arc::ptr_eq(tree, &self.tree) && job.templates.iter().any(is_same)
    }
}
