//! The permissions of a role on keys of the v3 API.

use bytes::Bytes;
use clap::{Arg, ArgMatches};
use serde_json::{Value, json};

use oxetcd_base::access::Permissions;
use oxetcd_base::access::ranges::KeyRange;
use oxetcd_base::proto::{
    AuthRoleGetRequest, AuthRoleGrantPermissionRequest, AuthRoleRevokePermissionRequest,
    Permission, PermissionType,
};
use oxetcd_client::v3::{self, prefix_end};
use oxetcd_system::host::stderr;

use super::auth::fail;
use super::host_api;
use crate::Exit;
use crate::frame::args;
use crate::frame::session::Session;

/// The range end that stands for all keys from the first one on; also the lowest key.
const OPEN_END: &[u8] = b"\0";

/// Returns the options that name a range.
pub(super) fn options() -> [Arg; 4] {
    [
        args::option("key", "KEY", "Key of the v3 API, or the first of a range.")
            .conflicts_with("path"),
        args::switch("prefix", "All v3 keys that begin with --key.").requires("key"),
        args::switch("from-key", "All v3 keys from --key on.")
            .requires("key")
            .conflicts_with("prefix"),
        args::option(
            "range-end",
            "KEY",
            "The v3 keys from --key up to this one, which is not included.",
        )
        .requires("key")
        .conflicts_with_all(["prefix", "from-key"]),
    ]
}

/// Returns the key and the range end that the options name; `None` without `--key`.
pub(super) fn read_range(matches: &ArgMatches) -> Option<(Bytes, Bytes)> {
    let key = args::text(matches, "key")?.as_bytes();
    let end = if matches.get_flag("prefix") {
        prefix_end(key).to_vec()
    } else if matches.get_flag("from-key") {
        OPEN_END.to_vec()
    } else {
        args::text(matches, "range-end").unwrap_or_default().into()
    };
    let key = if key.is_empty() && !end.is_empty() {
        OPEN_END
    } else {
        key
    };
    Some((Bytes::copy_from_slice(key), end.into()))
}

/// Returns the permissions of a role; none if the cluster does not serve the v3 API.
pub(super) async fn list(session: &Session, role: &str) -> Result<Vec<Permission>, Exit> {
    match get(session, role).await {
        Err(v3::Error::Client(error)) => Err(error.into()),
        Err(v3::Error::Status {
            code: tonic::Code::Unavailable,
            message,
        }) => Err(fail(message)),
        found => Ok(found.unwrap_or_default()),
    }
}

/// Describes each permission of a role that does not follow from its `patterns`, as in `write the v3 keys [a, b)`.
pub(crate) async fn describe_beyond(
    session: &Session,
    role: &str,
    patterns: &Permissions,
) -> Result<Vec<String>, Exit> {
    let permissions = get(session, role).await;
    let mut descriptions = Vec::new();

    for permission in permissions.map_err(|error| fail(error.to_string()))? {
        let (key, end) = (permission.key.clone(), permission.range_end.clone());
        let range = KeyRange { key, end };
        let is_same = |pattern: &String| KeyRange::of_pattern(pattern) == range;

        let [reads, writes] = to_rights(&permission);
        let verb = if writes && !patterns.write.iter().any(is_same) {
            "write"
        } else if reads && !patterns.read.iter().any(is_same) {
            "read"
        } else {
            continue;
        };
        descriptions.push(format!("{verb} the v3 keys {}", format_range(&permission)));
    }
    Ok(descriptions)
}

async fn get(session: &Session, role: &str) -> Result<Vec<Permission>, v3::Error> {
    let role = role.to_owned();
    Ok(session
        .client
        .call(&AuthRoleGetRequest { role })
        .await?
        .perm)
}

/// Grants or revokes reading and writing of a range, and keeps the right that is not named.
pub(super) async fn change(
    session: &Session,
    role: &str,
    (key, range_end): (Bytes, Bytes),
    named: [bool; 2],
    is_grant: bool,
) -> Result<(), Exit> {
    let failed = |error: v3::Error| fail(error.to_string());
    let all = get(session, role).await.map_err(failed)?;
    let old = all
        .iter()
        .find(|old| old.key == key && old.range_end == range_end);
    let old = old.map_or([false; 2], to_rights);
    let rights = [0, 1].map(|right| if named[right] { is_grant } else { old[right] });
    let role = role.to_owned();
    let kind = match rights {
        [true, true] => PermissionType::Readwrite,
        [true, false] => PermissionType::Read,
        [false, true] => PermissionType::Write,
        [false, false] => {
            let revoke = AuthRoleRevokePermissionRequest {
                role,
                key,
                range_end,
            };
            return session.client.call(&revoke).await.map(drop).map_err(failed);
        }
    };
    let perm = Some(Permission {
        perm_type: kind as i32,
        key,
        range_end,
    });
    let grant = AuthRoleGrantPermissionRequest { name: role, perm };
    session.client.call(&grant).await.map(drop).map_err(failed)
}

/// Warns of each range that still gives keys of a revoked path. With managed TLS, revokes the range of the path itself,
/// if the role still has it.
pub(super) async fn complete_revocation(
    session: &Session,
    role: &str,
    pattern: &str,
    named: [bool; 2],
) -> Result<(), Exit> {
    let revoked = KeyRange::of_pattern(pattern);
    for permission in list(session, role).await? {
        let (key, end) = (permission.key.clone(), permission.range_end.clone());
        let (range, has) = (KeyRange { key, end }, to_rights(&permission));
        let overlaps = range.contains(&revoked.key) || revoked.contains(&range.key);
        if !overlaps || !(0..2).any(|right| named[right] && has[right]) {
            continue;
        }
        if range == revoked && has_enrolled_hosts(session).await {
            change(session, role, (range.key, range.end), named, false).await?;
        } else {
            stderr::line(format_args!(
                "warning: the role {role} keeps v3 keys of {pattern}, since it also has {}",
                format_range(&permission)
            ));
        }
    }
    Ok(())
}

async fn has_enrolled_hosts(session: &Session) -> bool {
    (host_api::list(session).await).is_ok_and(|list| !list.hosts.is_empty())
}

/// Returns whether a permission allows reading, and writing.
fn to_rights(permission: &Permission) -> [bool; 2] {
    [PermissionType::Write, PermissionType::Read].map(|only| permission.perm_type != only as i32)
}

/// Formats the permissions as sections that follow those of the tree, and as JSON.
pub(super) fn format(permissions: &[Permission]) -> (String, Value) {
    let mut text = String::new();
    for (right, title) in ["V3 Read:\n", "V3 Write:\n"].into_iter().enumerate() {
        let granted = permissions.iter().filter(|one| to_rights(one)[right]);
        text.push_str(title);
        text.extend(granted.map(|one| format!("\t{}\n", format_range(one))));
    }
    (text, json!(permissions))
}

fn format_range(Permission { key, range_end, .. }: &Permission) -> String {
    let first = key.escape_ascii();
    match &range_end[..] {
        [] => first.to_string(),
        OPEN_END if key == OPEN_END => "(all keys)".to_owned(),
        OPEN_END => format!("[{first}, <open ended>"),
        end if *end == *prefix_end(key) => {
            format!("[{first}, {}) (prefix {first})", end.escape_ascii())
        }
        end => format!("[{first}, {})", end.escape_ascii()),
    }
}
