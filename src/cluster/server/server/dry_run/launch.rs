//! Determines the options, working directory and user that oxetcd would start with if it replaced
//! this host's etcd.

use std::collections::BTreeMap;
use std::ffi::{CString, OsString};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use nix::unistd::{Gid, Uid, User, geteuid, getgrouplist, setgid, setgroups, setuid};

use oxetcd_lifecycle::bootstrap::Forecast;
use oxetcd_system::config::MemberConfig;
use oxetcd_system::config::sources::env::{self, Variables};
use oxetcd_system::host::Failure;
use oxetcd_system::host::owner::switch_to_owner;
use oxetcd_system::host::systemd::{NextStart, PACKAGED_UNIT, UnitFiles};

use super::process::EtcdProcess;

/// Paths that the .deb and .rpm install. Installation fails if a file that no package owns is
/// already at one of these paths.
const PACKAGED_FILES: [&str; 4] = [
    "/usr/bin/etcd",
    "/usr/bin/etcdctl",
    "/usr/bin/etcdutl",
    "/usr/lib/systemd/system/etcd.service",
];

/// The command line, environment and user that oxetcd would be started with.
pub(super) struct Launch {
    pub(super) arguments: Vec<OsString>,
    pub(super) variables: Variables,
    pub(super) process: Option<EtcdProcess>,
    directory: PathBuf,
    /// The `User=` setting of the systemd unit.
    user: Option<String>,
    /// Whether a systemd unit starts it.
    has_unit: bool,
}

impl Launch {
    /// Describes an etcd that would be started with `arguments`, and with this process's
    /// environment, working directory and user.
    pub(super) fn from_arguments(arguments: Vec<OsString>) -> Self {
        Self {
            arguments,
            variables: env::current(),
            process: None,
            directory: PathBuf::from("."),
            user: None,
            has_unit: false,
        }
    }

    /// Determines how the etcd with process id `id` is launched. Without an id, uses the only
    /// running etcd, or `etcd.service` if none is running.
    ///
    /// The systemd unit's files take precedence over the running process's options, because the
    /// next start reads those files.
    ///
    /// # Errors
    ///
    /// No etcd is found, several are running, or process `id` cannot be inspected.
    pub(super) fn find(id: Option<u32>, forecast: &mut Forecast) -> Result<Self, Failure> {
        let process = choose_process(id)?;
        let unit = match &process {
            Some(process) => process.cgroups.find_service().map(String::from),
            None => Some(PACKAGED_UNIT.to_owned()),
        };
        let unit = unit.unwrap_or_default();

        let of_unit = read_unit(&unit, process.as_ref(), forecast);
        let has_unit = of_unit.is_some();
        let start = match (of_unit, &process) {
            (Some(start), _) => {
                forecast.note(format!("options: from the files of {unit}"));
                check_installation(&unit, &start, forecast);
                start
            }
            (None, Some(process)) => {
                forecast.note(format!("options: from process {}", process.id));
                forecast.warn(
                    "no unit starts this etcd directly: check that your script or container runs oxetcd's program afterwards",
                );
                NextStart {
                    command: process.command.clone(),
                    variables: process.variables.clone(),
                    user: None,
                    directory: process.directory.clone(),
                    skipped: None,
                }
            }
            (None, None) => {
                return Err(Failure::Other(format!(
                    "found neither a running etcd nor the options of {unit}: run this as root, or give etcd's options after --"
                )));
            }
        };

        Ok(Self {
            arguments: start
                .command
                .into_iter()
                .skip(1)
                .map(OsString::from)
                .collect(),
            variables: (start.variables.into_iter())
                .map(|(name, value)| (name, OsString::from(value)))
                .collect(),
            process,
            directory: start.directory,
            user: start.user,
            has_unit,
        })
    }

    /// Switches this process to etcd's working directory and user, so that the dry run has the same
    /// file access as etcd. Call this before starting threads.
    ///
    /// # Errors
    ///
    /// The process cannot switch to that user.
    pub(super) fn enter(&self, forecast: &mut Forecast) -> Result<(), Failure> {
        if let Err(error) = std::env::set_current_dir(&self.directory) {
            forecast.refuse(format!("cannot enter the working directory {}: {error}; create it for the user of the service", self.directory.display()));
        }
        self.switch_user()
            .map_err(|error| format!("cannot continue as the user of etcd: {error}").into())
    }

