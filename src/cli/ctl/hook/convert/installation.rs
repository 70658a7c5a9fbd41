//! Writes the hooks and the client configuration that take the place of an installation of confd.

use std::collections::BTreeSet;
use std::fs;
use std::path::{self, Path, PathBuf};

use clap::ArgMatches;
use serde_json::json;

use oxetcd_client::LocalDaemon;
use oxetcd_fleet::hook_keys::SOURCE_NAME;
use oxetcd_hookfile::schema::directory::check_private_file;
use oxetcd_hookfile::schema::locations::SEPARATE_DIRECTORY;
use oxetcd_system::host::atomic_file::{self, Attributes};
use oxetcd_system::host::stderr;
use oxetcd_template::confd::conversion::Remark;

use super::confd::{Confd, list_resources, to_parent};
use super::formats::Connection;
use crate::frame::hook_directories::find_configuration_directory;
use crate::hook::{create_directory, host_hooks};
use crate::{Exit, GlobalOptions};

const HOOKS: &str = "hooks.d";
const CLIENT_CONFIG: &str = "client.conf";
const PASSWORD_FILE: &str = "client.password";

/// A file to write.
struct NewFile {
    path: PathBuf,
    text: String,
    mode: u32,
}

/// Converts all resources and the connection. Writes nothing if that would replace a file or redirect other hooks.
pub(super) fn convert(
    global: &GlobalOptions,
    confd: &Confd,
    matches: &ArgMatches,
) -> Result<(), Exit> {
    let target = matches.get_one::<PathBuf>("to");
    let target = target.map_or(find_configuration_directory(), PathBuf::as_path);
    refuse_foreign_directory(target)?;

    let resources = list_resources(&confd.to_resource_directory())?;
    if resources.is_empty() {
        return Err(Exit::usage(format!(
            "{} has no template resource",
            confd.to_resource_directory().display()
        )));
    }

    let mut remarks = list_remarks(confd);
    let connection = if matches.get_flag("hooks-only") {
        None
    } else {
        find_connection(confd, &mut remarks)
    };
    confd.report(&remarks)?;

    let (hooks, unfinished) = convert_resources(confd, &resources, &target.join(HOOKS));
    refuse_unseen_run(target, &hooks, connection.is_some())?;

    // Write the connection first, so that no hook reads the keys of another server.
    let mut files = Vec::new();
    if let Some(connection) = connection {
        refuse_redirection(target, &hooks)?;
        files = list_connection_files(connection, target);
    }
    files.extend(hooks);
    refuse_replacement(&files)?;
    for file in &files {
        write(file)?;
    }

    let paths = Vec::from_iter(files.iter().map(|file| file.path.to_string_lossy()));
    let text = String::from_iter(paths.iter().map(|path| format!("{path}\n")));
    global
        .output
        .print_result(&text, &json!({ "files": paths }))?;

    if !unfinished.is_empty() {
        let message = format!(
            "complete these resources by hand: {}",
            unfinished.join(", ")
        );
        return Err(Exit::plain(1, message));
    }
    Ok(())
}

fn list_remarks(confd: &Confd) -> Vec<Remark> {
    let mut remarks = confd.settings.list_differences();
    if confd.settings_file.is_some() {
        remarks.extend(confd.settings.list_omissions());
    } else {
        remarks.push(Remark::note("there is no confd.toml"));
    }

    remarks.push(Remark::note(
        "the flags and variables with which confd is started are not converted; if it has some, such as -prefix or -node, \
         move them to confd.toml, and convert again",
    ));
    remarks
}

/// Returns confd's connection, with absolute paths.
fn find_connection(confd: &Confd, remarks: &mut Vec<Remark>) -> Option<Connection> {
    let directory = to_parent(confd.settings_file.as_ref()?);
    let mut connection = confd.settings.to_connection(confd.api, remarks)?;

    for file in [
        &mut connection.ca_file,
        &mut connection.cert_file,
        &mut connection.key_file,
    ] {
        if file.is_empty() || file.starts_with('/') {
            continue;
        }

        let guess = directory.join(&*file);
        let guess = path::absolute(&guess).unwrap_or(guess);
        remarks.push(Remark::note(format!(
            "{file} is relative to the working directory of confd; assuming {}",
            guess.display()
        )));
        *file = guess.to_string_lossy().into_owned();
    }
    Some(connection)
}

/// Returns the hook files, and the resources that have no hook or an incomplete one.
fn convert_resources(
    confd: &Confd,
    resources: &[PathBuf],
    directory: &Path,
) -> (Vec<NewFile>, Vec<String>) {
    let mut names = BTreeSet::from([SOURCE_NAME.to_owned()]);
    let mut files = Vec::new();
    let mut unfinished = Vec::new();

    for resource in resources {
        let relative = resource.strip_prefix(confd.to_resource_directory());
        let relative = relative.unwrap_or(resource).to_string_lossy();
        let name = choose_name(&relative, &mut names);

        match confd.convert(resource) {
            Ok(hook) => {
                if !hook.is_complete {
                    unfinished.push(relative.into_owned());
                }
                files.push(NewFile {
                    path: directory.join(format!("{name}.yaml")),
                    text: hook.text,
                    mode: if hook.is_private { 0o600 } else { 0o644 },
                });
            }
            Err(exit) => {
                stderr::line(exit.message);
                unfinished.push(relative.into_owned());
            }
        }
    }
    (files, unfinished)
}

