//! Snapshots of etcd 3 in `snapshot status`, `snapshot restore` and `import`.

use std::fs::File;
use std::io::{Read, Seek};
use std::path::Path;

use serde_json::json;

use crate::backup::Backup;
use crate::ctl::terminal::table;
use crate::ctl::v3::quote;
use crate::ctl::{Exit, Output};
use crate::etcd3::{self, Origin};
use crate::host::stderr;
use crate::plural::counted;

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
    backup.map_err(|error| Exit::usage(format!("{}: {error}", path.display())))
}

/// Fails if the keys have a protection that a restore would drop.
pub(super) fn check_unprotected(path: &Path, origin: &Origin) -> Result<(), Exit> {
    let protection = if origin.has_access_control {
        String::from("access control on")
    } else if !origin.users.is_empty() {
        counted(origin.users.len(), "user", "users")
    } else {
        return Ok(());
    };
    Err(Exit::usage(format!(
        "{}: not restored: this snapshot of etcd has {protection}, and etcd's password hashes cannot be used, so the keys would \
         be open to everyone; start a new cluster, create its users, enable access control, and run 'etcdctl import' with \
         this file",
        path.display()
    )))
}

fn warn_of_corruption(origin: &Origin) {
    for id in &origin.corrupt_members {
        stderr::line(format_args!(
            "warning: etcd had the alarm CORRUPT for its member {id:x}; if this snapshot is from that member, use one of another"
        ));
    }
}

/// Names on stderr what is left behind.
pub(super) fn warn_of_omissions(origin: &Origin) {
    warn_of_corruption(origin);
    for (kind, command, names) in [
        ("users", "user", &origin.users),
        ("roles", "role", &origin.roles),
    ] {
        if !names.is_empty() {
            stderr::line(format_args!(
                "warning: etcd's {kind} are not copied: {}; create them with 'etcdctl {command}'",
                to_list(names)
            ));
        }
    }
    if origin.has_access_control {
        stderr::line(
            "warning: etcd had access control on, which is not copied; unless this cluster has its own ('etcdctl auth \
             enable'), the keys are open to everyone",
        );
    }
    let orphans = &origin.orphans;
    if !orphans.is_empty() {
        stderr::line(format_args!(
            "warning: {} a lease that the snapshot lacks, and will not expire: {}{}",
            counted(orphans.len(), "key has", "keys have"),
            to_list(&orphans[..orphans.len().min(KEYS_SHOWN)]),
            if orphans.len() > KEYS_SHOWN {
                ", ..."
            } else {
                ""
            }
        ));
    }
}

fn to_list(names: &[Vec<u8>]) -> String {
    let quoted: Vec<String> = names.iter().map(|name| quote(name)).collect();
    quoted.join(", ")
}

/// Prints the result of `snapshot status`.
pub(super) fn print_summary(backup: &Backup, origin: &Origin, format: Output) -> Result<(), Exit> {
    warn_of_corruption(origin);
    let (bytes, v3) = (
        backup.summary().bytes,
        backup.v3_summary().unwrap_or_default(),
    );
    let (users, roles) = (origin.users.len(), origin.roles.len());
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
        String::from(if origin.has_access_control {
            "on"
        } else {
            "off"
        }),
        table::format_bytes(bytes),
    ];
    let json = json!({
        "etcd": { "version": origin.version, "users": users, "roles": roles, "authEnabled": origin.has_access_control },
        "keys": v3.keys,
        "bytes": bytes,
        "v3": { "revision": v3.revision, "keys": v3.keys, "leases": v3.leases },
    });
    Ok(format.print_result(&table::aligned(head, &[row]), &json)?)
}
