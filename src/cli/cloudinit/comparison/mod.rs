//! Compares what a document would do with what the host already is, before anything is changed.
//!
//! `--from-file`, `--from-url` and `--join` share this comparison, and `etcdctl site join` runs it through `--join`.
//! A boot does not, because nobody is there to answer a refusal.
//!
//! [`preview`] shows the host's files after the plan, and [`setup`] reads from those how etcd would start. Each of the
//! other modules finds one kind of loss.

mod boot;
mod data;
mod invocation;
mod omission;
mod preview;
mod private_files;
mod secret;
mod setup;
mod site;
mod sockets;
mod start;

use std::io;
use std::path::Path;

use super::addresses::Addresses;
use super::boot_document::BootDocument;
use super::merge::HostState;
use super::plan::Plan;
use preview::Preview;
use setup::Setup;

pub(super) use data::{has_member, has_started};
pub(super) use omission::list_dropped_options;
pub(super) use setup::{find_data_directory, get_data_directory};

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
         docs/security/access.md#replace-the-fleets-secret describes, or write it to /etc/credstore/etcd.peer-secret yourself"
    )]
    Secret,
    #[error(
        "the document's join token is of another secret, which no host in `peers` confirms, so this worker would lose its \
         connection to them. Make a token from the fleet's current secret, with etcdctl token new. To use this one \
         anyway, pass --change-site"
    )]
    Token,
    #[error(transparent)]
    Site(#[from] site::Departure),
    #[error("{0}")]
    Account(String),
    #[error(
        "the next boot would replace {0}, which the document that this host boots with also sets. Make the change in that \
         document, and give it to --join"
    )]
    Undone(String),
    #[error(
        "the options of coreos.flannel would be gone after the next boot. Put them into the document that this host boots \
         with, and give it to --join"
    )]
    FlannelOptions,
    #[error("at the next boot, {0}")]
    AtBoot(Box<Self>),
    #[error("the document that this host boots with would be refused, and etcd would not start")]
    InvalidBootDocument,
    #[error("cannot compare the document with this host: {0}")]
    Unchecked(io::Error),
}

/// A plan, and the host on which it would be applied.
pub(super) struct Comparison<'a> {
    pub(super) root: &'a Path,
    pub(super) host: &'a HostState,
    /// The addresses that a boot would find.
    pub(super) boot_addresses: Addresses,
    /// The record of where the host's items come from after the plan.
    pub(super) origin_record: &'a str,
    /// Whether the plan is that of the document which the host boots with.
    pub(super) is_boot_document: bool,
    pub(super) plan: &'a Plan,
    /// Whether the host must end up in the cluster that the document names.
    pub(super) is_join: bool,
    pub(super) may_change_site: bool,
}

impl Loss {
    pub(super) fn is_unreadable_data(&self) -> bool {
        matches!(self, Self::Data(data::Conflict::Unreadable { .. }))
    }
}

impl Comparison<'_> {
    pub(super) fn list_losses(&self) -> Vec<Loss> {
        self.compare_now_and_at_boot()
            .unwrap_or_else(|error| vec![Loss::Unchecked(error)])
    }

    fn compare_now_and_at_boot(&self) -> io::Result<Vec<Loss>> {
        let preview = Preview::new(self.root)?;
        let present = Setup::read(preview.root(), self.root);
        let losses = self.compare(&preview, |preview| preview.apply(self.plan))?;

        // After a join, the next boot only applies the same document again.
        if !losses.is_empty() || self.is_join {
            return Ok(losses);
        }
        let changes_etcd = Setup::read(preview.root(), self.root) != present;
        self.compare_with_boot(&preview, changes_etcd)
    }

    /// Lists what the host loses when `change` turns `preview` from its present state into the next one.
    fn compare(
        &self,
        preview: &Preview,
        change: impl FnOnce(&Preview) -> io::Result<()>,
    ) -> io::Result<Vec<Loss>> {
        let present = Setup::read(preview.root(), self.root);
        let known_obstacles = self.list_obstacles(&present, &present, preview);

        change(preview)?;
        let next = Setup::read(preview.root(), self.root);

        let mut losses = Vec::new();
        if present != next || self.is_join {
            // Only a new obstacle counts, because the service may get more than this process can see.
            let mut obstacles = self.list_obstacles(&present, &next, preview);
            obstacles.retain(|obstacle| !known_obstacles.contains(obstacle));
            losses = self.list_losses_of_etcd(&present, &next, obstacles);
        }

        // `--change-site` cannot rename a member, so do not offer it for that.
        let is_member_renamed = matches!(
            losses.first(),
            Some(Loss::Data(data::Conflict::Renamed { .. }))
        );
        if !self.may_change_site
            && !is_member_renamed
            && let Some(membership) = site::Membership::read(self.root)
        {
            let departure = membership.find_departure(&present, &next, preview.root());
            losses.extend(departure.map(Loss::Site));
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
            // Do not advise moving the data away for options that are not even valid.
            Err(data::Conflict::WouldLose { .. })
                if next.config.is_err() && !obstacles.is_empty() =>
            {
                true
            }
            Err(conflict) => {
                let has_data = conflict.is_about_member();
                losses.push(Loss::Data(conflict));
                has_data
            }
        };

        // A host that serves nothing yet gets the document as it is, and its etcd reports what is wrong.
        if !has_started(self.root, &present.data_directory) {
            return losses;
        }
        let is_serving = has_data || present.is_worker();
        if is_serving {
            losses.extend(obstacles.into_iter().map(Loss::NoStart));
        }

        // An operator gives a host to another fleet by moving its kept document away, as `site join` advises.
        let is_given_away = self.is_join && !BootDocument::read(self.root).is_present();
        let omissions = omission::list(present, next, is_serving && !is_given_away);
        losses.extend(omissions.into_iter().map(Loss::Omission));

        if has_data && !is_given_away && secret::is_replaced(present, next) {
            losses.push(Loss::Secret);
        }

        let may_leave = is_given_away || self.may_change_site;
        if present.is_worker() && !may_leave && secret::has_foreign_token(next) {
            losses.push(Loss::Token);
        }
        losses
    }
}
