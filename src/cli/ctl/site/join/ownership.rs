//! Decides which members are this site's to change.
//!
//! Sites can share members, and a new package for staging must not reach those of production. A member belongs to the
//! site whose roles its cloud-config creates.

use oxetcd_base::access::site_layout::parse_apply_role;

use super::cluster::Cluster;
use super::inspection::{DOCUMENT_PATH, InspectedHost};
use crate::Exit;
use crate::cluster::security::role;
use crate::frame::session::Session;

pub(super) struct Ownership<'a> {
    site: &'a str,
    /// Another site that may own a member whose cloud-config names none, such as a reinstalled one.
    rival: Option<String>,
}

/// The reason for which a site leaves a host alone.
pub(super) enum Claim<'a> {
    /// The host's cloud-config names this other site.
    Stated(&'a str),
    /// The host is a member that names no site, and this other site shares its cluster.
    Possible(&'a str),
}

impl<'a> Ownership<'a> {
    /// Returns the ownership for a user who has named each host, and thereby takes those that name no site.
    pub(super) fn for_named_hosts(site: &'a str) -> Self {
        Self { site, rival: None }
    }

    /// Looks for a rival in the hosts' cloud-configs or, if the members name no site, in the roles of a running `cluster`.
    pub(super) async fn read(
        site: &'a str,
        hosts: &[InspectedHost],
        cluster: Option<&Session>,
    ) -> Result<Self, Exit> {
        let has_member = hosts.iter().any(|host| host.is_member);
        let has_named_site = hosts.iter().any(|host| !host.sites.is_empty());
        let rival = match cluster {
            Some(session) if has_member && !has_named_site => {
                let roles = role::list_names(session).await.map_err(|exit| {
                    exit.with_note("hint: the cluster cannot tell whether other sites share these members; name the hosts with --host")
                })?;
                let mut sites = roles.iter().filter_map(|role| parse_apply_role(role));
                sites.find(|other| *other != site).map(str::to_owned)
            }
            Some(_) | None => {
                let mut owners = hosts.iter().filter_map(|host| find_owner(site, host));
                owners.next().map(str::to_owned)
            }
        };
        Ok(Self { site, rival })
    }

    pub(super) fn find_claim<'h>(&'h self, host: &'h InspectedHost) -> Option<Claim<'h>> {
        if host.is_member && host.sites.is_empty() {
            return self.rival.as_deref().map(Claim::Possible);
        }
        find_owner(self.site, host).map(Claim::Stated)
    }
}

impl Claim<'_> {
    /// Says why `host` is skipped.
    pub(super) fn describe(&self, host: &str) -> String {
        match self {
            Self::Stated(site) => format!("it is a member of the site {site}"),
            Self::Possible(site) => format!(
                "it names no site, and the site {site} shares these members; to join it to this site, pass --host {host}"
            ),
        }
    }

    /// Says why `host` must stop the command, or returns `None` if it can be skipped.
    pub(super) fn find_refusal(
        &self,
        host: &str,
        is_asked_for: bool,
        cluster: &Cluster,
    ) -> Option<String> {
        match self {
            Self::Stated(site) if is_asked_for => Some(format!(
                "it has joined as a member of the site {site}, so keep it out of this site's groups, and upgrade it from there; \
                 to take it over, move {DOCUMENT_PATH} away, and pass --host {host}"
            )),
            Self::Stated(site) if cluster.role(host).is_none() => Some(format!(
                "it is a member of the site {site}, but no member that responds knows it; check `members`, \
                 that etcd runs there, and that you can reach its client port from here"
            )),
            Self::Possible(_) if is_asked_for => Some(format!(
                "{}. Otherwise, keep it out of this site's groups",
                self.describe(host)
            )),
            Self::Stated(_) | Self::Possible(_) => None,
        }
    }
}

/// Returns the site that has joined `host` as a member, unless that is `site`.
fn find_owner<'h>(site: &str, host: &'h InspectedHost) -> Option<&'h str> {
    if host.sites.iter().any(|named| named == site) {
        return None;
    }
    host.sites.first().map(String::as_str)
}
