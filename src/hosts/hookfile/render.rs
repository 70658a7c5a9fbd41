//! Reads the templates of a hook, and turns them into jobs for the template sandbox, which compiles and renders them.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use oxetcd_base::api::Api;
use oxetcd_base::util::user_file;
use oxetcd_template::engine::Options;
use oxetcd_template::host::HostFacts;
use oxetcd_template::sandbox::{self, Job, JobTemplate, SandboxError, Task};
use oxetcd_template::watched::tree::{Tree, clean};

use crate::copies::CopyError;
use crate::schema::directory::HookError;
use crate::schema::file::Hook;
use crate::schema::template::{Syntax, Template, TemplateText};
use crate::site::to_site_input;

/// The limit on the texts of a hook's templates together. Each counts with its environment, because
/// a job has a copy of that for each template.
const SOURCE_BYTES_MAX: usize = 32 << 20;

/// The reason why a hook's files could not be rendered and prepared for writing.
#[derive(Debug, thiserror::Error)]
pub enum PrepareError {
    /// A template file is unreadable, or has an unsafe owner or unsafe permissions.
    #[error("{0}")]
    Source(HookError),
    #[error(
        "the template {0} is empty; restore its content, or write `inline: \"\"` for an empty file"
    )]
    EmptySource(PathBuf),
    /// The template whose file an upgrade would change, because it has become strict.
    #[error(
        "{0}: the result differs now that templates are strict; set `strict: true` to accept the new file, or `strict: false` to keep the old one"
    )]
    NewlyStrict(String),
    #[error(
        "the template key {0} has no value, or may not be read; set it, or correct `source-key`"
    )]
    MissingKey(String),
    /// The key or file that holds a template is unreadable, too long, or not text.
    #[error("{0}: not usable as a template: {1}")]
    Unusable(String, io::Error),
    #[error("{0}: not usable as a template: {1}, or deliver its bytes unchanged with `copy`")]
    NotText(String, io::Error),
    #[error(
        "with {0}, the texts of the hook's templates exceed the limit of {limit} MiB together; split the hook",
        limit = SOURCE_BYTES_MAX >> 20
    )]
    TooMuchText(String),
    /// A dry run has found that the host would refuse to write this file.
    #[error("cannot write {0}: {1}")]
    Refused(PathBuf, String),
    #[error(transparent)]
    Copy(#[from] CopyError),
    #[error("cannot render {0}")]
    Render(SandboxError),
    #[error(transparent)]
    Claim(#[from] ClaimError),
    /// A failure of the host rather than of the keys or templates, such as being unable to start a process.
    #[error("cannot render the templates: {0}")]
    Lost(String),
}

/// A failure to lock an output file for one hook.
#[derive(Debug, thiserror::Error)]
pub enum ClaimError {
    #[error("{0} is also written by the hook {1}; give each hook a `dest` of its own")]
    Taken(PathBuf, String),
    #[error("cannot lock {0}: {1}")]
    Lock(PathBuf, io::Error),
}

impl PrepareError {
    /// Returns a short error summary for the status line if a template has called `fail` or
    /// exceeded a limit. Returns `None` for other errors.
    pub fn fail_message(&self) -> Option<&str> {
        let Self::Render(error) = self else {
            return None;
        };
        error.summary()
    }

    /// Names a common cause for the status line, which must quote neither a key nor a template.
    pub fn describe_kind(&self) -> Option<&'static str> {
        if let Self::Render(SandboxError::Template(cause)) = self
            && cause.is_type_mistake
        {
            return Some("it has a type mistake");
        }

        match self {
            Self::MissingKey(_) => Some("its source-key has no value"),
            Self::EmptySource(_) => Some("its source is empty"),
            Self::NewlyStrict(_) => Some("its result depends on `strict`, so set that"),
            Self::Source(_)
            | Self::Unusable(..)
            | Self::NotText(..)
            | Self::TooMuchText(_)
            | Self::Refused(..)
            | Self::Copy(_)
            | Self::Render(_)
            | Self::Claim(_)
            | Self::Lost(_) => None,
        }
    }

    /// Returns whether the cause is a type mistake, or an unknown filter, test or function.
    pub fn is_template_mistake(&self) -> bool {
        let Self::Render(SandboxError::Template(cause)) = self else {
            return false;
        };
        cause.is_type_mistake || cause.is_unknown_name
    }

    /// Returns the warnings that rendering produced before this error occurred.
    pub fn warnings(&self) -> &[String] {
        let Self::Render(SandboxError::Template(error)) = self else {
            return &[];
        };
        &error.warnings
    }
}

