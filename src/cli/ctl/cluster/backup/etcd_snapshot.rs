//! Snapshots of etcd 3 in `snapshot status`, `snapshot restore` and `import`.

use std::fs::File;
use std::io::{Read, Seek};
use std::path::Path;

use serde_json::json;

use oxetcd_base::util::escape::quote_go;
use oxetcd_base::util::plural::counted;
use oxetcd_base::util::size::format_bytes;
use oxetcd_lifecycle::backup::Backup;
use oxetcd_lifecycle::upstream::etcd3::{self, Origin};
use oxetcd_system::host::stderr;

use crate::frame::terminal::table;
use crate::{Exit, Output};

/// The number of keys that a warning names.
const KEYS_SHOWN: usize = 10;

/// Reads a snapshot without holding the file in memory. Returns none for another kind of file, and for a pipe or a file that
/// cannot be opened.
pub(super) fn read_file(path: &Path) -> Result<Option<Backup>, Exit> {
    match path.is_file().then(|| File::open(path)) {
        Some(Ok(file)) => read(path, file),
        Some(Err(_)) | None => Ok(None),
    }
}

/// Reads the content of `path` as a snapshot. Returns none for another kind of file.
pub(super) fn read(path: &Path, mut input: impl Read + Seek) -> Result<Option<Backup>, Exit> {
    let backup = match etcd3::is_database(&mut input) {
        Ok(true) => Backup::read_etcd(input).map(Some),
        Ok(false) => Ok(None),
        Err(error) => Err(error.into()),
    };
    backup.map_err(|error| {
        let is_damaged = matches!(error, etcd3::Error::Damaged { .. });
        let remedy = is_damaged.then_some("; use one of another member, or an older one");
        let (path, remedy) = (path.display(), remedy.unwrap_or_default());
        Exit::usage(format!("{path}: {error}{remedy}"))
    })
}

fn warn_of_corruption(origin: &Origin) {
    for id in origin.list_alarmed(etcd3::CORRUPT) {
        stderr::line(format_args!(
            "warning: etcd had the alarm CORRUPT for its member {id:x}; if this snapshot is from that member, use one of another"
        ));
    }
}

/// Names on stderr what an import leaves behind.
pub(super) fn warn_of_omissions(origin: &Origin) {
    warn_of_defects(origin);
    let access = &origin.access;
    for (kind, command, names) in [
        ("users", "user", to_list(access.users.keys())),
        ("roles", "role", to_list(access.roles.keys())),
    ] {
        if !names.is_empty() {
            stderr::line(format_args!(
                "warning: etcd's {kind} are not copied: {names}; create them with 'etcdctl {command}'"
            ));
        }
    }
}

/// Names on stderr what was wrong in etcd.
pub(super) fn warn_of_defects(origin: &Origin) {
    warn_of_corruption(origin);
    let orphans = &origin.orphans;
    if !orphans.is_empty() {
        stderr::line(format_args!(
            "warning: {} a lease that the snapshot lacks, and will not expire: {}{}",
            counted(orphans.len(), "key has", "keys have"),
            to_list(orphans.iter().take(KEYS_SHOWN)),
            if orphans.len() > KEYS_SHOWN {
                ", ..."
            } else {
                ""
            }
        ));
    }
}

fn to_list(names: impl Iterator<Item = impl AsRef<[u8]>>) -> String {
    let quoted: Vec<String> = names.map(|name| quote_go(name.as_ref())).collect();
    quoted.join(", ")
}

/// Prints the result of `snapshot status`.
pub(super) fn print_summary(backup: &Backup, origin: &Origin, format: Output) -> Result<(), Exit> {
    warn_of_corruption(origin);
    let (bytes, v3) = (
        backup.summary().bytes,
        backup.v3_summary().unwrap_or_default(),
    );
    let access = &origin.access;
    let (users, roles) = (access.users.len(), access.roles.len());
    let head = [
        "ETCD", "REVISION", "V3 KEYS", "LEASES", "USERS", "ROLES", "AUTH", "SIZE",
    ];
    let row = [
        origin.version.clone().unwrap_or_else(|| String::from("-")),
        v3.revision.to_string(),
        v3.keys.to_string(),
        v3.leases.to_string(),
        users.to_string(),
        roles.to_string(),
        String::from(if access.is_enabled { "on" } else { "off" }),
        format_bytes(bytes),
    ];
    let json = json!({
        "etcd": { "version": origin.version, "users": users, "roles": roles, "authEnabled": access.is_enabled },
        "keys": v3.keys,
        "bytes": bytes,
        "v3": { "revision": v3.revision, "keys": v3.keys, "leases": v3.leases },
    });
    format.print_result(&table::aligned(head, &[row]), &json)
}
