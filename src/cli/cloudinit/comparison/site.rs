//! Checks that a document does not rename a host, or take it out of its site, while it runs that site's services.
//!
//! A renamed host would retire those services. A host outside the site would keep running them, but no apply could
//! change or retire them.

use std::path::Path;

use oxetcd_base::cluster::Address;
use oxetcd_base::cluster::secret::Secret;
use oxetcd_base::util::user_file::{self, SIZE_MAX};
use oxetcd_hookfile::schema::opt_in::parse_opt_in;
use oxetcd_hookfile::schema::stored::read_key_hooks;

use super::setup::Setup;
use crate::paths::{self, HOOK_DIRECTORY, HOOK_STATE_DIRECTORY};

/// A change of a site's host that needs the operator's confirmation.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Departure {
    #[error(
        "this host runs {services} for the site {current}, but the document opts it in to {wanted}, so no apply could \
         change that any more. Join it with the document of {current}, or first take it out of that site's groups and \
         apply. To leave the site anyway, pass --change-site"
    )]
    OtherSite {
        current: String,
        services: String,
        wanted: String,
    },
    #[error(
        "this host has joined the site {site} as {current} and runs {services} there, but the document names it \
         {wanted}, which would retire that. Check that this is the host that you mean. To rename it, first take \
         {current} out of its groups and apply, or pass --change-site"
    )]
    Renamed {
        site: String,
        services: String,
        current: String,
        wanted: String,
    },
    #[error(
        "this host runs {services} for the site {site}, but the document's peers and credential are those of another \
         fleet. Check that this is the host that you mean. To move it, first take it out of its groups and apply, or \
         pass --change-site"
    )]
    OtherFleet { site: String, services: String },
}

/// The site of which a host runs services.
pub(super) struct Membership {
    site: String,
    services: String,
}

impl Membership {
    /// Returns `None` if the host at `root` runs no service of a site.
    pub(super) fn read(root: &Path) -> Option<Self> {
        let site = read_site(root)?;
        let [directory, state] =
            [HOOK_DIRECTORY, HOOK_STATE_DIRECTORY].map(|path| paths::below(root, path));

        let services = match read_key_hooks(&directory, &state) {
            Ok(mut hooks) => {
                hooks.retain(|_, hook| hook.site_name().is_some());
                if hooks.is_empty() {
                    return None;
                }
                Vec::from_iter(hooks.into_keys()).join(", ")
            }
            Err(error) => format!("unknown services ({error})"),
        };
        Some(Self { site, services })
    }

    /// Finds the way in which the host would leave. `next_root` has its files after the change.
    pub(super) fn find_departure(
        self,
        present: &Setup,
        next: &Setup,
        next_root: &Path,
    ) -> Option<Departure> {
        let Self { site, services } = self;

        let wanted = read_site(next_root);
        if wanted.as_ref() != Some(&site) {
            return Some(Departure::OtherSite {
                current: site,
                services,
                wanted: wanted.map_or_else(
                    || String::from("no site"),
                    |site| format!("the site {site}"),
                ),
            });
        }

        if let Some((current, wanted)) = present.fixed_name().zip(next.fixed_name())
            && current != wanted
        {
            return Some(Departure::Renamed {
                site,
                services,
                current: current.to_owned(),
                wanted: wanted.to_owned(),
            });
        }

        is_other_fleet(present, next).then_some(Departure::OtherFleet { site, services })
    }
}

/// Returns whether a worker gets both the credential and the peers of another fleet. Either of them also changes within
/// one fleet.
fn is_other_fleet(present: &Setup, next: &Setup) -> bool {
    let (Ok(old), Ok(new), Some(token)) = (&present.config, &next.config, present.read_token())
    else {
        return false;
    };

    let secrets = next.read_file(|config| config.peer_secret_file.as_ref());
    let has_other_credential = match (next.read_token(), secrets.map(Secret::parse_list)) {
        (Some(new_token), _) => new_token.claims.ca != token.claims.ca,
        (None, Some(Ok(secrets))) => !secrets.iter().any(|secret| token.is_signed_by(secret)),
        (None, Some(Err(_)) | None) => false,
    };

    // Compare only the hosts, because a worker may list client ports where a member lists peer ports.
    let is_listed = |peer: &Address| new.peers.iter().any(|other| other.host == peer.host);
    has_other_credential && !new.peers.is_empty() && !old.peers.iter().any(is_listed)
}

fn read_site(root: &Path) -> Option<String> {
    let text = user_file::read(&paths::below(root, &paths::opt_in()), SIZE_MAX).ok()?;
    parse_opt_in(&text).ok()?.site
}
