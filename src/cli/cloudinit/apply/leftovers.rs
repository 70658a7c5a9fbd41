//! Names the things on the host that a document does not want, but that a run does not remove.

use std::fs;
use std::os::unix::fs::MetadataExt;

use nix::unistd::{getegid, geteuid};

use oxetcd_fleet::rollout::advice::quote;
use oxetcd_system::host::stderr;

use super::host::{Host, Mode};
use super::{disk, root, systemd};
use crate::footprint::{Item, Kind};
use crate::paths::FOOTPRINT_RECORD;
use crate::plan::Plan;

/// The setgid bit. A new file in such a directory gets the directory's group.
const SETGID: u32 = 0o2000;

impl Host<'_> {
    /// Reports the leftovers after `plan`, and records the document's footprint for the next run.
    pub(super) fn report_leftovers(&self, plan: &Plan) {
        for item in self.footprint.list_obstacles(plan) {
            if let Some((state, remedy)) = self.describe(&item) {
                stderr::line(format_args!(
                    "etcd-cloudinit: warning: {state}, which conflicts with the document; this program does not undo that, so {remedy}"
                ));
            }
        }

        let record = self.text(FOOTPRINT_RECORD).unwrap_or_default();
        for item in self.footprint.list_dropped(&record, plan) {
            if let Some((state, remedy)) = self.describe(&item) {
                stderr::line(format_args!(
                    "etcd-cloudinit: note: {state}, as an earlier document has asked; if you no longer want that, {remedy}"
                ));
            }
        }

        // Keep no record in an image, in which no command has run.
        if self.mode == Mode::Host
            && let Some(updated) = self.footprint.update(&record)
            && let Err(error) = self.set_private_file(FOOTPRINT_RECORD, Some(updated.as_bytes()))
        {
            stderr::line(format_args!(
                "etcd-cloudinit: warning: cannot write {FOOTPRINT_RECORD}: {error}"
            ));
        }
    }

    /// Returns the state of the host and the way to change it, if the host has `item`.
    fn describe(&self, item: &Item) -> Option<(String, String)> {
        if !self.has_item(item) {
            return None;
        }

        let Item {
            kind,
            subject,
            detail,
        } = item;
        let word = quote(subject);
        Some(match kind {
            Kind::File => (
                format!("{subject} still exists"),
                format!("restore the file that it has replaced, or else run: rm {word}"),
            ),
            Kind::Appended => (
                format!("{subject} still has appended text"),
                String::from("edit that file"),
            ),
            Kind::FileUser => (
                format!("{subject} still has another owner than root"),
                String::from("set owner: root"),
            ),
            Kind::FileGroup => (
                format!("{subject} still has another group than root"),
                String::from("name the group in owner"),
            ),
            Kind::User => (
                format!("user {subject} still exists"),
                format!("check that nobody logs in as that user, and run: userdel {word}"),
            ),
            Kind::Member => (
                format!("user {subject} is still in the group {detail}"),
                format!("run: gpasswd --delete {word} {detail}"),
            ),
            Kind::Password => (
                format!("user {subject} still has a password"),
                String::from("set passwd: '*'"),
            ),
            Kind::Link => (
                format!("{detail} is still enabled through {subject}"),
                format!("run: rm {word}; systemctl daemon-reload"),
            ),
            Kind::Key => (
                format!(
                    "{subject} still has the key that ends in {:?}",
                    to_ending(detail)
                ),
                String::from("remove that line"),
            ),
            Kind::Mask => (
                format!("{detail} is still masked"),
                format!("run: rm {word}; systemctl daemon-reload"),
            ),
            Kind::Enabled => (
                format!("{subject} is still enabled"),
                format!("run: systemctl disable {word}"),
            ),
            Kind::Started => (
                format!("{subject} is still running"),
                format!("run: systemctl stop {word}"),
            ),
        })
    }

    fn has_item(
        &self,
        Item {
            kind,
            subject,
            detail,
        }: &Item,
    ) -> bool {
        let target = || root::resolve_parent(&self.root, subject);
        let text = || self.text(subject).unwrap_or_default();
        match kind {
            Kind::File => {
                target().is_ok_and(|target| disk::exists(&target) && !disk::is_mask(&target))
            }
            Kind::Appended => !detail.is_empty() && text().contains(detail),
            Kind::FileUser | Kind::FileGroup => {
                self.has_other_owner(subject, *kind).unwrap_or(false)
            }
            Kind::User => self
                .accounts()
                .user(subject)
                .is_some_and(|account| account.uid != 0),
            Kind::Member => self.accounts().is_member(subject, detail),
            Kind::Password => self.accounts().has_usable_password(subject),
            Kind::Link => target().is_ok_and(|target| target.is_symlink()),
            Kind::Key => text().lines().any(|line| line.trim() == detail),
            Kind::Mask => target().is_ok_and(|target| disk::is_mask(&target)),
            Kind::Enabled => self.is_running && systemd::has_install_links(subject),
            Kind::Started => self.is_running && systemd::is_active(subject),
        }
    }

    /// Returns whether the file at `path` has another user, or another group, than it would get as a new file.
    fn has_other_owner(&self, path: &str, kind: Kind) -> std::io::Result<bool> {
        // A dry run has not replaced the files that have changed.
        if self.mode == Mode::Dry {
            return Ok(false);
        }

        let target = root::resolve_parent(&self.root, path)?;
        let file = fs::symlink_metadata(&target)?;
        if kind == Kind::FileUser {
            return Ok(file.uid() != geteuid().as_raw());
        }

        let directory = fs::metadata(disk::parent_of(&target)?)?;
        let is_inherited = directory.mode() & SETGID != 0 && file.gid() == directory.gid();
        Ok(file.gid() != getegid().as_raw() && !is_inherited)
    }
}

/// Returns the end of an SSH key, which has its comment.
fn to_ending(key: &str) -> &str {
    const CHARS_MAX: usize = 32;
    let start = key.char_indices().rev().nth(CHARS_MAX - 1);
    start.map_or(key, |(at, _)| &key[at..])
}