    /// Continues as the owner of the data directory if the daemon would, which it does as root outside a unit. Call this
    /// before starting threads.
    pub(super) fn follow_owner(&self, config: &MemberConfig, forecast: &mut Forecast) {
        if self.has_unit || config.etcd_files.is_none() {
            return;
        }

        let folder = config.find_owned_folder();
        let shown = folder.display();
        if self.process.is_some() {
            if let Err(error) = switch_to_owner(folder) {
                forecast.warn(format!("cannot run as the owner of {shown}: {error}"));
            }
        } else if geteuid().is_root() && folder.metadata().is_ok_and(|found| found.uid() != 0) {
            // Options alone do not show whether a unit will start the daemon.
            forecast.warn(format!(
                "the files are checked as root: unless a unit runs etcd as root, repeat this as the owner of {shown}"
            ));
        }
    }

    fn switch_user(&self) -> nix::Result<()> {
        if !geteuid().is_root() {
            return Ok(());
        }

        let named = self
            .user
            .as_deref()
            .map(User::from_name)
            .transpose()?
            .flatten();
        let runs_as_named_user = |process: &&EtcdProcess| {
            named
                .as_ref()
                .is_none_or(|user| user.uid.as_raw() == process.user)
        };
        let process = self.process.as_ref().filter(runs_as_named_user);

        let (user, groups): (Uid, Vec<Gid>) = match (process, &named) {
            (Some(process), _) => (
                Uid::from_raw(process.user),
                process.groups.iter().copied().map(Gid::from_raw).collect(),
            ),
            (None, Some(user)) => {
                let name = CString::new(user.name.as_str()).unwrap_or_default();
                (user.uid, getgrouplist(&name, user.gid)?)
            }
            (None, None) => return Ok(()),
        };

        if !user.is_root()
            && let Some(primary) = groups.first()
        {
            setgroups(&groups)?;
            setgid(*primary)?;
            setuid(user)?;
        }
        Ok(())
    }
}

fn choose_process(id: Option<u32>) -> Result<Option<EtcdProcess>, Failure> {
    if let Some(id) = id {
        let process = EtcdProcess::read(id).map(Some);
        return process.map_err(|error| format!("cannot inspect process {id}: {error}").into());
    }
    let mut found = EtcdProcess::list();
    if found.len() < 2 {
        return Ok(found.pop());
    }
    let describe =
        |one: &EtcdProcess| format!("-pid {} ({})", one.id, one.files.data_dir.display());
    let choices: Vec<_> = found.iter().map(describe).collect();
    Err(Failure::Other(format!(
        "several etcds run here: choose {}",
        choices.join(" or ")
    )))
}

/// Returns the command and environment that `unit` would run once oxetcd is installed. Warns if the
/// unit's options have changed since the running etcd started.
fn read_unit(
    unit: &str,
    process: Option<&EtcdProcess>,
    forecast: &mut Forecast,
) -> Option<NextStart> {
    let mut files = UnitFiles::read(unit)?;
    let running = process.map_or_else(BTreeMap::new, |process| process.variables.clone());
    if let Some((process, next)) = process.zip(files.resolve(&running)) {
        let mut names = running.keys().chain(next.variables.keys());
        if process.command.get(1..) != next.command.get(1..)
            || names.any(|name| {
                name.starts_with("ETCD_") && running.get(name) != next.variables.get(name)
            })
        {
            forecast.warn(format!(
                "the options of {unit} have changed since etcd started; the new ones are checked, and take effect at the switch"
            ));
        }
    }
    files.install();
    files.resolve(&running)
}

/// Checks that the oxetcd package can be installed, and that `unit` would then run oxetcd.
fn check_installation(unit: &str, start: &NextStart, forecast: &mut Forecast) {
    if let Some(failure) = &start.skipped {
        forecast.refuse(failure);
    }
    let program = start.command.first().map_or("", String::as_str);
    if unit != PACKAGED_UNIT || !matches!(program, "/usr/bin/etcd" | "/bin/etcd") {
        forecast.warn(format!(
            "the packages leave {unit} as it is, which runs {program}: after the installation, make it run /usr/bin/etcd, and \
             restart it"
        ));
    }
    for path in PACKAGED_FILES.into_iter().filter(|path| is_unowned(path)) {
        forecast.warn(format!(
            "{path} belongs to no package, so the .deb and the .rpm refuse to be installed: move a program to /usr/local/bin, \
             and a unit to /etc/systemd/system"
        ));
    }
}

/// Returns whether `path` exists but belongs to no package. Returns false on a host without dpkg or
/// rpm.
fn is_unowned(path: &str) -> bool {
    let ask = |program: &str, flag: &str, path: &str| {
        let output = Command::new(program).args([flag, path]).output();
        output.ok().map(|output| output.status.success())
    };
    Path::new(path).exists()
        && [path, path.trim_start_matches("/usr")]
            .into_iter()
            .all(|path| {
                ask("dpkg-query", "-S", path).or_else(|| ask("rpm", "-qf", path)) == Some(false)
            })
}