/// Derives the name of a hook from the path of its resource in `conf.d`, and adds it to the names that are `taken`.
fn choose_name(resource: &str, taken: &mut BTreeSet<String>) -> String {
    let is_forbidden = |letter: char| !letter.is_ascii_alphanumeric() && !"_.".contains(letter);
    let stem = resource.trim_suffix("toml");
    let stem = stem.replace(is_forbidden, "-");
    let stem = match stem.trim_matches(['-', '_', '.']) {
        "" => "resource",
        trimmed => trimmed,
    };

    let mut name = stem.to_owned();
    let mut number = 1;
    while !taken.insert(name.clone()) {
        number += 1;
        name = format!("{stem}-{number}");
    }
    name
}

fn list_connection_files(connection: Connection, target: &Path) -> Vec<NewFile> {
    let config = NewFile {
        path: target.join(CLIENT_CONFIG),
        text: connection.to_client_config(PASSWORD_FILE),
        mode: 0o644,
    };
    if connection.password.is_empty() {
        return vec![config];
    }

    let password = NewFile {
        path: target.join(PASSWORD_FILE),
        text: connection.password + "\n",
        mode: 0o600,
    };
    vec![password, config]
}

/// Fails if no hook would run from `target`, because that is etcd's own directory.
fn refuse_foreign_directory(target: &Path) -> Result<(), Exit> {
    match check_private_file(target) {
        Err(error) if error.is_of_foreign_directory() => Err(Exit::usage(format!(
            "nothing was written, because another user than root controls {}; convert with --to {SEPARATE_DIRECTORY}, \
             which then takes its place",
            target.display()
        ))),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Fails if a new hook would replace confd's files before the operator has previewed them.
fn refuse_unseen_run(target: &Path, hooks: &[NewFile], has_connection: bool) -> Result<(), Exit> {
    let directory = target.join(HOOKS);
    let has_new_hook = hooks.iter().any(|hook| !hook.path.exists());
    if !has_new_hook || !host_hooks::is_live(&directory) {
        return Ok(());
    }

    let mut exit = Exit::usage(format!(
        "nothing was written, because etcd-hooks would run the converted hooks at once; pass --to DIRECTORY, preview \
         them with hook run --once --dir DIRECTORY/{HOOKS}, and then move them to {}",
        directory.display()
    ));
    if has_connection {
        exit = exit.with_note(&format!(
            "they then read the keys of the server that this host's hooks use; confd's nodes will be in \
             DIRECTORY/{CLIENT_CONFIG}, which you can pass to --config, or move to {} for all hooks",
            target.display()
        ));
    }
    Err(exit)
}

/// Fails if a new `client.conf` would send anything but the converted `hooks` to confd's nodes.
fn refuse_redirection(target: &Path, hooks: &[NewFile]) -> Result<(), Exit> {
    if target.join(CLIENT_CONFIG).exists() {
        return Ok(());
    }

    let entries = fs::read_dir(target.join(HOOKS)).into_iter().flatten();
    let mut paths = entries.flatten().map(|entry| entry.path());
    let other_hook = paths.find(|path| hooks.iter().all(|hook| hook.path != *path));
    let has_daemon =
        target == find_configuration_directory() && LocalDaemon::default_socket(false).is_some();

    let affected = match other_hook {
        Some(path) => path.display().to_string(),
        None if has_daemon => String::from("the commands and backups of this host's oxetcd"),
        None => return Ok(()),
    };
    Err(Exit::usage(format!(
        "nothing was written, because a new {} would also apply to {affected}; pass --hooks-only to keep the present \
         connection, or --to DIRECTORY to get the files elsewhere",
        target.join(CLIENT_CONFIG).display()
    )))
}

/// Fails if a file exists with another content. One with the same content is from an earlier run.
fn refuse_replacement(files: &[NewFile]) -> Result<(), Exit> {
    let differs = |file: &&NewFile| {
        let is_same = fs::read(&file.path).is_ok_and(|bytes| bytes == file.text.as_bytes());
        file.path.symlink_metadata().is_ok() && !is_same
    };
    let paths = files.iter().filter(differs);
    let paths = Vec::from_iter(paths.map(|file| file.path.to_string_lossy()));
    if paths.is_empty() {
        return Ok(());
    }

    Err(Exit::usage(format!(
        "nothing was written, because these files exist with another content: {}; remove them, pass --hooks-only to keep \
         {CLIENT_CONFIG}, or pass --to DIRECTORY to get the new files elsewhere",
        paths.join(", ")
    )))
}

fn write(file: &NewFile) -> Result<(), Exit> {
    if file.path.exists() {
        return Ok(());
    }

    let attributes = Attributes::from_mode(file.mode);
    create_directory(&to_parent(&file.path))
        .and_then(|()| atomic_file::create(&file.path, file.text.as_bytes(), attributes))
        .map(drop)
        .map_err(Exit::cannot("write", file.path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_resource_gets_a_valid_name_of_its_own() {
        let mut taken = BTreeSet::new();
        let resources = ["a/b.toml", "a-b.toml", "a b.toml", ".x.conf.toml", "toml"];
        let names = resources.map(|resource| choose_name(resource, &mut taken));
        assert_eq!(names, ["a-b", "a-b-2", "a-b-3", "x.conf", "resource"]);
    }
}
