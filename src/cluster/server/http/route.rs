//! Routing by path and method. The paths of the peer port are in `oxetcd_lifecycle::membership::api`.

use std::borrow::Cow;

use hyper::Method;

use oxetcd_base::access::Need;
use oxetcd_base::cluster::MemberId;
use oxetcd_fleet::hook_keys::HOOK_GROUPS_PATH;
use oxetcd_fleet::renewal::{OWN_RENEWAL_PATH, RENEWALS_PATH};
use oxetcd_fleet::report::events::EVENTS_PATH;
use oxetcd_fleet::report::inputs::{RENDERING_HOOKS_PATH, UNCHECKED_HOOKS_PATH};
use oxetcd_fleet::report::{
    ACTIVITY_PATH, FAILURES_PATH, FLEET_PATH, FOLLOWERS_PATH, TEMPLATES_PATH,
};
use oxetcd_lifecycle::membership::api::{PeerPage, TAKEOVER_PATH, part};
use oxetcd_lifecycle::membership::enrolment::ENROLMENT_PATH;
use oxetcd_store::count_names;

use super::ops::monitoring::MonitoringRoute;
use super::ops::relay;
use super::v2::auth::AuthRoute;
use super::v2::history::HistoryRoute;
use super::v2::hosts::HostRoute;
use super::v2::params::{Rejection, percent_decode};
use super::v2::records::RecordRoute;
use super::v2::sites::SiteRoute;

