//! Finds and reads the files of confd, as confd does.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{self, Path, PathBuf};

use clap::ArgMatches;

use oxetcd_base::api::Api;
use oxetcd_base::util::user_file;
use oxetcd_template::confd::conversion::Remark;

use super::formats::{Resource, Settings};
use super::print_remark;
use crate::Exit;
use crate::frame::args;
use crate::hook::read_api;

const SETTINGS_FILE: &str = "confd.toml";
const RESOURCES: &str = "conf.d";

/// An installation of confd, with the flags that override its settings.
pub(super) struct Confd {
    /// The path of `confd.toml`, or `None` if there is no such file.
    pub(super) settings_file: Option<PathBuf>,
    pub(super) settings: Settings,
    /// The directory that has `conf.d`.
    pub(super) directory: PathBuf,
    templates: PathBuf,
    pub(super) api: Api,
    given_prefix: Option<String>,
}

pub(super) struct ConvertedHook {
    pub(super) text: String,
    /// Whether nothing is left to convert by hand.
    pub(super) is_complete: bool,
    /// Whether it has the text of a file that not every user can read.
    pub(super) is_private: bool,
}

/// Returns whether `path` is confd's directory or its configuration file, and not a resource.
pub(super) fn is_installation(path: &Path) -> Result<bool, Exit> {
    // Read only a regular file here, because a pipe can be read only once.
    if !path.is_file() || find_directory_above(path).is_some() {
        return Ok(path.is_dir());
    }

    let text = read(path)?;
    let has_settings = Settings::parse(&text).is_ok_and(|settings| settings.has_any());
    Ok(!Resource::is_in(&text) && (has_settings || path.ends_with(SETTINGS_FILE)))
}

impl Confd {
    /// Opens the installation whose directory, `conf.d` or configuration file is `path`.
    pub(super) fn open_installation(path: &Path, matches: &ArgMatches) -> Result<Self, Exit> {
        let is_directory = path.is_dir();
        let is_in_resources = path
            .canonicalize()
            .is_ok_and(|real| real.ends_with(RESOURCES));
        let directory = if !is_directory || path.ends_with(RESOURCES) {
            to_parent(path)
        } else if is_in_resources && !path.join(RESOURCES).exists() {
            path.join("..")
        } else {
            path.to_owned()
        };
        let file = if is_directory {
            find_settings(&directory)
        } else {
            Some(path.to_owned())
        };

        let mut confd = Self::open(directory, file, matches)?;
        confd.follow_confdir(matches);
        Ok(confd)
    }

    /// Opens the installation to which a resource belongs.
    pub(super) fn open_around(resource: &Path, matches: &ArgMatches) -> Result<Self, Exit> {
        let directory =
            find_directory_above(resource).unwrap_or_else(|| to_parent(resource).join(".."));
        let mut file = find_settings(&directory);

        // Only root may be able to read the file, because it can have a password.
        if let Some(path) = file.take_if(|path| fs::File::open(path).is_err()) {
            let remark = "this file cannot be read, so the hook lacks its prefix and its backend; pass --prefix and --api";
            print_remark(&path, &Remark::note(remark));
        }
        Self::open(directory, file, matches)
    }

    fn open(
        directory: PathBuf,
        settings_file: Option<PathBuf>,
        matches: &ArgMatches,
    ) -> Result<Self, Exit> {
        let settings = match &settings_file {
            Some(file) => Settings::parse(&read(file)?).map_err(|error| invalid(file, error))?,
            None => Settings::default(),
        };
        let given_prefix = args::text(matches, "prefix").filter(|prefix| !prefix.is_empty());

        let api = if matches.contains_id("api") {
            read_api(matches)
        } else {
            let place = settings_file.as_ref().unwrap_or(&directory);
            settings.api().map_err(|error| invalid(place, error))?
        };
        Ok(Self {
            settings_file,
            settings,
            templates: choose_templates(&directory, matches),
            directory,
            api,
            given_prefix: given_prefix.map(String::from),
        })
    }

    /// Moves to the directory that `confdir` names. A copy of an installation may name one that this host lacks.
    fn follow_confdir(&mut self, matches: &ArgMatches) {
        let named = self.directory.join(&self.settings.confdir);
        if self.settings.confdir.is_empty() {
            return;
        }

        if named.is_dir() {
            self.templates = choose_templates(&named, matches);
            self.directory = named;
        } else {
            self.print(&Remark::note(format!(
                "`confdir` does not exist, so the resources are those of {}",
                self.directory.display()
            )));
        }
    }

