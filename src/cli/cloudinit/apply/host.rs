//! Reads the current state of a host, and carries out a cloud-config plan on that host.

use std::fs;
use std::io::{self, IsTerminal, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use oxetcd_hookfile::schema::locations::{SEPARATE_DIRECTORY, find_directory_in_use};
use oxetcd_hookfile::units::UNIT_DIRECTORIES;
use oxetcd_system::config::sources::file::SYSTEM_PATH;
use oxetcd_system::host::stderr;

use super::error::Error;
use super::{disk, lock, root, run, systemd};
use crate::accounts::Accounts;
use crate::footprint::Footprint;
use crate::hook_record::{self, HostHooks};
use crate::merge::HostState;
use crate::paths;
use crate::plan::{Changes, Command, Plan, Step};

/// Whether changes are applied or only printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    /// Files are written and commands are run on the running host.
    Host,
    /// Files are written below the `--root` directory. Commands are printed instead of run.
    Root,
    /// Nothing is changed; files and commands are printed.
    Dry,
}

/// The target to which a plan is applied: this host, or a directory that stands in for its root
/// file system.
pub(crate) struct Host<'o> {
    pub(super) root: PathBuf,
    pub(super) mode: Mode,
    /// Whether `root` is `/`, so that the running systemd can be queried about units.
    pub(super) is_running: bool,
    out: &'o mut dyn Write,
    /// The non-fatal errors so far. They are returned together as `Error::Incomplete` at the end of
    /// the run.
    pub(super) errors: Vec<Error>,
    /// Whether this run has changed a file or an account, or would do so if it were not a dry run.
    pub(super) has_changed: bool,
    has_mark: bool,
    /// Whether the run is not that of the boot, and so may wait for units to stop.
    pub(crate) is_by_hand: bool,
    /// The lasting effects of the document that is applied.
    pub(crate) footprint: Footprint,
    /// Whether a full disk only leaves the hooks as they are, instead of stopping the run.
    pub(crate) may_skip_hooks: bool,
    /// The file whose write the previous attempt has already logged.
    pub(crate) retried_path: Option<String>,
    /// The lock that prevents concurrent runs of `etcd-cloudinit`. It is held until the `Host` is
    /// dropped.
    lock: Option<lock::RunLock>,
}

/// The maximum number of bytes to read from a system file, such as `/etc/hostname`.
pub(crate) const SYSTEM_FILE_BYTES_MAX: u64 = 16 << 20;

impl<'o> Host<'o> {
    /// Creates a handle for changing the host whose file system is at `root`. Messages are printed
    /// to `out`.
    pub(crate) fn new(root: &Path, dry_run: bool, out: &'o mut dyn Write) -> Self {
        let is_running = root == Path::new("/");
        let mode = match (dry_run, is_running) {
            (true, _) => Mode::Dry,
            (false, true) => Mode::Host,
            (false, false) => Mode::Root,
        };

        Self {
            root: root.to_path_buf(),
            mode,
            is_running,
            out,
            errors: Vec::new(),
            has_changed: false,
            has_mark: false,
            is_by_hand: false,
            footprint: Footprint::default(),
            may_skip_hooks: false,
            retried_path: None,
            lock: None,
        }
    }

    /// Waits for the lock that excludes other runs of `etcd-cloudinit`, and holds it until `self`
    /// is dropped. A dry run takes no lock.
    ///
    /// Call this before reading the host's state.
    ///
    /// # Errors
    ///
    /// [`Error::Lock`]: the lock cannot be created or taken, for example without root privileges.
    pub(crate) fn lock(&mut self) -> Result<(), Error> {
        let is_host = match self.mode {
            Mode::Dry => return Ok(()),
            Mode::Host => true,
            Mode::Root => false,
        };
        self.lock = Some(lock::take(&self.root, is_host).map_err(Error::Lock)?);
        Ok(())
    }

    /// Returns whether this is a dry run by an ordinary user, which shows what root would do.
    pub(crate) fn is_unprivileged_preview(&self) -> bool {
        self.mode == Mode::Dry && !nix::unistd::geteuid().is_root()
    }

    /// Returns whether this program reads from a terminal of the running host.
    pub(crate) fn has_terminal(&self) -> bool {
        self.is_running && io::stdin().is_terminal()
    }

    /// Returns whether a unit has started this program while the host boots.
    pub(crate) fn is_part_of_boot(&self) -> bool {
        self.is_running && std::env::var_os("INVOCATION_ID").is_some() && systemd::is_booting()
    }

    /// Returns whether `error` arose only because this dry run lacks root's permissions.
    pub(super) fn is_denied_in_preview(&self, error: &io::Error) -> bool {
        error.kind() == io::ErrorKind::PermissionDenied && self.is_unprivileged_preview()
    }

