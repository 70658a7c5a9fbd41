//! The names of a site's keys, units and roles. They are stored in clusters and on hosts, so they
//! must never change.

use std::collections::{BTreeMap, BTreeSet};

use super::Permissions;

/// The directory of all sites.
pub const SITES_PREFIX: &str = "/sites";

/// The text before a site's name where the history has the name of a keys file.
pub const FILE_LABEL: &str = "site:";

/// The directory in which a site installs its announcers.
pub const UNIT_DIRECTORY: &str = "/etc/systemd/system";

const NAME_BYTES_MAX: usize = 30;

/// Returns whether `name` is valid for a site, a group or a service.
pub fn is_valid_name(name: &str) -> bool {
    let is_allowed = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_');
    name.len() <= NAME_BYTES_MAX
        && name.starts_with(|first: char| first.is_ascii_lowercase())
        && name.bytes().all(is_allowed)
}

pub fn inventory_prefix(site: &str) -> String {
    format!("{SITES_PREFIX}/{site}/inventory")
}

pub fn assignments_key(site: &str) -> String {
    format!("{}/assignments", inventory_prefix(site))
}

pub fn hooks_prefix(site: &str) -> String {
    format!("{SITES_PREFIX}/{site}/hooks")
}

pub fn hook_key(site: &str, service: &str) -> String {
    format!("{}/{service}", hooks_prefix(site))
}

pub fn service_prefix(site: &str, service: &str) -> String {
    format!("{SITES_PREFIX}/{site}/services/{service}")
}

pub fn vars_key(site: &str, service: &str) -> String {
    format!("{}/vars", service_prefix(site, service))
}

/// Returns the key of the source at `path` below the service's `files/`.
pub fn file_key(site: &str, service: &str, path: &str) -> String {
    format!(
        "{}/files/{}",
        service_prefix(site, service),
        encode_segment(path)
    )
}

/// Returns the prefix of the secrets of all services.
pub fn all_secrets_prefix(site: &str) -> String {
    format!("{SITES_PREFIX}/{site}/secrets")
}

pub fn secrets_prefix(site: &str, service: &str) -> String {
    format!("{}/{service}", all_secrets_prefix(site))
}

pub fn secret_key(site: &str, service: &str, name: &str) -> String {
    format!("{}/{}", secrets_prefix(site, service), encode_segment(name))
}

pub fn instances_prefix(site: &str, service: &str) -> String {
    format!("/services/{site}.{service}")
}

pub fn announcer_unit(site: &str, service: &str) -> String {
    format!("etcd-announce@{site}.{service}.service")
}

pub fn apply_role(site: &str) -> String {
    format!("{site}.apply")
}

pub fn client_role(site: &str, client: &str) -> String {
    format!("{site}.client.{client}")
}

/// Returns whether `role` has the form of [`client_role`].
pub fn is_client_role(role: &str) -> bool {
    role.split_once('.')
        .is_some_and(|(_, rest)| rest.starts_with("client."))
}

/// Lists the prefixes that an apply of the site manages, sorted.
pub fn list_prefixes(site: &str) -> Vec<String> {
    let parts = ["hooks", "inventory", "secrets", "services"];
    parts
        .map(|part| format!("{SITES_PREFIX}/{site}/{part}"))
        .into()
}

/// Lists the roles `SITE.apply`, `SITE.plan` and `SITE.host`.
pub fn list_roles(site: &str) -> BTreeMap<String, Permissions> {
    let to_reader = |read| Permissions {
        read,
        write: BTreeSet::new(),
    };
    let all = list_patterns(site, &["*"]);
    let apply = Permissions {
        read: all.clone(),
        write: all,
    };
    let public = list_patterns(site, &["hooks/*", "inventory/*", "services/*"]);

    BTreeMap::from([
        (apply_role(site), apply),
        (format!("{site}.plan"), to_reader(public)),
        (format!("{site}.host"), to_reader(list_host_patterns(site))),
    ])
}

