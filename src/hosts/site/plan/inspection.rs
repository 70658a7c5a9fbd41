//! Runs the checks of file contents on a host's rendering, and traces their problems to the sources.

use std::borrow::Cow;
use std::path::Path;

use oxetcd_hookfile::schema::file::Hook;
use oxetcd_hookfile::schema::site::is_announcer_path;
use oxetcd_hookfile::wanted::Content;

use super::delivery;
use super::rendering::{HostFaults, HostRendering, Renderer};
use super::survey::SiteReaders;
use crate::content::{HostFile, ListedUnit};
use crate::supplied::Misreading;
use crate::{Compiled, content};

/// Adds the problems of a rendering to `faults`.
pub(super) fn inspect(
    compiled: &Compiled,
    renderer: &Renderer<'_>,
    misreadings: &[&Misreading],
    readers: &SiteReaders,
    target: &str,
    rendering: &HostRendering<'_>,
    faults: &mut HostFaults,
) {
    let service = renderer.service;
    let texts = list_texts(rendering);
    let files = Vec::from_iter(texts.iter().map(|(dest, text, mode)| HostFile {
        dest,
        text,
        is_executable: mode & 0o111 != 0,
        is_utf8: matches!(text, Cow::Borrowed(_)),
    }));
    let listed = list_units(rendering.hook);

    let mut problems = content::check(&files, &listed, |problem| {
        let diagnostic = service.trace(problem).map(|fault| fault.locate(compiled));
        diagnostic.is_some_and(|found| found.is_error() && !compiled.policy.allows(&found))
    });
    for file in &files {
        let path = &rendering.paths[Path::new(file.dest)];
        let is_known = path.known_inputs.is_none();
        let bytes = is_known.then(|| path.rendered.content.as_bytes());
        problems.extend(content::check_crontab(file, bytes));
    }

    let found = Vec::from_iter(problems.iter().filter_map(|problem| service.trace(problem)));
    faults.add(target, &found);
    faults.add(
        target,
        &delivery::check(renderer, rendering, misreadings, readers.get(target)),
    );
    faults.add(target, &rendering.warnings);
}

fn list_units(hook: &Hook) -> Vec<ListedUnit<'_>> {
    let Some(site) = &hook.site else {
        return Vec::new();
    };
    let gets_requests = !hook.turn.withdraws && site.port.is_some() && site.backends.is_empty();

    let listed = site.units.iter().map(|name| ListedUnit {
        name,
        must_reload: gets_requests && site.unit() == Some(name.as_str()),
        has_probe: site.health.is_some() || site.port.is_some(),
    });
    listed.collect()
}

/// Lists the path, the text and the mode of each file that is not binary.
fn list_texts<'r>(rendering: &'r HostRendering<'_>) -> Vec<(&'r str, Cow<'r, str>, u32)> {
    let mut texts = Vec::new();
    for (dest, path) in &rendering.paths {
        if !is_announcer_path(dest)
            && let Some(Content::File(bytes)) = &path.public
            && let Some(text) = content::decode(bytes)
            && let Some(dest) = dest.to_str()
        {
            let mode = path.rendered.mode.or(path.default_mode).unwrap_or(0);
            texts.push((dest, text, mode));
        }
    }
    texts
}