    /// Reads the machine ID, host name, accounts and hooks of the host.
    pub(crate) fn state(&self) -> HostState {
        let line = |path: &str| HostState::parse_line(&self.text(path)?);
        let kernel = || {
            if self.is_running {
                line("/proc/sys/kernel/hostname")
            } else {
                None
            }
        };

        HostState {
            machine_id: line("/etc/machine-id"),
            hostname: line("/etc/hostname").or_else(kernel),
            accounts: self.accounts(),
            hooks: self.hooks(),
            etcd_files: self.read_etcd_files(),
            drop_ins: self.list_drop_ins(),
            credentials: self.list_entries(paths::CREDENTIAL_STORE.trim_suffix('/'), ""),
            has_separate_directory: find_directory_in_use(&self.root) == SEPARATE_DIRECTORY,
        }
    }

    fn list_drop_ins(&self) -> Vec<String> {
        let directories = UNIT_DIRECTORIES.into_iter();
        directories
            .flat_map(|directory| self.list_entries(directory, ".service.d"))
            .flat_map(|directory| self.list_entries(&directory, ".conf"))
            .collect()
    }

    /// Lists the paths in `directory` that end with `suffix`. A directory that cannot be read counts as empty.
    fn list_entries(&self, directory: &str, suffix: &str) -> Vec<String> {
        let entries = fs::read_dir(paths::below(&self.root, directory));
        let entries = entries.into_iter().flatten().flatten();
        entries
            .map(|entry| format!("{directory}/{}", entry.file_name().to_string_lossy()))
            .filter(|path| path.ends_with(suffix))
            .collect()
    }

    /// Reads the unit files, the drop-ins and the configuration files of `etcd.service`.
    fn read_etcd_files(&self) -> Vec<(String, String)> {
        let units =
            ["/usr/lib", "/run", "/etc"].map(|top| format!("{top}/systemd/system/etcd.service"));
        let others = [SYSTEM_PATH, "/etc/default/etcd", "/etc/credstore/etcd.conf"];
        let paths = units.iter().map(String::as_str).chain(others);
        let mut files =
            Vec::from_iter(paths.filter_map(|path| Some((path.to_owned(), self.text(path)?))));

        for unit in &units {
            let target = root::resolve_parent(&self.root, &format!("{unit}.d/any"));
            let drop_ins = target.and_then(|target| disk::read_siblings(&target, ".conf"));
            for name in drop_ins.unwrap_or_default().keys() {
                let path = format!("{unit}.d/{name}.conf");
                files.extend(self.text(&path).map(|text| (path, text)));
            }
        }
        files
    }

    /// Reads the hook files, and the record of the hooks that earlier runs wrote.
    fn hooks(&self) -> HostHooks {
        let record = self.text(paths::HOOK_RECORD).unwrap_or_default();
        // Build a path from a dummy hook name. Only the path's directory is used.
        let target = root::resolve_parent(&self.root, &paths::hook("any"));
        let files = target.and_then(|target| disk::read_siblings(&target, paths::HOOK_EXTENSION));
        HostHooks {
            recorded: hook_record::parse(&record),
            // Treat a missing or unreadable directory as empty. No hook file is then removed, which
            // is the safe choice when the files cannot be checked for local edits.
            files: files.unwrap_or_default(),
        }
    }

    pub(super) fn accounts(&self) -> Accounts {
        let text = |path: &str| self.text(path).unwrap_or_default();
        Accounts::parse(
            &text("/etc/passwd"),
            &text("/etc/group"),
            &text("/etc/shadow"),
        )
    }

    /// Reads the text file at `path`, treating `self.root` as `/`. Returns `None` if the file
    /// cannot be read.
    pub(crate) fn text(&self, path: &str) -> Option<String> {
        // Follow a symbolic link in the last path component too, because files such as
        // `/etc/hostname` are often links.
        let target = root::resolve(&self.root, path).ok()?;
        let text = disk::read(&target, SYSTEM_FILE_BYTES_MAX).ok()?;
        Some(String::from_utf8_lossy_owned(text))
    }

    /// Changes a text file of the host and keeps its mode. A missing file counts as empty.
    pub(crate) fn edit(
        &mut self,
        path: &str,
        change: impl FnOnce(&str) -> String,
    ) -> io::Result<()> {
        let target = root::resolve(&self.root, path)?;
        let old = match disk::read(&target, SYSTEM_FILE_BYTES_MAX) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            bytes => String::from_utf8(bytes?).map_err(io::Error::other)?,
        };

        let new = change(&old);
        if new == old {
            return Ok(());
        }
        if self.mode == Mode::Dry {
            return writeln!(self.out, "write {path}");
        }