/// A route, on either port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Route<'a> {
    /// A key: what follows `/v2/keys`.
    Keys(&'a str),
    /// Transactions.
    Transaction,
    /// The renewals of a host's announced keys.
    Renewals,
    /// The renewal of one announcer, at the daemon of its host.
    OwnRenewal,
    /// Whether a v2 lock has contenders.
    LockQueue,
    /// The version of the API.
    Version,
    /// An endpoint for monitoring.
    Monitoring(MonitoringRoute),
    /// Metrics or health of the member with this id.
    Relay(MemberId, MonitoringRoute),
    /// A backup of the whole store.
    Backup,
    /// The active alarms.
    Alarms,
    /// The cluster version.
    ClusterVersion,
    /// The leader's peer URL.
    Leader,
    /// The members' client URLs.
    Machines,
    /// This member's statistics.
    SelfStats,
    /// The store's statistics.
    StoreStats,
    /// The followers' statistics, at the leader.
    LeaderStats,
    /// The members, in the form of 2.x.
    MemberList,
    /// The leader, in the form of 2.x.
    MemberLeader,
    /// The member with this id, in the form of 2.x.
    Member(&'a str),
    /// Users, roles and access control.
    Auth(AuthRoute<'a>),
    /// The check-in of a worker.
    Enrolment,
    /// The enrolled hosts and their tokens.
    Hosts(HostRoute<'a>),
    /// Rollouts and drains.
    Records(RecordRoute<'a>),
    /// The history, and atomic changes of prefixes.
    History(HistoryRoute),
    /// The hosts and the keys of a site.
    Site(SiteRoute<'a>),
    /// The view of all hosts, and the report of one.
    Fleet,
    /// The keys that hooks use as templates.
    Templates,
    /// The hooks with templates, and their inputs.
    RenderingHooks,
    /// The hooks whose inputs did not fit into a report.
    UncheckedHooks,
    /// The prefixes from which hosts take hooks.
    HookGroups,
    /// The followers that have not applied a change of an announcement.
    Followers,
    /// The last failures of a host's hooks.
    Failures,
    /// The steps that hooks are running.
    Activity,
    /// The results of the event hooks for a write.
    Events,
    /// The root of the port, which leads a browser to the console.
    Root,
    /// A file of the console: what follows `/mod/dashboard`.
    Console(&'a str),
    /// The status of the cluster, and the rights of the caller, for the console.
    ConsoleStatus,
    /// The keys whose values the console masks.
    ConsoleSecrets,
    /// The problems that the console shows.
    ConsoleProblems,
    /// The state of this host in the takeover from etcd.
    Takeover,
    /// An endpoint of the peer port.
    Peer(PeerPage<'a>),
}

/// Cleans the path of a request: decodes it and resolves `//`, `.` and `..`, which cannot leave the root. A slash at the
/// end stays. The escaped name of a user or a role is not resolved: if it would change, it follows `//` as it is.
///
/// # Errors
///
/// [`Rejection::Form`]: an invalid percent escape, the decoded path is not UTF-8, or `..` follows a name with `#`.
pub(crate) fn clean(raw: &str) -> Result<Cow<'_, str>, Rejection> {
    let path = if raw.contains('%') {
        let decoded = String::from_utf8(percent_decode(raw.as_bytes())?);
        let decoded = decoded.map_err(|_| Rejection::Form("the path is not UTF-8".to_owned()))?;
        if let Some(path) = keep_escaped_name(raw, &decoded) {
            return Ok(Cow::Owned(path));
        }
        Cow::Owned(decoded)
    } else {
        Cow::Borrowed(raw)
    };
    if is_clean(&path) {
        return Ok(path);
    }
    let mut parts: Vec<&str> = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            // Some proxies match their rules only against the path before a `#`.
            ".." if parts.last().is_some_and(|part| part.contains('#')) => {
                let why = "the path has .. after a name with #";
                return Err(Rejection::Form(why.to_owned()));
            }
            ".." => {
                parts.pop();
            }
            part => parts.push(part),
        }
    }
    let slash = if path.ends_with('/') && !parts.is_empty() {
        "/"
    } else {
        ""
    };
    Ok(Cow::Owned(format!("/{}{slash}", parts.join("/"))))
}

/// Returns the clean path of a user or a role with a name such as `a/../root`, which must not stand for another.
fn keep_escaped_name(raw: &str, decoded: &str) -> Option<String> {
    let (directory, _) = raw.rsplit_once('/')?;
    let name = decoded.strip_prefix(directory)?.strip_prefix('/')?;
    let is_name = matches!(directory, "/v2/auth/users" | "/v2/auth/roles");
    (is_name && (name.contains('/') || matches!(name, "." | "..")))
        .then(|| format!("{directory}//{name}"))
}

/// Returns the endpoint of the client port at a clean path.
pub(super) fn client(path: &str) -> Option<Route<'_>> {
    if let Some(key) = path.strip_prefix("/v2/keys") {
        return (key.is_empty() || key.starts_with('/')).then_some(Route::Keys(key));
    }
    if path == "/mod/dashboard/status" {
        return Some(Route::ConsoleStatus);
    }
    if path == "/mod/dashboard/problems" {
        return Some(Route::ConsoleProblems);
    }
    if path == "/mod/dashboard/secrets" {
        return Some(Route::ConsoleSecrets);
    }
    if let Some(file) = path.strip_prefix("/mod/dashboard") {
        return (file.is_empty() || file.starts_with('/')).then_some(Route::Console(file));
    }
    match path {
        "/" => Some(Route::Root),
        "/version" => Some(Route::Version),
        ENROLMENT_PATH => Some(Route::Enrolment),
        FLEET_PATH => Some(Route::Fleet),
        TEMPLATES_PATH => Some(Route::Templates),
        HOOK_GROUPS_PATH => Some(Route::HookGroups),
        RENDERING_HOOKS_PATH => Some(Route::RenderingHooks),
        UNCHECKED_HOOKS_PATH => Some(Route::UncheckedHooks),
        ACTIVITY_PATH => Some(Route::Activity),
        EVENTS_PATH => Some(Route::Events),
        FAILURES_PATH => Some(Route::Failures),
        FOLLOWERS_PATH => Some(Route::Followers),
        RENEWALS_PATH => Some(Route::Renewals),
        OWN_RENEWAL_PATH => Some(Route::OwnRenewal),
        "/v2/txn" => Some(Route::Transaction),
        "/v2/locks/queue" => Some(Route::LockQueue),
        "/v2/snapshot" => Some(Route::Backup),
        "/v2/alarms" => Some(Route::Alarms),
        "/v2/cluster-version" => Some(Route::ClusterVersion),
        "/v2/leader" | "/v1/leader" => Some(Route::Leader),
        "/v2/machines" | "/v2/peers" | "/v1/machines" | "/v1/peers" => Some(Route::Machines),
        "/v2/stats/self" | "/v1/stats/self" => Some(Route::SelfStats),
        "/v2/stats/store" | "/v1/stats/store" => Some(Route::StoreStats),
        "/v2/stats/leader" | "/v1/stats/leader" => Some(Route::LeaderStats),
        "/v2/members" | "/v2/members/" => Some(Route::MemberList),
        "/v2/members/leader" => Some(Route::MemberLeader),
        "/v2/cluster/config" => Some(Route::Peer(PeerPage::Settings)),
        _ => monitoring(path)
            .or_else(|| relay::parse(path).map(|(id, route)| Route::Relay(id, route)))
            .or_else(|| {
                part(path, "/v2/cluster/machines/", "")
                    .map(PeerPage::Member)
                    .map(Route::Peer)
            })
            .or_else(|| auth(path).map(Route::Auth))
            .or_else(|| RecordRoute::parse(path).map(Route::Records))
            .or_else(|| HistoryRoute::parse(path).map(Route::History))
            .or_else(|| SiteRoute::parse(path).map(Route::Site))
            .or_else(|| HostRoute::parse(path).map(Route::Hosts))
            .or_else(|| part(path, "/v2/members/", "").map(Route::Member)),
    }
}

/// Returns whether a clean path reads or writes v2 keys.
pub(super) fn has_v2_keys(path: &str) -> bool {
    path.starts_with("/v2/keys") || path == "/v2/txn"
}

/// Returns the endpoint below `/v2/auth` at a clean path.
fn auth(path: &str) -> Option<AuthRoute<'_>> {
    let path = path.strip_prefix("/v2/auth/")?;
    match path.split_once("//") {
        Some(("users", name)) => return Some(AuthRoute::User(name)),
        Some(("roles", name)) => return Some(AuthRoute::Role(name)),
        Some(_) | None => {}
    }
    match path.trim_suffix('/') {
        "enable" => Some(AuthRoute::Enable),
        "users" => Some(AuthRoute::Users),
        "roles" => Some(AuthRoute::Roles),
        _ => part(path, "users/", "")
            .map(AuthRoute::User)
            .or_else(|| part(path, "roles/", "").map(AuthRoute::Role)),
    }
}

/// Returns the endpoint for monitoring at a clean path; other ports have them too.
pub(super) fn monitoring(path: &str) -> Option<Route<'_>> {
    MonitoringRoute::parse(path).map(Route::Monitoring)
}

/// Returns the endpoint of the peer port at a clean path.
pub(super) fn peer(path: &str) -> Option<Route<'_>> {
    match path {
        TAKEOVER_PATH => Some(Route::Takeover),
        ENROLMENT_PATH => Some(Route::Enrolment),
        _ => PeerPage::parse(path).map(Route::Peer),
    }
}