    /// Prints remarks about the settings, and fails if one of them is an error.
    pub(super) fn report(&self, remarks: &[Remark]) -> Result<(), Exit> {
        for remark in remarks {
            self.print(remark);
        }

        if remarks.iter().any(|remark| remark.is_error) {
            return Err(Exit::plain(1, "nothing was converted"));
        }
        Ok(())
    }

    fn print(&self, remark: &Remark) {
        print_remark(
            self.settings_file.as_ref().unwrap_or(&self.directory),
            remark,
        );
    }

    /// Returns `conf.d`.
    pub(super) fn to_resource_directory(&self) -> PathBuf {
        self.directory.join(RESOURCES)
    }

    /// Converts a resource to a hook, and prints the remarks about it.
    pub(super) fn convert(&self, path: &Path) -> Result<ConvertedHook, Exit> {
        let given_prefix = self.given_prefix.as_deref();
        let resource = Resource::parse(&read(path)?, &self.settings.prefix, given_prefix);
        let mut resource = resource.map_err(|error| invalid(path, error))?;
        if self.settings.is_sync_only {
            resource.remove_commands();
        }

        // confd looks below its templates even for a path that begins with a slash.
        let below = self.templates.join(resource.src.trim_start_matches('/'));
        let template = if below.exists() {
            below
        } else {
            self.templates.join(&resource.src)
        };
        let (text, remarks) = resource.to_hook(&read(&template)?, self.api);

        for remark in &remarks {
            let has_line = remark.line.is_some();
            print_remark(if has_line { &template } else { path }, remark);
        }
        let is_complete = remarks.iter().all(|remark| !remark.is_error);
        let is_private =
            |file: &Path| fs::metadata(file).is_ok_and(|found| found.mode() & 0o004 == 0);
        Ok(ConvertedHook {
            text,
            is_complete,
            is_private: is_private(path) || is_private(&template),
        })
    }
}

/// Lists the resources in and below a directory, in the order of confd. Like confd, it follows no link to a directory.
pub(super) fn list_resources(directory: &Path) -> Result<Vec<PathBuf>, Exit> {
    let entries = fs::read_dir(directory).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let mut entries = entries.map_err(Exit::cannot("read", directory.display()))?;
    entries.sort_by_key(fs::DirEntry::file_name);

    let mut resources = Vec::new();
    for entry in entries {
        let path = entry.path();
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            resources.extend(list_resources(&path)?);
        } else if path.to_string_lossy().ends_with("toml") && !path.is_dir() {
            resources.push(path);
        }
    }
    Ok(resources)
}

/// Returns the directory whose `conf.d` has this resource, at any depth.
fn find_directory_above(resource: &Path) -> Option<PathBuf> {
    let find = |path: &Path| {
        let mut ancestors = path.ancestors().skip(1);
        ancestors
            .find(|path| path.ends_with(RESOURCES))
            .map(to_parent)
    };
    let is_plain = |path: &Path| {
        path.components()
            .all(|part| part != path::Component::ParentDir)
    };

    // Prefer the path as it was typed, for the messages. With `..`, it may only pass through conf.d.
    if is_plain(resource) {
        find(resource).or_else(|| find(&path::absolute(resource).ok()?))
    } else {
        find(&resource.canonicalize().ok()?)
    }
}

/// Returns the `confd.toml` of a directory. A dangling link counts, so that reading it fails.
fn find_settings(directory: &Path) -> Option<PathBuf> {
    let file = directory.join(SETTINGS_FILE);
    file.symlink_metadata().is_ok().then_some(file)
}

fn choose_templates(directory: &Path, matches: &ArgMatches) -> PathBuf {
    let given = matches.get_one::<PathBuf>("templates").cloned();
    given.unwrap_or_else(|| directory.join("templates"))
}

pub(super) fn to_parent(path: &Path) -> PathBuf {
    let parent = path.parent().filter(|parent| !parent.is_empty());
    parent.unwrap_or(Path::new(".")).to_owned()
}

fn invalid(path: &Path, error: impl std::fmt::Display) -> Exit {
    Exit::plain(1, format!("{}: error: {error}", path.display()))
}

fn read(path: &Path) -> Result<String, Exit> {
    user_file::read_bytes(path, user_file::SIZE_MAX)
        .and_then(user_file::decode)
        .map_err(Exit::cannot("read", path.display()))
}