        let mode = fs::metadata(&target).map_or(0o644, |file| file.mode() & 0o777);
        disk::FileSpec {
            content: new.as_bytes(),
            mode,
            owner: None,
        }
        .write(&target)
        .map(drop)
    }

    /// Writes a file that only its owner can read, or removes it if there is no `content`. A dry run does neither.
    pub(crate) fn set_private_file(&self, path: &str, content: Option<&[u8]>) -> io::Result<()> {
        if self.mode == Mode::Dry {
            return Ok(());
        }

        let target = root::resolve_parent(&self.root, path)?;
        let spec = content.map(|content| disk::FileSpec {
            content,
            mode: 0o600,
            owner: None,
        });
        match spec {
            Some(spec) if !spec.is_current(&target) => spec.write(&target).map(drop),
            None if disk::exists(&target) => disk::remove(&target),
            Some(_) | None => Ok(()),
        }
    }

    /// Records the items of the document that the plan lacks, so that the run ends as incomplete.
    pub(crate) fn add_skipped(&mut self, items: Vec<String>) {
        self.errors.extend(items.into_iter().map(Error::Skipped));
    }

    /// Writes the files and runs the commands that `plan` lists.
    ///
    /// # Errors
    ///
    /// - [`Error::Path`]: a path cannot be resolved, or no file can be written there. This is
    ///   normally detected before anything is changed, but can also stop the run partway through.
    /// - [`Error::Incomplete`]: some SSH keys, file owners or unit commands failed. The rest of the
    ///   plan was applied.
    /// - Any other [`Error`]: a step failed, and the following steps were skipped.
    pub(crate) fn apply(&mut self, plan: &Plan) -> Result<(), Error> {
        for step in &plan.steps {
            self.check_step(step)?;
        }

        let mut changes = Changes::default();
        if self.text(paths::INCOMPLETE).is_some() {
            // Treat every file as changed, because an earlier run was interrupted. That run may
            // have written files without restarting their units.
            plan.steps
                .iter()
                .filter_map(Step::notify)
                .for_each(|notify| changes.record(&notify));
        }

        self.apply_steps(&plan.steps, &mut changes)?;

        self.apply_units(plan, changes)?;
        self.remove_mark()?;
        self.report_leftovers(plan);

        if self.errors.is_empty() {
            Ok(())
        } else {
            Err(Error::Incomplete(std::mem::take(&mut self.errors)))
        }
    }

    /// Asks systemd to start `unit` if it is not running, even if an earlier run of
    /// `etcd-cloudinit` has already started it. Does not wait for the start.
    pub(crate) fn ensure_started(&mut self, unit: &str) -> Result<(), Error> {
        if self.is_running && systemd::is_active(unit) {
            return Ok(());
        }
        self.run(&Command::new(["systemctl", "start", "--no-block", unit]))
    }

    /// Runs a command on the host. In a dry run or with `--root`, prints the command instead.
    ///
    /// # Errors
    ///
    /// - [`Error::Start`], [`Error::Command`]: the command cannot be run, or failed.
    /// - [`Error::Print`]: the output cannot be printed.
    pub(super) fn run(&mut self, command: &Command) -> Result<(), Error> {
        let line = serde_json::Value::from(command.words.clone()).to_string();
        match self.mode {
            Mode::Host => run::run(command),
            Mode::Root => writeln!(self.out, "{line}").map_err(Error::Print),
            Mode::Dry => writeln!(self.out, "run {line}").map_err(Error::Print),
        }
    }

    /// Prints a change that is about to be made, except in [`Mode::Root`].
    ///
    /// Before the first change to the running host, writes a marker file so that the next run can detect an interruption.
    ///
    /// # Errors
    ///
    /// - [`Error::Print`]: the output cannot be printed.
    /// - [`Error::Write`]: the marker file cannot be written.
    pub(super) fn announce(&mut self, change: &str) -> Result<(), Error> {
        self.has_changed = true;
        if self.mode == Mode::Host && !self.has_mark {
            self.has_mark = true;
            self.write_mark()?;
        }

        match self.mode {
            Mode::Dry => writeln!(self.out, "{change}").map_err(Error::Print),
            Mode::Host => {
                stderr::line(format_args!("etcd-cloudinit: {change}"));
                Ok(())
            }
            Mode::Root => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_state_lists_the_drop_ins_of_services() {
        let root = tempfile::tempdir().expect("a directory");
        let directory = root.path().join("etc/systemd/system/job.service.d");
        fs::create_dir_all(&directory).expect("a directory");
        for name in ["type.conf", "type.conf.bak"] {
            fs::write(directory.join(name), "").expect("a file");
        }

        let state = Host::new(root.path(), true, &mut io::sink()).state();
        assert_eq!(
            state.drop_ins,
            ["/etc/systemd/system/job.service.d/type.conf"]
        );
    }
}
