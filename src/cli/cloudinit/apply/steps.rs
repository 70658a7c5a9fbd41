//! Executes the steps of a plan, with one function for each kind of step.

use std::io;

use oxetcd_base::util::plural::counted;
use oxetcd_system::host::stderr;
use oxetcd_system::host::target::{Missing, Target, open_target};

use super::error::Error;
use super::host::{Host, Mode};
use super::{disk, keys};
use crate::check::KeyHolder;
use crate::paths::{
    DOCUMENT, DOCUMENT_RECORD, FILE_RECORD, HOOK_DIRECTORY, HOOK_RECORD, INCOMPLETE,
};
use crate::plan::{Changes, Command, File, Notify, Step};

impl Host<'_> {
    /// Checks that the step can write its file. Accepts a file that is already up to date even in a
    /// read-only directory, because that file needs no write.
    ///
    /// # Errors
    ///
    /// [`Error::Path`]: the path cannot be resolved, or a file cannot be written there.
    pub(super) fn check_step(&self, step: &Step) -> Result<(), Error> {
        let (path, is_done) = match step {
            Step::Write(file) => {
                let target = self.target(&file.path)?;
                let is_current = |target: Target| self.spec(file).is_current(&target);
                (&file.path, target.is_some_and(is_current))
            }
            Step::Mask { path, .. } => {
                let target = self.target(path)?;
                (path, target.is_some_and(|target| disk::is_mask(&target)))
            }
            Step::Hostname(_)
            | Step::Run(_)
            | Step::Keys(_)
            | Step::Remove { .. }
            | Step::Unmask { .. } => return Ok(()),
        };
        if is_done {
            return Ok(());
        }

        let checked = disk::check_writable(&self.root, path);
        self.tolerate_in_preview(checked)
            .map_err(|error| Error::Path {
                path: path.clone(),
                error,
            })
    }

    /// Replaces an error that root would not get in this dry run by an empty result.
    fn tolerate_in_preview<T: Default>(&self, result: io::Result<T>) -> io::Result<T> {
        match result {
            Err(error) if self.is_denied_in_preview(&error) => Ok(T::default()),
            other => other,
        }
    }

    /// Applies `steps` in order, up to the first failure that the run cannot tolerate.
    pub(super) fn apply_steps(
        &mut self,
        steps: &[Step],
        changes: &mut Changes,
    ) -> Result<(), Error> {
        let mut is_full = false;
        for step in steps {
            // After one failure, skip the other steps of hooks too, so that no record gets ahead of its files.
            let is_optional = self.may_skip_hooks && is_for_hooks(step);
            if is_optional && is_full {
                continue;
            }

            match self.apply_step(step, changes) {
                Err(error) if is_optional && error.path_without_space().is_some() => {
                    stderr::line(format_args!(
                        "etcd-cloudinit: warning: the hooks are not updated; free disk space, and run: systemctl restart etcd-cloudinit"
                    ));
                    self.errors.push(error);
                    is_full = true;
                }
                result => result?,
            }
        }
        Ok(())
    }

    /// Applies one step, and adds the units that it affects to `changes`.
    ///
    /// # Errors
    ///
    /// The step's command or file operation failed.
    fn apply_step(&mut self, step: &Step, changes: &mut Changes) -> Result<(), Error> {
        match step {
            Step::Hostname(name) => {
                let is_set = self
                    .text("/etc/hostname")
                    .is_some_and(|text| text.trim() == name);
                if is_set && self.mode == Mode::Host {
                    Ok(())
                } else {
                    self.run(&Command::new(["hostnamectl", "set-hostname", name]))
                }
            }
            Step::Run(command) => {
                self.has_changed = true;
                self.run(command)
            }
            Step::Keys(holder) => self.add_keys(holder),
            Step::Write(file) => self.write(file, changes),
            Step::Remove { path, notify } => self.remove(path, notify, changes),
            Step::Mask { path, unit } => self.mask(path, unit, changes),
            Step::Unmask { path, unit } => self.unmask(path, unit, changes),
        }
    }

    /// Resolves `path` within the target file system (`--root`). Returns `None` if the path's
    /// parent directory does not exist.
    fn target(&self, path: &str) -> Result<Option<Target>, Error> {
        let target = open_target(&self.root, path, Missing::Tolerated);
        self.tolerate_in_preview(target)
            .map_err(|error| Error::Path {
                path: String::from(path),
                error,
            })
    }

    /// Resolves `path`, treating `self.root` as `/`. Creates any missing parent directories.
    fn new_target(&self, path: &str) -> Result<Target, Error> {
        let target = open_target(&self.root, path, Missing::Created);
        let missing = || io::Error::other("its directory was removed");
        let target = target.and_then(|target| target.ok_or_else(missing));
        target.map_err(|error| Error::Write {
            path: String::from(path),
            error,
        })
    }

    /// Creates the marker file by which the next run can detect that this run was interrupted.
    ///
    /// # Errors
    ///
    /// [`Error::Write`]: the marker file cannot be written.
    pub(super) fn write_mark(&self) -> Result<(), Error> {
        let mark = disk::FileSpec {
            content: b"",
            mode: 0o644,
            owner: None,
        };
        let written = mark.write(&self.new_target(INCOMPLETE)?);
        written.map(drop).map_err(|error| Error::Write {
            path: String::from(INCOMPLETE),
            error,
        })
    }

    /// Removes the [`INCOMPLETE`] marker file, so that the next run knows that this run was not
    /// interrupted.
    ///
    /// # Errors
    ///
    /// [`Error::Remove`]: the file cannot be removed.
    pub(super) fn remove_mark(&self) -> Result<(), Error> {
        let mark = self.target(INCOMPLETE)?.filter(|mark| disk::exists(mark));
        match mark {
            Some(mark) if self.mode == Mode::Host => {
                disk::remove(&mark).map_err(|error| Error::Remove {
                    path: String::from(INCOMPLETE),
                    error,
                })
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Returns the content, mode and numeric owner to write for `file`. The owner is `None` if its
    /// user or group name does not exist on this host.
    fn spec<'f>(&self, file: &'f File) -> disk::FileSpec<'f> {
        let owner = file.owner.as_ref();
        disk::FileSpec {
            content: &file.content,
            mode: file.mode,
            owner: owner.and_then(|owner| self.accounts().ids(owner)),
        }
    }

    fn write(&mut self, file: &File, changes: &mut Changes) -> Result<(), Error> {
        let spec = self.spec(file);
        let target = self.target(&file.path)?;
        if target.is_some_and(|target| spec.is_current(&target)) {
            return Ok(());
        }

        let length = counted(file.content.len(), "byte", "bytes");
        if self.retried_path.as_ref() != Some(&file.path) {
            self.announce(&format!(
                "write {} ({length}, {:04o})",
                file.path, file.mode
            ))?;
        }
        if self.mode != Mode::Dry {
            let target = self.new_target(&file.path)?;
            let written = spec.write(&target).map_err(|error| Error::Write {
                path: file.path.clone(),
                error,
            })?;
            if written.in_place {
                stderr::line(format_args!(
                    "etcd-cloudinit: {} is a mount point; overwritten in place",
                    file.path
                ));
            }
            if let Some(owner) = &file.owner
                && (spec.owner.is_none() || !written.owned)
            {
                self.report_owner(&file.path, &owner.to_text());
            }
        }

        changes.record(&file.notify);
        Ok(())
    }

    fn remove(&mut self, path: &str, notify: &Notify, changes: &mut Changes) -> Result<(), Error> {
        let Some(target) = self.target(path)?.filter(|target| disk::exists(target)) else {
            return Ok(());
        };

        self.announce(&format!("remove {path}"))?;
        if self.mode != Mode::Dry {
            disk::remove(&target).map_err(|error| Error::Remove {
                path: String::from(path),
                error,
            })?;
        }
        changes.record(notify);
        Ok(())
    }

    /// Adds a user's missing SSH keys. A failure does not stop the run, so that one broken home directory cannot lock out
    /// the other users.
    fn add_keys(&mut self, holder: &KeyHolder) -> Result<(), Error> {
        match self.write_keys(holder) {
            Ok(true) => Ok(()),
            Ok(false) => {
                self.report_owner(&format!("{}/.ssh", holder.home), &holder.user);
                Ok(())
            }
            Err(error) => {
                let user = holder.user.clone();
                let error = Error::Keys { user, error };
                stderr::line(format_args!("etcd-cloudinit: {error}"));
                self.errors.push(error);
                Ok(())
            }
        }
    }

    /// Adds a user's missing SSH keys to `authorized_keys`. Returns false if the keys were written,
    /// but the user could not be made the owner of the file or its directory.
    fn write_keys(&mut self, holder: &KeyHolder) -> io::Result<bool> {
        let directory =
            self.tolerate_in_preview(keys::SshDirectory::open(&self.root, &holder.home))?;
        let current = match &directory {
            Some(directory) => self.tolerate_in_preview(directory.read())?,
            None => Vec::new(),
        };
        let Some((content, added)) = keys::add_missing(&current, &holder.keys) else {
            return Ok(true);
        };
        if let Some(lockout) = self.find_lockout(holder) {
            return Err(io::Error::other(lockout));
        }

        let path = format!("{}/.ssh/authorized_keys", holder.home);
        self.announce(&format!("add {} to {path}", counted(added, "key", "keys")))
            .map_err(io::Error::other)?;
        if self.mode == Mode::Dry {
            return Ok(true);
        }

        let accounts = self.accounts();
        let account = accounts.user(&holder.user);
        let owner = account.map(|account| (Some(account.uid), Some(account.gid)));
        let (directory, directory_owned) = match directory {
            Some(directory) => (directory, true),
            None => keys::SshDirectory::create(&self.root, &holder.home, owner)?,
        };
        let owned = directory.write(&content, owner)?;
        Ok(directory_owned && owned && account.is_some())
    }

    /// Warns that the owner of `path` could not be set, and records an error without stopping the
    /// run.
    ///
    /// With `--root`, only warns, because the failure is expected when writing to an image: its
    /// accounts may differ from the host's, and this process may lack root privileges.
    fn report_owner(&mut self, path: &str, owner: &str) {
        let error = Error::Owner {
            path: String::from(path),
            owner: String::from(owner),
        };
        stderr::line(format_args!("etcd-cloudinit: warning: {error}"));
        if self.mode == Mode::Host {
            self.errors.push(error);
        }
    }

    fn mask(&mut self, path: &str, unit: &str, changes: &mut Changes) -> Result<(), Error> {
        if self
            .target(path)?
            .is_some_and(|target| disk::is_mask(&target))
        {
            return Ok(());
        }

        self.announce(&format!("mask {unit}"))?;
        if self.mode != Mode::Dry {
            disk::mask(&self.new_target(path)?).map_err(|error| Error::Mask {
                unit: String::from(unit),
                error,
            })?;
        }
        changes.record(&Notify::UnitFile(String::from(unit)));
        Ok(())
    }

    fn unmask(&mut self, path: &str, unit: &str, changes: &mut Changes) -> Result<(), Error> {
        let masks = |target: &Target| disk::is_mask(target) || disk::is_empty(target);
        let Some(target) = self.target(path)?.filter(masks) else {
            return Ok(());
        };

        self.announce(&format!("unmask {unit}"))?;
        if self.mode != Mode::Dry {
            std::fs::remove_file(&*target).map_err(|error| Error::Unmask {
                unit: String::from(unit),
                error,
            })?;
        }
        changes.record(&Notify::UnitFile(String::from(unit)));
        Ok(())
    }
}

/// Returns whether `step` changes a hook file, or one of the records and copies that change with it.
fn is_for_hooks(step: &Step) -> bool {
    let (Step::Write(File { path, .. }) | Step::Remove { path, .. }) = step else {
        return false;
    };
    path.starts_with(HOOK_DIRECTORY)
        || [HOOK_RECORD, FILE_RECORD, DOCUMENT, DOCUMENT_RECORD].contains(&path.as_str())
}
