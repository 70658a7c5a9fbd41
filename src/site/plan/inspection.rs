//! Runs the checks of file contents on a host's rendering, and traces their problems to the sources.

use std::borrow::Cow;
use std::path::Path;

use super::rendering::{HostFaults, HostRendering};
use super::version::{Fault, ServiceVersion};
use crate::agent::hook::site::{Content, is_announcer_path};
use crate::site::Compiled;
use crate::site::content::{self, HostFile, MainUnit, Problem};

/// Adds the problems of a rendering to `faults`.
pub(super) fn inspect(
    compiled: &Compiled,
    service: &ServiceVersion,
    target: &str,
    rendering: &HostRendering<'_>,
    faults: &mut HostFaults,
) {
    let texts = list_texts(rendering);
    let files = Vec::from_iter(texts.iter().map(|(dest, text, mode)| HostFile {
        dest,
        text,
        is_executable: mode & 0o111 != 0,
        is_utf8: matches!(text, Cow::Borrowed(_)),
    }));
    let main = rendering.hook.site.as_ref().and_then(|site| {
        Some(MainUnit {
            name: site.unit.as_deref()?,
            must_reload: !rendering.hook.turn.withdraws
                && site.port.is_some()
                && site.backends.is_empty(),
        })
    });

    let mut problems = content::check(&files, main, |problem| {
        let diagnostic = trace(service, problem).map(|fault| fault.locate(compiled));
        diagnostic.is_some_and(|found| found.is_error() && !compiled.policy.allows(&found))
    });
    for file in &files {
        let path = &rendering.paths[Path::new(file.dest)];
        let is_known = path.known_inputs.is_none();
        let bytes = is_known.then(|| path.rendered.content.as_bytes());
        problems.extend(content::check_crontab(file, bytes));
    }

    let found = Vec::from_iter(
        problems
            .iter()
            .filter_map(|problem| trace(service, problem)),
    );
    faults.add(target, &found);
    faults.add(target, &rendering.warnings);
}

/// Returns the fault of the template or the file that has caused a problem.
fn trace(service: &ServiceVersion, problem: &Problem<'_>) -> Option<Fault> {
    let (key, source) = service.find_source(problem.file.dest)?;
    Some(Fault {
        key: key.clone(),
        line: problem.find_source_line(&String::from_utf8_lossy(source)),
        check: Some(problem.check),
        message: problem.message.clone(),
    })
}

/// Lists the path, the text and the mode of each file that is not binary.
fn list_texts<'r>(rendering: &'r HostRendering<'_>) -> Vec<(&'r str, Cow<'r, str>, u32)> {
    let mut texts = Vec::new();
    for (dest, path) in &rendering.paths {
        if !is_announcer_path(dest)
            && let Some(Content::File(bytes)) = &path.shown
            && let Some(text) = content::decode(bytes)
            && let Some(dest) = dest.to_str()
        {
            let mode = path.rendered.mode.or(path.default_mode).unwrap_or(0);
            texts.push((dest, text, mode));
        }
    }
    texts
}