/// Lists the patterns that every host of the site may read. `hooks/` is only the directory, which
/// a host watches.
pub fn list_host_patterns(site: &str) -> BTreeSet<String> {
    list_patterns(site, &["hooks/", "inventory/*"])
}

/// Returns the site that `key` belongs to, and its service if it has one. Accepts the keys and
/// prefixes below `/sites`, but no announcements.
pub fn parse_key(key: &str) -> Option<(&str, Option<&str>)> {
    let mut segments = key
        .strip_prefix(SITES_PREFIX)?
        .strip_prefix('/')?
        .split('/');
    let site = segments.next().filter(|site| is_valid_name(site))?;

    match segments.next()? {
        "inventory" => Some((site, None)),
        "hooks" | "services" | "secrets" => Some((
            site,
            segments.next().filter(|service| is_valid_name(service)),
        )),
        _ => None,
    }
}

/// Returns the site and the service whose hook is stored at `key`.
pub fn parse_hook_key(key: &str) -> Option<(&str, &str)> {
    let (site, service) = parse_key(key)?;
    let service = service.filter(|service| hook_key(site, service) == key)?;
    Some((site, service))
}

/// Returns the site whose assignments are stored at `key`.
pub fn parse_assignments_key(key: &str) -> Option<&str> {
    let (site, _) = parse_key(key)?;
    (assignments_key(site) == key).then_some(site)
}

/// Returns the site and the service whose [`service_prefix`] is `key`.
pub fn parse_service_prefix(key: &str) -> Option<(&str, &str)> {
    let (site, service) = parse_key(key)?;
    let service = service.filter(|service| service_prefix(site, service) == key)?;
    Some((site, service))
}

/// Returns the site whose [`apply_role`] is `role`.
pub fn parse_apply_role(role: &str) -> Option<&str> {
    role.strip_suffix(".apply")
        .filter(|site| is_valid_name(site))
}

/// Returns the site, the service and the host of an announcement's key.
pub fn parse_instance_key(key: &str) -> Option<(&str, &str, &str)> {
    let (directory, host) = key.strip_prefix("/services/")?.split_once('/')?;
    let (site, service) = directory.split_once('.')?;

    if !is_valid_name(site) || !is_valid_name(service) || host.contains('/') {
        return None;
    }
    Some((site, service, host))
}

/// Lists the patterns `parts` below the site, and the pattern of its announcements.
fn list_patterns(site: &str, parts: &[&str]) -> BTreeSet<String> {
    let below = parts
        .iter()
        .map(|part| format!("{SITES_PREFIX}/{site}/{part}"));
    below.chain([instances_prefix(site, "*")]).collect()
}

/// Encodes `text` as one segment of a key. `_` is encoded too, because it would hide a v2 key.
fn encode_segment(text: &str) -> String {
    let mut encoded = String::with_capacity(text.len());
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-') {
            encoded.push(char::from(byte));
        } else {
            encoded.push_str(&format!("~{byte:02X}"));
        }
    }
    encoded
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_becomes_one_visible_segment() {
        assert_eq!(
            file_key("live", "shop", "_a/b ~\u{e9}.j2"),
            "/sites/live/services/shop/files/~5Fa~2Fb~20~7E~C3~A9.j2"
        );
    }

    #[test]
    fn only_the_keys_of_a_site_are_parsed() {
        for (key, expected) in [
            ("/sites/live/hooks/shop", Some(("live", Some("shop")))),
            ("/sites/live/secrets/shop/a", Some(("live", Some("shop")))),
            ("/sites/live/inventory/assignments", Some(("live", None))),
            ("/sites/live/hooks", Some(("live", None))),
            ("/sites/live/title", None),
            ("/sites/example.com/hooks/shop", None),
            ("/sitesx/live/hooks/shop", None),
        ] {
            assert_eq!(parse_key(key), expected, "{key}");
        }
    }
}