impl Route<'_> {
    /// Returns whether the response can have the output of a hook's command.
    pub(super) fn shows_output(self) -> bool {
        matches!(
            self,
            Self::Activity
                | Self::Events
                | Self::Failures
                | Self::Records(RecordRoute::List | RecordRoute::Query)
                | Self::Site(SiteRoute::Services)
        )
    }

    /// Returns the permission that this method needs; `None` if the handler decides.
    pub(super) fn need(self, method: &Method) -> Option<Need> {
        let reads = matches!(*method, Method::GET | Method::HEAD);
        Some(match self {
            Self::Keys(_) | Self::Transaction => return None,
            Self::ConsoleStatus | Self::ConsoleSecrets | Self::ConsoleProblems => return None,
            Self::Renewals | Self::OwnRenewal | Self::LockQueue => return None,
            Self::Records(route) => return route.need(reads),
            Self::Templates
            | Self::RenderingHooks
            | Self::UncheckedHooks
            | Self::HookGroups
            | Self::Followers
            | Self::Activity
            | Self::Events
            | Self::Failures => {
                return None;
            }
            Self::History(route) => return route.need(),
            Self::Site(route) => return route.need(),
            Self::Fleet if reads => return None,
            Self::Version
            | Self::Monitoring(_)
            | Self::Relay(..)
            | Self::Leader
            | Self::Machines
            | Self::SelfStats
            | Self::StoreStats
            | Self::LeaderStats
            | Self::MemberList
            | Self::MemberLeader
            | Self::Root
            | Self::Takeover
            | Self::Enrolment
            | Self::Hosts(HostRoute::Ca)
            | Self::Fleet
            | Self::Console(_) => Need::Nothing,
            Self::Auth(AuthRoute::Enable) | Self::Alarms | Self::ClusterVersion if reads => {
                Need::Nothing
            }
            // A backup has the hashes of passwords.
            Self::Auth(_)
            | Self::Hosts(_)
            | Self::Member(_)
            | Self::Backup
            | Self::Alarms
            | Self::ClusterVersion => Need::ChangeCluster,
            Self::Peer(route) => match route {
                PeerPage::Settings | PeerPage::Members | PeerPage::Member(_) if reads => {
                    Need::Nothing
                }
                PeerPage::Settings
                | PeerPage::Members
                | PeerPage::Member(_)
                | PeerPage::Remove(_) => Need::ChangeCluster,
                PeerPage::Name
                | PeerPage::Version
                | PeerPage::VersionCheck(_)
                | PeerPage::ClientUrl
                | PeerPage::Hash
                | PeerPage::Status => Need::Nothing,
                // Members prove what they are on the connection itself.
                PeerPage::MemberList => Need::Nothing,
            },
        })
    }

    /// Returns whether a read-only console may `POST` to this endpoint, which takes that method only for the sake of a body.
    /// The query for rollouts is not one of these, because it can ask hosts to reread their keys.
    pub(super) fn is_console_query(self) -> bool {
        matches!(self, Self::Records(RecordRoute::Progress))
    }

    /// Returns whether the commands of a request need its author. Writes of keys find theirs only if they are tracked.
    pub(super) fn needs_author(self, method: &Method) -> bool {
        if let Self::Records(route) = self {
            return !method.is_safe()
                && !matches!(
                    route,
                    RecordRoute::OwnStep | RecordRoute::OwnOrder | RecordRoute::Whole
                );
        }
        matches!(self, Self::History(_)) || self.need(method) == Some(Need::ChangeCluster)
    }

    /// Returns the methods to allow instead, if this endpoint does not serve `method`. OPTIONS is handled before the
    /// endpoint is known.
    pub(super) fn refuses(self, method: &Method) -> Option<&'static str> {
        let reads = matches!(*method, Method::GET | Method::HEAD);
        let (serves, allow) = match self {
            Self::Keys(_) => (
                reads || matches!(*method, Method::PUT | Method::POST | Method::DELETE),
                "GET, HEAD, PUT, POST, DELETE, OPTIONS",
            ),
            Self::Records(route) => route.serves(method),
            Self::History(route) => route.serves(method),
            Self::Transaction
            | Self::Enrolment
            | Self::Renewals
            | Self::OwnRenewal
            | Self::Events => (*method == Method::POST, "POST, OPTIONS"),
            Self::Hosts(
                HostRoute::Revocation(_)
                | HostRoute::TokenRevocation(_)
                | HostRoute::NextSecret
                | HostRoute::CurrentSecret,
            ) => (*method == Method::PUT, "PUT, OPTIONS"),
            Self::Version
            | Self::Monitoring(_)
            | Self::Relay(..)
            | Self::Backup
            | Self::Leader
            | Self::Machines
            | Self::SelfStats
            | Self::StoreStats
            | Self::LeaderStats
            | Self::MemberLeader
            | Self::Auth(AuthRoute::Users | AuthRoute::Roles)
            | Self::Hosts(HostRoute::List | HostRoute::Ca | HostRoute::Secrets)
            | Self::Root
            | Self::Console(_)
            | Self::ConsoleStatus
            | Self::ConsoleSecrets
            | Self::ConsoleProblems
            | Self::Templates
            | Self::RenderingHooks
            | Self::UncheckedHooks
            | Self::HookGroups
            | Self::Followers
            | Self::Activity
            | Self::Failures
            | Self::LockQueue
            | Self::Site(_)
            | Self::Takeover
            | Self::Peer(PeerPage::Members | PeerPage::Hash | PeerPage::Status) => {
                (reads, "GET, HEAD, OPTIONS")
            }
            Self::ClusterVersion | Self::Fleet | Self::Peer(PeerPage::Settings) => {
                (reads || *method == Method::PUT, "GET, HEAD, PUT, OPTIONS")
            }
            Self::Alarms | Self::Peer(PeerPage::Member(_)) => (
                reads || *method == Method::DELETE,
                "GET, HEAD, DELETE, OPTIONS",
            ),
            Self::Auth(AuthRoute::Enable | AuthRoute::User(_) | AuthRoute::Role(_)) => (
                reads || matches!(*method, Method::PUT | Method::DELETE),
                "GET, HEAD, PUT, DELETE, OPTIONS",
            ),
            // Both refuse what 2.x does there, and say why.
            Self::MemberList => (reads || *method == Method::POST, "GET, HEAD, POST, OPTIONS"),
            Self::Member(_) | Self::Hosts(HostRoute::Host(_)) => (
                matches!(*method, Method::PUT | Method::DELETE),
                "PUT, DELETE, OPTIONS",
            ),
            Self::Peer(PeerPage::Remove(_)) => (*method == Method::DELETE, "DELETE, OPTIONS"),
            // In 0.4 these endpoints allow any method.
            Self::Peer(
                PeerPage::Name
                | PeerPage::Version
                | PeerPage::VersionCheck(_)
                | PeerPage::ClientUrl
                | PeerPage::MemberList,
            ) => (true, ""),
        };
        (!serves).then_some(allow)
    }
}

