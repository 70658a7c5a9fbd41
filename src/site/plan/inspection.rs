//! Runs the checks of file contents on a host's rendering, and traces their problems to the sources.

use super::rendering::{HostFaults, HostRendering};
use super::version::{Fault, ServiceVersion};
use crate::agent::hook::site::{Content, is_announcer_path};
use crate::fleet::site::layout;
use crate::site::content::{self, HostFile, MainUnit};

pub(super) fn inspect(
    service: &ServiceVersion,
    target: &str,
    rendering: &HostRendering<'_>,
    errors: &mut HostFaults,
    warnings: &mut HostFaults,
) {
    let files = list_text_files(rendering);
    let main = rendering.hook.site.as_ref().and_then(|site| {
        Some(MainUnit {
            name: site.unit.as_deref()?,
            must_reload: !rendering.hook.turn.withdraws
                && site.port.is_some()
                && site.backends.is_empty(),
        })
    });

    for problem in content::check(&files, main) {
        let name = problem.file.dest.trim_start_matches('/');
        let keys = [format!("{name}.j2"), name.to_owned()]
            .map(|name| layout::file_key(&service.site, &service.name, &name));
        let Some((key, source)) = keys.iter().find_map(|key| service.keys.get_key_value(key))
        else {
            continue;
        };

        let fault = Fault {
            key: key.clone(),
            line: problem.find_source_line(&String::from_utf8_lossy(source)),
            message: problem.message,
        };
        if problem.is_error {
            errors.add(target, &[fault]);
        } else {
            warnings.add(target, &[fault]);
        }
    }
}

fn list_text_files<'r>(rendering: &'r HostRendering<'_>) -> Vec<HostFile<'r>> {
    let mut files = Vec::new();
    for (dest, path) in &rendering.paths {
        if !is_announcer_path(dest)
            && let Some(Content::File(bytes)) = &path.shown
            && let Ok(text) = str::from_utf8(bytes)
            && let Some(dest) = dest.to_str()
        {
            let mode = path.rendered.mode.or(path.default_mode).unwrap_or(0);
            files.push(HostFile {
                dest,
                text,
                is_executable: mode & 0o111 != 0,
            });
        }
    }
    files
}
