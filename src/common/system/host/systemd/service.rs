//! The environment that `etcd.service` starts with, for commands that an operator runs beside it.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use super::drop_ins;
use super::environment::Environment;
use crate::config::sources::daemon_args::DAEMON_ARGS;
use crate::config::sources::env::Variables;
use crate::config::{Action, MemberConfig, V3_DEFAULT_VARIABLE, locate_data, read_action};
use crate::host::Failure;

const UNIT: &str = "etcd.service";

/// The directory in which the service finds its certificates and secrets.
pub const CREDENTIAL_STORE: &str = "/etc/credstore";

/// The variables that the files of the service set.
pub struct ServiceOptions {
    pub values: BTreeMap<String, String>,
    /// For each variable that comes from an environment file, the path of that file. Such a variable overrides every drop-in.
    pub files: BTreeMap<String, String>,
    /// The arguments in the service's command, as far as its files decide them.
    pub arguments: Vec<String>,
    /// Whether variables may be missing, because a file is unreadable or only systemd can expand them.
    is_partial: bool,
}

impl ServiceOptions {
    /// Reads the unit, its drop-ins and its environment files below `root`.
    pub fn read(root: &Path) -> Self {
        Self::from_unit(root, drop_ins::read_unit(root, UNIT))
    }

    /// Merges the environment files of `unit`, which are read below `root`, over its variables.
    fn from_unit(root: &Path, unit: Environment) -> Self {
        let mut is_partial = unit.is_opaque || !unit.undecided.is_empty();
        let mut values = unit.variables;
        let mut files = BTreeMap::new();

        for path in unit.files {
            let text = fs::read_to_string(root.join(path.trim_start_matches('/')));
            is_partial |= is_unreadable(&text);
            for (name, value) in
                oxetcd_base::util::environment_file::parse(&text.unwrap_or_default())
            {
                files.insert(name.clone(), path.clone());
                values.insert(name, value);
            }
        }

        Self {
            values,
            files,
            arguments: unit.arguments,
            is_partial,
        }
    }
}

/// Returns whether a read failed for a reason other than a missing file.
fn is_unreadable<T>(read: &io::Result<T>) -> bool {
    read.as_ref()
        .is_err_and(|error| error.kind() != ErrorKind::NotFound)
}

/// Returns the variables of the service, and a note for the operator, if this is `etcd -print-config` or `etcd -check`
/// without any other option on a host that has the unit.
pub fn inspected_environment(own: &Variables) -> Option<(Variables, String)> {
    let arguments: Vec<_> = std::env::args_os().skip(1).collect();
    let [flag] = arguments.as_slice() else {
        return None;
    };
    let is_option = |name: &String| name.starts_with("ETCD_") || name == "CREDENTIALS_DIRECTORY";
    if !matches!(
        flag.to_str()?.trim_start_matches('-'),
        "print-config" | "check"
    ) || own.keys().any(is_option)
    {
        return None;
    }
    service_environment()
}

/// Fails if the service, which has these variables, would not start because systemd skips a security option.
pub fn check_inspected(variables: &Variables) -> Result<(), Failure> {
    // A wrapper may read the files itself.
    if drop_ins::read_unit(Path::new("/"), UNIT).is_opaque {
        return Ok(());
    }
    drop_ins::check_skipped(UNIT, &|name| variables.contains_key(name))
}

/// Returns the member name of the service, if `data_dir` is its data directory.
pub fn member_name(data_dir: &Path) -> Option<String> {
    let config = read_service_config(&[])?;
    let own = locate_data(&std::path::absolute(data_dir).ok()?, None).own;
    (config.data_dir == own).then_some(config.name)
}

/// Returns the data directory of the service, if the service is a worker that has run and `path` is in that directory.
pub fn find_worker_directory(path: &Path) -> Option<PathBuf> {
    let config = read_service_config(&[])?;
    let is_inside = std::path::absolute(path)
        .ok()?
        .starts_with(&config.data_dir);
    let has_run = ["members", "enrolment"]
        .iter()
        .any(|name| config.data_dir.join(name).exists());
    (config.proxy.is_some() && is_inside && has_run).then_some(config.data_dir)
}

/// Returns the configuration with which the service starts if its command has these `flags`. Returns none if the host
/// has no such service, or its options are not valid.
pub fn read_service_config(flags: &[&str]) -> Option<MemberConfig> {
    let (variables, _) = service_environment()?;
    let arguments = flags.iter().chain(&["-check"]).map(Into::into);
    let Ok(Action::Check { config, .. }) = read_action(arguments, &variables) else {
        return None;
    };
    Some(*config)
}

fn service_environment() -> Option<(Variables, String)> {
    let root = Path::new("/");
    let unit = drop_ins::read_unit(root, UNIT);
    if unit.variables.is_empty() {
        return None;
    }

    let mut options = ServiceOptions::from_unit(root, unit);
    options.values.retain(|name, _| {
        name.starts_with("ETCD_") || [V3_DEFAULT_VARIABLE, DAEMON_ARGS].contains(&name.as_str())
    });
    options.values.insert(
        "CREDENTIALS_DIRECTORY".to_owned(),
        CREDENTIAL_STORE.to_owned(),
    );

    let is_partial = options.is_partial || is_unreadable(&fs::read_dir(CREDENTIAL_STORE));
    let caveat = if is_partial {
        "; some are missing, since they need root or only systemd can expand them"
    } else {
        ""
    };
    let note = format!("using the variables of {UNIT} and the files of {CREDENTIAL_STORE}{caveat}");
    Some((
        options
            .values
            .into_iter()
            .map(|(name, value)| (name, value.into()))
            .collect(),
        note,
    ))
}
