//! Opens the hook files that `etcdctl hook check PATH` names. Such a draft may be meant for another host.

use std::path::Path;

use nix::unistd::geteuid;

use oxetcd_agent::hook::HookPlan;
use oxetcd_hookfile::schema::directory::{HookDirectory, check_private_file, read_draft};

use crate::Exit;
use crate::frame::terminal::log::print_line;

/// Returns whether an argument is a path, rather than the name of a hook in `directory`.
pub(super) fn is_path(argument: &str, directory: &Path) -> bool {
    if argument.contains('/') || argument == "." {
        return true;
    }

    let has_extension = argument.ends_with(".yaml") || argument.ends_with(".yml");
    has_extension && !directory.join(format!("{argument}.yaml")).exists()
}

/// Opens a hook file, or a directory of them. For a file, an obstacle that only this place or this
/// user has is a warning.
pub(crate) fn open(path: &Path) -> Result<HookDirectory, Exit> {
    if path.is_dir() {
        HookDirectory::warn_of_misnamed(path, print_line);
        return HookDirectory::open(path).map_err(|error| Exit::plain(1, error.to_string()));
    }

    let mut hook = read_draft(path).map_err(|error| Exit::plain(1, error.to_string()))?;
    let name = path.file_stem().unwrap_or_default().to_string_lossy();
    let directory = path.with_file_name(".");
    let warn = |obstacle: &str| {
        let obstacle = obstacle.replacen(": error", "", 1);
        print_line(
            Some(&name),
            &format!("warning: the hook cannot run here: {obstacle}"),
        );
    };

    if path.extension().is_none_or(|extension| extension != "yaml") {
        warn("the name of its file must end in .yaml");
    }
    if let Err(error) = check_private_file(path) {
        warn(&error.to_string());
    }

    // Check the rest without the hook's accounts, which an ordinary user can neither use nor create.
    let whole = HookDirectory::with_draft(&directory, &name, hook.clone());
    if !geteuid().is_root()
        && let Err(error) = HookPlan::read(&whole, &name, Path::new(""))
    {
        warn(&error.to_string());
        hook.user = None;
        hook.templates.iter_mut().for_each(|item| item.owner = None);
        hook.paths.iter_mut().for_each(|item| item.owner = None);
    }
    Ok(HookDirectory::with_draft(&directory, &name, hook))
}
