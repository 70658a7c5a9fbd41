//! Compares what a document would do with what the host already is, before anything is changed.
//!
//! `--from-file`, `--from-url` and `--join` share this comparison, and `etcdctl site join` runs it through `--join`.
//! A boot does not, because nobody is there to answer a refusal.
//!
//! [`preview`] shows the host's files after the plan, and [`setup`] reads from those how etcd would start. Each of the
//! other modules finds one kind of loss.

mod data;
mod omission;
mod preview;
mod secret;
mod setup;
mod site;
mod start;

use std::io;
use std::path::Path;

use super::accounts::Accounts;
use super::paths::{self, DOCUMENT};
use super::plan::Plan;
use data::has_started;
use preview::Preview;
use setup::Setup;

pub(super) use data::has_member;
pub(super) use omission::list_dropped_options;

/// Something that a working host would lose.
#[derive(Debug, thiserror::Error)]
pub(super) enum Loss {
    #[error("etcd would not start again: {0}")]
    NoStart(String),
    #[error(transparent)]
    Data(#[from] data::Conflict),
    #[error(transparent)]
    Omission(#[from] omission::Omission),
    #[error(
        "the document has another secret than this member, so its peers, workers and administrators would be locked \
         out. Use the fleet's secret. To replace it, first list the new secret after the present one, as \
         docs/operate/access.md describes, or write it to /etc/credstore/etcd.peer-secret yourself"
    )]
    Secret,
    #[error(transparent)]
    Site(#[from] site::Departure),
    #[error("{0}")]
    Account(String),
    #[error("cannot compare the document with this host: {0}")]
    Unchecked(io::Error),
}

/// A plan, and the host on which it would be applied.
pub(super) struct Comparison<'a> {
    pub(super) root: &'a Path,
    pub(super) accounts: &'a Accounts,
    pub(super) plan: &'a Plan,
    /// Whether the host must end up in the cluster that the document names.
    pub(super) is_join: bool,
    pub(super) may_change_site: bool,
    /// The name that etcd gets at the next boot, if the plan changes it through the host name.
    pub(super) name_at_boot: Option<String>,
}

impl Loss {
    pub(super) fn is_unreadable_data(&self) -> bool {
        matches!(self, Self::Data(data::Conflict::Unreadable { .. }))
    }
}

impl Comparison<'_> {
    pub(super) fn list_losses(&self) -> Vec<Loss> {
        self.compare()
            .unwrap_or_else(|error| vec![Loss::Unchecked(error)])
    }

    fn compare(&self) -> io::Result<Vec<Loss>> {
        let preview = Preview::new(self.root)?;
        let present = Setup::read(&preview, self.root);
        let known_obstacles = start::list_obstacles(&present, &preview, self.root);

        preview.apply(self.plan)?;
        let next = Setup::read(&preview, self.root);
        let new_name = self.name_at_boot.as_deref().or(next.fixed_name());

        let mut losses = Vec::new();
        let changes_etcd = present != next || self.name_at_boot.is_some();
        if changes_etcd || self.is_join {
            // Only a new obstacle counts, because the service may get more than this process can see.
            let mut obstacles = start::list_obstacles(&next, &preview, self.root);
            obstacles.retain(|obstacle| !known_obstacles.contains(obstacle));
            obstacles.extend(self.list_private_files(&present, &next));
            losses = self.list_losses_of_etcd(&present, &next, obstacles);
        }

        if !self.may_change_site
            && let Some(membership) = site::Membership::read(self.root)
        {
            let departure = membership.find_departure(&present, &next, preview.root(), new_name);

            // `--change-site` cannot rename a member, so do not offer it for that.
            let is_member_renamed = losses.iter().any(is_rename);
            losses.extend(departure.filter(|_| !is_member_renamed).map(Loss::Site));
        }
        Ok(losses)
    }

    fn list_losses_of_etcd(
        &self,
        present: &Setup,
        next: &Setup,
        obstacles: Vec<String>,
    ) -> Vec<Loss> {
        let mut losses = Vec::new();
        let has_data = match self.check_data(present, next) {
            Ok(has_data) => has_data,
            Err(conflict) => {
                let has_data = conflict.is_about_member();
                losses.push(Loss::Data(conflict));
                has_data
            }
        };

        // A host that serves nothing yet gets the document as it is, and its etcd reports what is wrong.
        if has_started(self.root, &present.options) {
            if has_data || present.is_worker() {
                losses.extend(obstacles.into_iter().map(Loss::NoStart));
            }
            let omissions = omission::list(present, next, has_data);
            losses.extend(omissions.into_iter().map(Loss::Omission));
        }

        // An operator gives a member to another fleet by moving its kept document away, as `site join` advises.
        let is_given_away = self.is_join && !paths::below(self.root, DOCUMENT).exists();
        if has_data && !is_given_away && secret::is_replaced(present, next) {
            losses.push(Loss::Secret);
        }
        losses
    }
}

fn is_rename(loss: &Loss) -> bool {
    matches!(loss, Loss::Data(conflict) if conflict.is_rename())
}