impl From<SandboxError> for PrepareError {
    fn from(error: SandboxError) -> Self {
        match error {
            SandboxError::Template(_) | SandboxError::Runaway(..) => Self::Render(error),
            SandboxError::Unavailable(_) | SandboxError::Cancelled => Self::Lost(error.to_string()),
        }
    }
}

pub struct Templates<'h> {
    pub hook_name: &'h str,
    pub hook: &'h Hook,
    /// The directory against which a relative `source` path is resolved.
    pub directory: &'h Path,
    /// The environment variables that a template can read with `env()`. A template that is stored
    /// in a key instead sees only the variables in the hook's `environment` setting.
    pub environment: &'h BTreeMap<String, String>,
    pub read_file: fn(&Path) -> Result<String, PrepareError>,
}

impl Templates<'_> {
    /// Reads all templates, and returns the job that renders them.
    pub fn to_job(&self, tree: &Tree, host: HostFacts) -> Result<Job, PrepareError> {
        let vars = self.hook.files.vars.iter();
        Ok(Job {
            templates: self.read_each(Some(tree)).collect::<Result<_, _>>()?,
            vars: vars.map(|key| key.as_str().to_owned()).collect(),
            site: to_site_input(self.hook, tree, BTreeMap::new())
                .map_err(SandboxError::Template)?,
            host,
            task: Task::Render,
            ..Job::default()
        })
    }

    /// Reads the text of each template. Templates that are stored in keys are looked up in `tree`,
    /// or skipped if `tree` is `None`. Ends with an error if the texts exceed their limit.
    pub fn read_each(
        &self,
        tree: Option<&Tree>,
    ) -> impl Iterator<Item = Result<JobTemplate, PrepareError>> {
        let templates = self.hook.templates.iter();
        let wanted = templates.filter(move |template| tree.is_some() || !is_in_key(template));

        let mut total_bytes = 0;
        wanted.map_while(move |template| {
            if total_bytes > SOURCE_BYTES_MAX {
                return None;
            }
            Some(self.read(template, tree).and_then(|read| {
                total_bytes += count_bytes(&read);
                if total_bytes > SOURCE_BYTES_MAX {
                    return Err(PrepareError::TooMuchText(read.name));
                }
                Ok(read)
            }))
        })
    }

    fn read(&self, template: &Template, tree: Option<&Tree>) -> Result<JobTemplate, PrepareError> {
        let (name, text) = match &template.text {
            TemplateText::File(path) => {
                let path = self.directory.join(path);
                let text = (self.read_file)(&path)?;
                if text.is_empty() {
                    return Err(PrepareError::EmptySource(path));
                }
                (path.display().to_string(), text)
            }
            TemplateText::Key(key) => {
                let value = tree.and_then(|tree| tree.find(&clean(key))?.bytes());
                let value = value.ok_or_else(|| PrepareError::MissingKey(key.clone()))?;
                let name = name_key_template(self.hook_name, self.hook, template, key);
                let text = decode_template(&name, value)?;
                (name, text)
            }
            TemplateText::Inline(text) => {
                (name_inline_template(self.hook_name, template), text.clone())
            }
        };

        // If the template is stored in a key, expose only the environment variables that the hook's
        // definition sets. This process's environment may hold credentials that the template's
        // author must not see.
        let environment = if is_in_key(template) {
            self.hook.environment.iter().cloned().collect()
        } else {
            self.environment.clone()
        };

        let options = to_options(self.hook, template, &text);
        Ok(JobTemplate {
            name,
            text,
            dest: template.dest.display().to_string(),
            options,
            environment,
        })
    }
}

/// Returns the options of the engine for a `template` of `hook`, whose text is `text`.
fn to_options(hook: &Hook, template: &Template, text: &str) -> Options {
    let is_ansible = template.syntax == Syntax::Ansible;
    Options {
        is_ansible,
        is_strict: hook.files.is_strict_for(text),
        breaks_ties_by_name: !is_ansible && !hook.was_strict() && hook.files.vars.is_empty(),
    }
}

