//! Finds what a site's template may read. The result depends on no host and no secret's value.

use std::collections::BTreeSet;

use super::inputs::Site;
use super::language::{self, BACKENDS, Failure, Kind};
use crate::engine::code::Names;
use crate::engine::{RenderError, unknown};
use crate::site::Uses;

/// Checks a template, and follows its variables through all of their definitions.
pub(crate) fn scan(site: &Site, name: &str, text: &str) -> Result<Uses, RenderError> {
    let mut uses = scan_file(text).map_err(|failure| failure.to_error(name))?;

    let mut pending = Vec::from_iter(uses.words.iter().cloned());
    let mut scanned = BTreeSet::new();
    while let Some(word) = pending.pop() {
        if site.vars.secrets.contains(&word) {
            uses.secrets.insert(word);
            continue;
        }

        let definitions = site.vars.list_definitions(&word).into_iter();
        for template in definitions.flat_map(|value| value.list_templates()) {
            // Skip an invalid value, which fails only on a host that reads it.
            if scanned.insert(template)
                && let Ok(source) = language::prepare(template, Kind::Value)
                && let Ok((program, services)) = language::compile(&source, Kind::Value)
            {
                uses.backends.extend(services);
                pending.extend(add_names(&mut uses, &program.names));
            }
        }
    }
    Ok(uses)
}

fn scan_file(text: &str) -> Result<Uses, Failure> {
    let source = language::prepare(text, Kind::File)?;
    let (program, backends) = language::compile(&source, Kind::File)?;

    // As in Ansible, an unknown name in a branch fails only if that branch runs.
    let mut engine = language::build_engine(&program.names);
    engine.add_global(BACKENDS, true);
    for code in program.list_code() {
        let mut found = unknown::find(&engine, code, &program.names).into_iter();
        if let Some(unknown) = found.find(|unknown| !unknown.is_conditional) {
            return Err(Failure::at(unknown.line, unknown.message));
        }
    }

    let mut uses = Uses {
        backends,
        ..Uses::default()
    };
    add_names(&mut uses, &program.names);
    Ok(uses)
}

/// Adds the names of one template, and returns those that are new.
fn add_names(uses: &mut Uses, names: &Names<'_>) -> Vec<String> {
    let free = names.read.difference(&names.assigned);
    uses.reads.extend(free.map(|name| String::from(*name)));

    let assigned = names.assigned.iter();
    uses.locals.extend(assigned.map(|name| String::from(*name)));

    let words = names
        .read
        .union(&names.called)
        .map(|name| String::from(*name));
    words
        .filter(|word| uses.words.insert(word.clone()))
        .collect()
}
