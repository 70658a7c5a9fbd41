//! Runs the checks of a git checkout for a keys file.

use std::path::Path;

use oxetcd_fleet::history::{HistoryQuery, PlannedChange, WantedKeys};
use oxetcd_site::Check;
use oxetcd_site::git::{Difference, DifferenceKind};
use oxetcd_site::keys_file::{CheckoutFault, KeysFile};
use oxetcd_system::host::stderr;

use super::checkout::{Checkout, fetch_applied};
use crate::Exit;
use crate::frame::session::Session;
use crate::frame::terminal::diff::to_safe_line;
use crate::wait::progress::print_progress;

/// A keys file that git tracks or may track.
pub(super) struct FileCheckout {
    pub(super) checkout: Checkout,
    faults: Vec<CheckoutFault>,
    allows_divergence: bool,
}

/// The treatment of a checkout that is older than the applied commit.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OlderCheckout {
    Note,
    Refuse,
}

impl FileCheckout {
    /// Asks git about `file`. Returns `None` for a stream, outside a repository, and for a file that git ignores, because
    /// such a file is generated or decrypted, and no commit has it.
    pub(super) fn read(file: &KeysFile) -> Result<Option<Self>, Exit> {
        let paths = file.list_paths();
        let Some(own) = paths.first().cloned() else {
            return Ok(None);
        };
        let directory = own.parent().unwrap_or(Path::new("/"));
        let Some(mut checkout) = Checkout::read(directory, paths)? else {
            return Ok(None);
        };

        let is_ignored = |found: &Difference| found.kind == DifferenceKind::Ignored;
        let differences = &checkout.differences;
        if differences
            .iter()
            .any(|found| is_ignored(found) && own.starts_with(&found.path))
        {
            return Ok(None);
        }

        let faults = file.check_checkout(checkout.repository.root(), differences);
        checkout.is_dirty = !differences.iter().all(is_ignored);
        Ok(Some(Self {
            checkout,
            faults,
            allows_divergence: file.allows(Check::DivergedBranch),
        }))
    }

    pub(super) fn has_faults(&self) -> bool {
        !self.faults.is_empty()
    }

    /// Fails if a fault affects `plan`, and warns of the others. Call this before printing the plan, which may have the
    /// content of an ignored file.
    pub(super) fn check_files(&self, plan: &PlannedChange) -> Result<(), Exit> {
        let is_changed = |key: &String| plan.keys.iter().any(|diff| *diff.key == *key.as_bytes());
        let mut errors = Vec::new();

        for CheckoutFault { text, keys } in &self.faults {
            let text = to_safe_line(text.as_bytes());
            if keys.is_empty() || keys.iter().any(is_changed) {
                errors.push(text);
            } else {
                stderr::line(format_args!("warning: {text}"));
            }
        }

        if errors.is_empty() {
            return Ok(());
        }
        Err(Exit::refused(errors.join("\n") + "\nnothing was changed"))
    }

    /// Fails if this checkout lacks changes of the commit from which `wanted` was applied last.
    pub(super) async fn check_commit(
        &self,
        session: &Session,
        wanted: &WantedKeys,
        older: OlderCheckout,
    ) -> Result<(), Exit> {
        let query = HistoryQuery {
            api: Some(wanted.api),
            ..HistoryQuery::default()
        };
        let Some(applied) = fetch_applied(session, query, &wanted.file).await? else {
            return Ok(());
        };

        if older == OlderCheckout::Refuse {
            self.checkout.refuse_older(session, &applied)?;
        } else if let Some(note) = self.checkout.describe_age(&applied) {
            print_progress(session, &format!("etcdctl: note: {note}"));
        }

        match self.checkout.describe_divergence(&applied)? {
            Some(refusal) if !self.allows_divergence => Err(Exit::refused(refusal)),
            Some(_) | None => Ok(()),
        }
    }
}