/// Returns the error message of a failed rendering. If `hides_source` is set, omits any detail that
/// could quote the template.
pub fn describe_error(error: &PrepareError, hides_source: bool) -> String {
    let text = error.to_string();
    let may_quote = matches!(error, PrepareError::Render(SandboxError::Template(_)))
        && !error.is_template_mistake();

    match text.split_once(": ") {
        Some((place, _)) if hides_source && may_quote => {
            format!("{place}: the reason is hidden, since it may quote a secret template")
        }
        Some(_) | None => text,
    }
}

/// Compiles a template without rendering it, and fails on a syntax error or an exceeded limit.
pub fn check_syntax(name: &str, text: &str) -> Result<(), SandboxError> {
    let template = JobTemplate {
        name: name.to_owned(),
        text: text.to_owned(),
        dest: String::new(),
        options: Options::default(),
        environment: BTreeMap::new(),
    };
    compile(Task::CheckSyntax, vec![template]).map(drop)
}

/// Compiles templates, and returns their warnings. Runs in the sandbox, because the compiler
/// evaluates constant expressions, which can use as much time and memory as rendering.
pub fn compile(task: Task, templates: Vec<JobTemplate>) -> Result<Vec<String>, SandboxError> {
    let job = Job {
        templates,
        task,
        ..Job::default()
    };
    let no_keys = Arc::new(Tree::empty("/", Api::V2, 0));
    Ok(sandbox::run_blocking(&job, &no_keys)?.warnings)
}

/// Returns the name by which messages refer to an `inline` template.
pub fn name_inline_template(hook_name: &str, template: &Template) -> String {
    format!("{hook_name} (template of {})", template.dest.display())
}

/// Returns the name by which messages refer to the template in `key`. The author of a site knows
/// the file, but not its generated key.
pub fn name_key_template(hook_name: &str, hook: &Hook, template: &Template, key: &str) -> String {
    match hook.site {
        Some(_) => format!("services/{hook_name}/files{}.j2", template.dest.display()),
        None => key.to_owned(),
    }
}

fn count_bytes(template: &JobTemplate) -> usize {
    let variables = template.environment.iter();
    let sizes = variables.map(|(name, value)| size_of::<[String; 2]>() + name.len() + value.len());
    template.text.len() + sizes.sum::<usize>()
}

fn is_in_key(template: &Template) -> bool {
    matches!(template.text, TemplateText::Key(_))
}

/// Decodes a key's value with the same size limit and encoding rules as a template file.
pub fn decode_template(key: &str, value: &[u8]) -> Result<String, PrepareError> {
    let text = user_file::read_bytes_from(value, user_file::SIZE_MAX).and_then(user_file::decode);
    text.map_err(|error| {
        if error.kind() == io::ErrorKind::InvalidData {
            PrepareError::NotText(key.to_owned(), error)
        } else {
            PrepareError::Unusable(key.to_owned(), error)
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Like any program that embeds the library, the test program cannot be started as a child.
    #[test]
    fn templates_compile_in_a_program_without_the_sandbox() {
        let needs_large_stack = format!("{{{{ {} 1 }}}}", "not ".repeat(1990));
        check_syntax("t", &needs_large_stack).expect("it is valid");

        let error = check_syntax("t", "a\n{% for %}").expect_err("it is not valid");
        assert!(error.to_string().starts_with("t:2: "), "{error}");
    }

    #[test]
    fn a_syntax_error_quotes_only_keywords() {
        for text in [
            "a{%hunter2",
            "a{%endhunter2%}",
            "{{a hunter2}}",
            "{{'hunter2",
            "{%block hunter2%}{%endblock a%}",
            "{%block hunter2%}{%endblock%}{%block hunter2%}{%endblock%}",
        ] {
            let error = check_syntax("t", text).expect_err(text).to_string();
            assert!(error.starts_with("t:1: "), "{error}");
            assert!(!error.contains("hunter2"), "{error}");
        }

        let error = check_syntax("t", "{% endif %}").expect_err("nothing is open");
        assert!(error.to_string().ends_with("endif"), "{error}");
    }
}
