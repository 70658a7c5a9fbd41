//! Checks the templates of a document's hooks, as `etcdctl hook check` does when it has no keys.
//!
//! A template that can never render is only a warning. That fails `--validate`, but lets a host boot and join, so that the
//! hook can be corrected there.

use std::collections::BTreeMap;
use std::path::Path;

use oxetcd_base::util::user_file;
use oxetcd_base::yaml::node::{Located, Node};
use oxetcd_base::yaml::report::{Position, Report};
use oxetcd_hookfile::render::{Templates, compile};
use oxetcd_hookfile::schema::file::{self, Hook};
use oxetcd_hookfile::schema::template::TemplateText;
use oxetcd_template::sandbox::{Batch, JobTemplate, SandboxError, Task};

use super::check::Checked;
use super::document::secured_files::list_items;
use super::document::{Document, IfExists, parse_file};
use super::expansion::Decoder;
use super::paths::{HOOK_DIRECTORY, HOOK_EXTENSION, clean};

/// The texts of `write_files`, by path.
pub(super) type Texts = BTreeMap<String, Located<String>>;

/// A template whose text is in the document.
pub(super) struct Template {
    hook: String,
    job: JobTemplate,
    position: Position,
}

/// Returns the text files that the document writes as a whole, also if `--sections` leaves them to cloud-init.
pub(super) fn list_texts(root: &Node) -> Texts {
    let mut texts = Texts::new();
    // Whoever applies `write_files` reports its mistakes.
    let unused = &mut Report::default();
    let mut decoder = Decoder::default();
    for item in list_items(root) {
        let Some((entry, policy)) = parse_file(item, unused) else {
            continue;
        };
        let Some(path) = entry.path.as_ref().map(|path| clean(&path.value)) else {
            continue;
        };

        let text = decoder
            .decode(&entry, unused)
            .and_then(|bytes| user_file::decode(bytes).ok());
        let position = entry.position;
        match text {
            Some(value) if policy.if_exists != IfExists::Append => {
                texts.insert(path, Located { value, position })
            }
            Some(_) | None => texts.remove(&path),
        };
    }
    texts
}

/// Lists the templates of `coreos.hooks`, and of the hook files among `texts`.
pub(super) fn list(document: &Document, checked: &Checked, texts: &Texts) -> Vec<Template> {
    let mut hooks = BTreeMap::new();
    for (path, text) in texts {
        let file_name = path
            .strip_prefix(HOOK_DIRECTORY)
            .filter(|name| !name.contains('/'));
        if let Some(name) = file_name.and_then(|name| name.strip_suffix(HOOK_EXTENSION)) {
            hooks.insert(name, (&text.value, text.position));
        }
    }

    let names = document
        .hooks
        .iter()
        .flatten()
        .filter_map(|hook| hook.name.as_ref());
    let positions = BTreeMap::from_iter(names.map(|name| (&name.value, name.position)));
    for hook in checked.hooks.iter().flat_map(|hooks| &hooks.write) {
        if let Some(position) = positions.get(&hook.name) {
            hooks.insert(&hook.name, (&hook.content, *position));
        }
    }

    let mut templates = Vec::new();
    for (name, (text, position)) in hooks {
        if let Ok(hook) = file::parse(text) {
            templates.extend(list_of_hook(name, &hook, position, texts));
        }
    }
    templates
}

/// Lists the templates of the hook at `position`. A template from `texts` has its own position.
fn list_of_hook(name: &str, hook: &Hook, position: Position, texts: &Texts) -> Vec<Template> {
    let templates = Templates {
        hook_name: name,
        hook,
        directory: Path::new(HOOK_DIRECTORY),
        environment: &BTreeMap::new(),
        // The text is filled in below, because the host does not have the file yet. An empty
        // text would be refused.
        read_file: |_| Ok(String::from("\n")),
    };
    let sources = hook.templates.iter().map(|template| &template.text);
    let sources = sources.filter(|source| !matches!(source, TemplateText::Key(_)));

    let mut found = Vec::new();
    for (mut job, source) in templates.read_each(None).flatten().zip(sources) {
        let position = if matches!(source, TemplateText::Inline(_)) {
            position
        } else if let Some(text) = texts.get(&clean(&job.name)) {
            job.text.clone_from(&text.value);
            text.position
        } else {
            continue;
        };
        found.push(Template {
            hook: name.to_owned(),
            job,
            position,
        });
    }
    found
}

/// Compiles each template in the sandbox, and reports its mistakes.
pub(super) fn check(templates: &[Template], report: &mut Report) {
    // Use one child process for all templates.
    let _batch = Batch::default();
    for Template {
        hook,
        job,
        position,
    } in templates
    {
        check_one(hook, job.clone(), *position, report);
    }
}

fn check_one(hook: &str, job: JobTemplate, position: Position, report: &mut Report) {
    match compile(Task::Check, vec![job]) {
        Ok(warnings) => {
            for warning in warnings {
                report.note(position, warning);
            }
        }
        Err(error @ (SandboxError::Template(_) | SandboxError::Runaway(..))) => {
            report.warning(position, format!("hook {hook} can never render: {error}"));
        }
        Err(error @ (SandboxError::Unavailable(_) | SandboxError::Cancelled)) => {
            report.note(
                position,
                format!("a template of hook {hook} is not checked: {error}"),
            );
        }
    }
}
