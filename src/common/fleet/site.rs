//! The assignments of a site, and the responses about it. [`layout`] has the names of its keys.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Not;

use serde::{Deserialize, Serialize};

use oxetcd_base::access::site_layout as layout;

use super::history::ByteString;
use super::hook_keys::HookKeys;
use super::report::KeptMode;

/// The path below which `NAME` serves a [`SiteStatus`], and `NAME/keys` a [`StoredSite`].
pub const SITES_PATH: &str = "/v2/fleet/sites/";

/// The endpoint that shows root the files that a host has refused to overwrite.
pub const REFUSED_DIFF_PATH: &str = "/v2/fleet/refused-diff";

/// The document that says which hosts run which services.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assignments {
    pub format: u32,
    /// The assignments by target: a host's name, or `@ROLE` for the unnamed hosts of that role.
    pub targets: BTreeMap<String, Assignment>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Assignment {
    /// The ID of the enrolled key that a worker's rights are bound to, as 64 hex digits.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// Whether the host is a member or a standby, which has no enrolled key and needs no rights.
    #[serde(skip_serializing_if = "Not::not")]
    pub member: bool,
    pub services: BTreeSet<String>,
}

/// The hooks of one host in a site.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SiteHooks {
    pub target: Option<String>,
    /// Whether an apply or an undo has made this list. If not, a missing hook must not be retired.
    pub is_deliberate: bool,
    pub hooks: HookKeys,
}

/// The members and the hosts of a cluster, as a site's plan needs them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct SiteStatus {
    /// The client URL of each member.
    pub members: BTreeMap<String, String>,
    pub hosts: BTreeMap<String, SiteHost>,
    /// Whether hosts run services that no apply has confirmed in this cluster, as after a rebuild or
    /// a restore. The undo of the next apply could retire those services.
    pub has_held_services: bool,
    pub cluster_version: u32,
    /// The clients that are enrolled with their role `SITE.client.NAME`, by name.
    pub clients: BTreeMap<String, SiteClient>,
    /// The v3 URL of each member that has one.
    pub v3_urls: BTreeMap<String, String>,
}

/// An enrolled client of a site, with the patterns of its role.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct SiteClient {
    /// The ID of its key, as 64 hex digits.
    pub key: String,
    pub is_revoked: bool,
    pub is_expired: bool,
    /// The end of its enrolment, in seconds since 1970.
    pub expiry: Option<u64>,
    /// Whether it is refused because it has none of the members' current CAs.
    pub lacks_ca: bool,
    pub has_role: bool,
    /// Whether the role has v3 ranges that do not follow from its patterns.
    pub has_other_ranges: bool,
    pub read: BTreeSet<String>,
    pub write: BTreeSet<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct SiteHost {
    pub address: Option<String>,
    /// The ID of a worker's enrolled key. `None` for a member or a standby.
    pub key: Option<String>,
    pub role: Option<String>,
    pub has_opted_in: bool,
    /// The `HOOK_SCHEMA` of the host's hook service.
    pub schema: u32,
    pub is_silent: bool,
    pub is_drained: bool,
    /// The services whose stored keys the host has applied.
    pub in_force: BTreeSet<String>,
    /// The services whose primary is on this host.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub primary_of: BTreeSet<String>,
    /// The names of the host's hooks that do not come from the site.
    pub other_hooks: BTreeSet<String>,
    /// The unit that each service left running when the host last retired it.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub running_units: BTreeMap<String, String>,
    /// The services in `running_units` whose unit was stopped and disabled before they started it.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub started_by: BTreeSet<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub kept_modes: Vec<KeptMode>,
    /// The units of the host's services that systemd can only restart.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub cannot_reload: BTreeSet<String>,
}

/// The keys of a site at one index.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StoredSite {
    pub keys: BTreeMap<String, ByteString>,
    /// The values of the site's announcements, by key.
    pub instances: BTreeMap<String, String>,
    /// Whether the caller may read the secrets. If not, `keys` lacks them.
    pub reads_secrets: bool,
    pub index: u64,
}

impl Assignments {
    pub const FORMAT: u32 = 1;

    /// Parses a stored document. Returns `None` if it is invalid or has another format.
    pub fn parse(json: &[u8]) -> Option<Self> {
        let parsed: Self = serde_json::from_slice(json).ok()?;
        let mut services = parsed.targets.values().flat_map(|target| &target.services);
        let has_valid_names = services.all(|service| layout::is_valid_name(service));

        if parsed.format != Self::FORMAT || !has_valid_names {
            return None;
        }
        Some(parsed)
    }
}

/// Returns whether the sandbox of the packaged hook service makes `path` read-only.
pub fn is_sandboxed(path: &str) -> bool {
    const READ_ONLY: [&str; 6] = ["/usr/", "/boot/", "/efi/", "/bin/", "/sbin/", "/lib/"];

    READ_ONLY.iter().any(|prefix| path.starts_with(prefix)) && !path.starts_with("/usr/local/")
}
