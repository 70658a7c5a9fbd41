//! The plan of a hook by state: its file, with users and paths resolved.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::output::{self, Signature};
use super::render::Variables;
use super::schedule::Wait;
use crate::hook::command::CommandSpec;
use crate::hook::schema::file::Hook;
use crate::hook::schema::template::{Check, Template, TemplateText};
use crate::hook::subject::Subject;
use crate::hook::user::{self, UserError};
use crate::host::atomic_file::Owner;

/// One hook by state.
#[derive(Clone, Debug)]
pub(crate) struct StatePlan {
    pub(crate) name: String,
    pub(crate) subject: Subject,
    pub(super) wait: Wait,
    pub(super) files: Vec<FilePlan>,
    /// Its command; without one its `words` are empty. A check runs with the same user, environment and timeout.
    pub(crate) spec: Arc<CommandSpec>,
    /// Whether a failure ends the hook.
    pub(super) stops: bool,
    pub(super) state: PathBuf,
    /// The variables for `env()`.
    pub(super) variables: Variables,
}

/// One file that is rendered.
#[derive(Clone, Debug)]
pub(super) struct FilePlan {
    pub(super) text: TemplateText,
    pub(super) dest: PathBuf,
    pub(super) mode: Option<u32>,
    pub(super) owner: Owner,
    pub(super) check: Option<Check>,
}

impl StatePlan {
    /// The plan of a hook. Relative paths of templates are below `directory`, and `state` is its state file.
    ///
    /// # Errors
    ///
    /// [`UserError`] if the user of the command, or the owner of a file, does not exist on this host.
    pub(in crate::hook) fn new(
        name: &str,
        hook: &Hook,
        spec: CommandSpec,
        directory: &Path,
        state: PathBuf,
    ) -> Result<Self, UserError> {
        let files = hook
            .templates
            .iter()
            .map(|template| FilePlan::new(template, directory));
        let mut variables: BTreeMap<String, String> = std::env::vars_os()
            .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
            .collect();
        variables.extend(hook.environment.iter().cloned());
        Ok(Self {
            name: String::from(name),
            subject: hook.subject(),
            wait: hook.wait,
            files: files.collect::<Result<_, _>>()?,
            spec: Arc::new(spec),
            stops: hook.stops,
            state,
            variables: Arc::new(variables),
        })
    }

    /// Whether it renders files.
    pub(crate) fn has_templates(&self) -> bool {
        !self.files.is_empty()
    }

    /// The command that checks a new file.
    pub(super) fn check_spec(&self, check: &Check, path: &Path) -> CommandSpec {
        let words = check.command(&path.to_string_lossy());
        CommandSpec {
            words: words.into_iter().map(OsString::from).collect(),
            ..CommandSpec::clone(&self.spec)
        }
    }

    /// Returns the signature of the files it writes, followed by that of its templates.
    pub(super) fn signature(&self) -> Signature {
        let templates = self.files.iter().filter_map(|file| match &file.text {
            // Unlike a `dest`, a template is read through symbolic links.
            TemplateText::File(path) => Some(path.canonicalize().unwrap_or_default()),
            TemplateText::Inline(_) => None,
        });
        let written = self.files.iter().map(|file| file.dest.clone());
        output::signature(&written.chain(templates).collect::<Vec<_>>())
    }

    /// Returns the files it writes, with symbolic links to their directories resolved.
    pub(crate) fn resolved_dests(&self) -> Vec<PathBuf> {
        let resolve =
            |dest: &Path| Some(dest.parent()?.canonicalize().ok()?.join(dest.file_name()?));
        self.files
            .iter()
            .map(|file| resolve(&file.dest).unwrap_or_else(|| file.dest.components().collect()))
            .collect()
    }

    /// Returns warnings about what is valid, but will probably not work.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        for FilePlan { dest, check, .. } in &self.files {
            if dest.parent().is_some_and(|directory| !directory.is_dir()) {
                warnings.push(output::missing_directory(dest).to_string());
            }
            let names_new =
                |check: &Check| check.command(output::NEW).concat().contains(output::NEW);
            if !check.as_ref().is_none_or(names_new) {
                warnings.push(format!(
                    "the check of {} has no {{{{path}}}}, so it probably tests the old file and not the new one",
                    dest.display()
                ));
            }
        }
        warnings
    }
}

impl FilePlan {
    fn new(template: &Template, directory: &Path) -> Result<Self, UserError> {
        let owner = template
            .owner
            .as_deref()
            .map(user::find_owner)
            .transpose()?;
        Ok(Self {
            text: match &template.text {
                TemplateText::File(path) => TemplateText::File(directory.join(path)),
                inline @ TemplateText::Inline(_) => inline.clone(),
            },
            dest: template.dest.clone(),
            mode: template.mode,
            owner: owner.unwrap_or_default(),
            check: template.check.clone(),
        })
    }
}