fn is_clean(path: &str) -> bool {
    let Some(rest) = path.strip_prefix('/') else {
        return false;
    };
    rest.is_empty() || count_names(rest.trim_suffix('/')).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn paths_are_cleaned() {
        for (raw, cleaned) in [
            ("/v2/keys/a", "/v2/keys/a"),
            ("/v2/keys/a/", "/v2/keys/a/"),
            ("//v2//keys//a//", "/v2/keys/a/"),
            ("/v2/keys/a/./b/../c", "/v2/keys/a/c"),
            ("/v2/keys/a/..", "/v2/keys"),
            ("/v2/keys/../../x", "/x"),
            ("/../../x", "/x"),
            ("/v2/keys/a%2F%2Fb%2f%2e%2E/c", "/v2/keys/a/c"),
            ("/v2/keys/c+d%2Be%20f", "/v2/keys/c+d+e f"),
            ("/v2/keys/a%252Fb", "/v2/keys/a%2Fb"),
            ("/", "/"),
            ("//", "/"),
            ("/..", "/"),
            ("", "/"),
            ("*", "/*"),
            ("/v2/keys/..a/a..b", "/v2/keys/..a/a..b"),
        ] {
            assert_eq!(clean(raw).expect(raw), cleaned, "{raw}");
        }
        for raw in ["/a%", "/%zz", "/%4", "/%ff", "/a/%23/../b"] {
            assert!(matches!(clean(raw), Err(Rejection::Form(_))), "{raw}");
        }
    }

    #[test]
    fn paths_are_spelled_one_way() {
        assert_eq!(client("/v2/keys"), Some(Route::Keys("")));
        assert_eq!(client("/v2/keys/"), Some(Route::Keys("/")));
        assert_eq!(client("/v2/keys/a/b"), Some(Route::Keys("/a/b")));
        assert_eq!(client("/v1/stats/leader"), Some(Route::LeaderStats));
        assert_eq!(client("/"), Some(Route::Root));
        assert_eq!(client("/mod/dashboard"), Some(Route::Console("")));
        assert_eq!(client("/mod/dashboard/x"), Some(Route::Console("/x")));
        for path in [
            "/mod/dashboards",
            "/v2",
            "/v2/",
            "/v3/keys/a",
            "/v2/keysa",
            "/Version",
            "/version/",
            "/v2/leader/",
            "/v1/keys/a",
        ] {
            assert_eq!(client(path), None, "{path}");
        }
        assert_eq!(client("/v2/members/"), Some(Route::MemberList));
        assert_eq!(client("/v2/members/1f"), Some(Route::Member("1f")));
        for (path, route) in [
            ("/v2/auth/enable", AuthRoute::Enable),
            ("/v2/auth/users/", AuthRoute::Users),
            ("/v2/auth/users/users", AuthRoute::User("users")),
            ("/v2/auth/roles/r", AuthRoute::Role("r")),
        ] {
            assert_eq!(client(path), Some(Route::Auth(route)), "{path}");
        }
        assert_eq!(client("/v2/auth/users/a/b"), None);
    }

    #[test]
    fn methods_are_known() {
        assert_eq!(
            Route::Keys("/a").refuses(&Method::PATCH),
            Some("GET, HEAD, PUT, POST, DELETE, OPTIONS")
        );
        assert_eq!(
            Route::Leader.refuses(&Method::PUT),
            Some("GET, HEAD, OPTIONS")
        );
        assert_eq!(Route::Leader.refuses(&Method::HEAD), None);
        assert_eq!(Route::Peer(PeerPage::Name).refuses(&Method::POST), None);
    }

    proptest! {
        #[test]
        fn clean_paths_stay_clean(raw in "[/.a%2eF]{0,20}") {
            if let Ok(path) = clean(&raw) {
                prop_assert!(is_clean(&path), "{}", path);
                prop_assert!(path.starts_with('/'));
                prop_assert!(!path.contains("//"));
            }
        }

        #[test]
        fn no_path_panics(raw: String) {
            if let Ok(path) = clean(&raw) {
                let _ = (client(&path), peer(&path));
            }
        }
    }
}
