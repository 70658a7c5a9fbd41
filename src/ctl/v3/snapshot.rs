//! `etcdctl v3 snapshot`.

use std::fmt::Display;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use clap::{Arg, ArgMatches, Command, ValueHint, value_parser};

use super::failure::{Failure, Status};
use super::json::Object;
use super::print::field;
use super::report::{Report, format_size};
use super::{Context, Outcome, describe, subcommand};
use crate::backup::Backup;
use crate::config::{OWN_FOLDER, is_same_place};
use crate::ctl::backup::snapshot;
use crate::ctl::client_config::{parse_endpoint, split};
use crate::ctl::terminal::output;
use crate::ctl::{Exit, args};
use crate::host::atomic_file::{AtomicFile, PRIVATE};
use crate::host::{stderr, systemd};
use crate::upstream::etcd3;

/// The defaults of `--name` and `--initial-advertise-peer-urls`, which also make up that of `--initial-cluster`.
const DEFAULT_NAME: &str = "default";
const DEFAULT_PEER_URL: &str = "http://localhost:2380";

/// The way to add a host to a restored cluster.
const ADD_HOST: &str = "run 'etcdctl member add NAME --peer-urls URL', and start etcd there with an empty data directory \
                        and ETCD_INITIAL_CLUSTER_STATE=existing";

pub(super) fn command() -> Command {
    let path = |arg: Arg| {
        arg.value_parser(value_parser!(PathBuf))
            .value_hint(ValueHint::AnyPath)
    };
    let file = |help| {
        path(
            Arg::new("file")
                .value_name("FILE")
                .required(true)
                .help(help),
        )
    };
    let unused = |name| args::option(name, "VALUE", "Has no effect.");
    describe("snapshot save etcd.snap", "Save, check or restore a backup.", 0)
        .subcommand_required(true)
        .subcommands([
            describe("snapshot save etcd.snap", "Save a backup from one endpoint.", 1).arg(file("Output file.")),
            describe("snapshot status etcd.snap -w table", "Verify a backup, and print its hash, revision, keys and size.", 1)
                .arg(file("Backup, or snapshot of etcd 3.4 or 3.5.")),
            describe(
                "snapshot restore etcd.snap --data-dir /var/lib/etcd",
                "Create the data directory of a new cluster of one member. Others are added to it afterwards.",
                1,
            )
            .args([
                file("Backup, or snapshot of etcd 3.4 or 3.5."),
                path(args::option("data-dir", "DIR", "Data directory to create (default: NAME.etcd).")),
                args::option("name", "NAME", "Name of the member (default: that of etcd.service if DIR is its data directory, else default)."),
                args::option("initial-cluster", "NAME=URL", "This member with its peer URL; needed with --name. Other members are refused."),
                args::option("initial-advertise-peer-urls", "URL,...", "Peer URLs of this member, as in --initial-cluster."),
                args::option("bump-revision", "COUNT", "Raise the revision by more than COUNT.")
                    .value_parser(value_parser!(u64)),
                args::switch("mark-compacted", "Has no effect: the history is always compacted."),
                args::switch("skip-hash-check", "Accept a copy of etcd's member/snap/db, which has no checksum and can lack the last writes."),
                unused("initial-cluster-token"),
                unused("initial-memory-map-size"),
                unused("wal-dir"),
            ]),
        ])
}

pub(super) fn run(context: &Context, matches: &ArgMatches) -> Outcome {
    let (verb, matches) = subcommand(matches)?;
    let file = matches
        .get_one::<PathBuf>("file")
        .cloned()
        .unwrap_or_default();
    match verb {
        "save" => save(context, &file).map_err(|failure| match failure.status {
            0 => failure,
            _ => Status::Interrupted.of(suggest_local(context, failure)),
        }),
        "restore" => Ok(restore(&file, matches)?),
        _ => read_status(&file)?.print(context.printer),
    }
}

fn save(context: &Context, path: &Path) -> Outcome {
    if let names @ [_, _, ..] = &context.global.endpoints[..] {
        let names = names.join(" ");
        let message =
            format!("snapshot must be requested to one selected node, not multiple [{names}]");
        return Err(Exit::usage(message).into());
    }
    let cannot_write = snapshot::cannot_write(path);
    let next = AtomicFile::create(path, PRIVATE).map_err(&cannot_write)?;
    let (mut file, mut written) = (next.file(), Ok(()));
    context.run(async |session| {
        let reading = session.client.read_snapshot(|piece| {
            written = file.write_all(&piece);
            written.is_ok()
        });
        Ok(reading.await?)
    })?;
    written.map_err(&cannot_write)?;
    // Our members end a backup with etcd's checksum too.
    let verified = etcd3::verify_checksum(&mut file);
    verified.map_err(|_| Exit::refused("not saved: the snapshot is incomplete or damaged"))?;
    next.commit().map_err(&cannot_write)?;
    Ok(output::print(&format!(
        "Snapshot saved at {}\n",
        path.display()
    ))?)
}

/// Names the way to a backup if the login may have failed for lack of a quorum.
fn suggest_local(context: &Context, mut failure: Failure) -> Failure {
    const HINT: &str = "\na login needs a quorum; without one, 'ETCDCTL_API=2 etcdctl snapshot save --local' saves what one member has";
    if context.global.credentials.is_some() && failure.may_lack_quorum {
        failure.reason += HINT;
        failure.own.message += HINT;
    }
    failure
}

fn invalid<E: Display>(path: &Path) -> impl Fn(E) -> Exit {
    move |error| Exit::usage(format!("{}: {error}", path.display()))
}

/// Opens a database of etcd. Returns none for another kind of file.
fn open_database(path: &Path) -> Result<Option<File>, Exit> {
    if !path.is_file() {
        return Ok(None);
    }
    let mut file = File::open(path).map_err(invalid(path))?;
    let is_database = etcd3::is_database(&mut file).map_err(invalid(path))?;
    Ok(is_database.then_some(file))
}

fn read_status(path: &Path) -> Result<Report, Exit> {
    let etcd3::Totals {
        hash,
        revision,
        entries,
        bytes,
    } = if let Some(file) = open_database(path)? {
        etcd3::read_totals(file).map_err(invalid(path))?
    } else {
        let backup = snapshot::inspect(path)?;
        let (summary, v3) = (backup.summary, backup.v3.unwrap_or_default());
        etcd3::Totals {
            hash: checksum(path).map_err(invalid(path))?,
            revision: v3.revision.max(1),
            entries: summary.keys as u64,
            bytes: summary.bytes,
        }
    };
    let row = [
        format!("{hash:x}"),
        revision.to_string(),
        entries.to_string(),
        format_size(bytes),
    ];
    let fields = [
        field("Hash", hash),
        field("Revision", revision),
        field("Keys", entries),
        field("Size", bytes),
    ];
    let json = Object::default()
        .field("hash", hash)
        .field("revision", revision)
        .field("totalKey", entries)
        .field("totalSize", bytes);
    let report = Report::rows(["HASH", "REVISION", "TOTAL KEYS", "TOTAL SIZE"], &[row]);
    Ok(report.fields(fields.concat()).json(json))
}

fn checksum(path: &Path) -> io::Result<u32> {
    let mut writer = crc32c::Crc32cWriter::new(io::sink());
    io::copy(&mut File::open(path)?, &mut writer)?;
    Ok(writer.crc32c())
}

fn restore(file: &Path, matches: &ArgMatches) -> Result<(), Exit> {
    let given = matches.get_one::<PathBuf>("data-dir");
    let given = given.filter(|path| !path.as_os_str().is_empty()).cloned();
    let name = args::text(matches, "name").map(String::from);
    let name = name.or_else(|| systemd::member_name(given.as_ref()?));
    let name = name.as_deref().unwrap_or(DEFAULT_NAME);
    check_alone(matches)?;
    let data_dir = given.unwrap_or_else(|| format!("{name}.etcd").into());
    if fs::read_dir(&data_dir).is_ok_and(|mut entries| entries.next().is_some()) {
        let shown = data_dir.display();
        return Err(Exit::usage(format!(
            "data-dir \"{shown}\" not empty: move it away, or choose another"
        )));
    }
    // A member that starts there reads etcd's variables, as after a takeover.
    let own = data_dir.join(OWN_FOLDER);
    let (text, _) = snapshot::restore_as(file, &own, name, matches, |path| {
        let mut backup = match open_database(path)? {
            Some(copy) if matches.get_flag("skip-hash-check") => {
                Backup::read_etcd_copy(copy).map_err(invalid(path))?
            }
            Some(_) | None => snapshot::open(path)?,
        };
        backup.keep_etcd_membership();
        Ok(backup)
    })?;
    stderr::line(format_args!(
        "{text}This is a cluster of one member. Do not restore on the other hosts: for each in turn, {ADD_HOST}."
    ));
    Ok(())
}

/// Fails unless `--initial-cluster` has only this member, with its peer URLs: each restore founds a cluster of its own.
fn check_alone(matches: &ArgMatches) -> Result<(), Exit> {
    let name = args::text(matches, "name").unwrap_or(DEFAULT_NAME);
    let urls = args::text(matches, "initial-advertise-peer-urls").unwrap_or(DEFAULT_PEER_URL);
    let default = format!("{DEFAULT_NAME}={DEFAULT_PEER_URL}");
    let cluster = args::text(matches, "initial-cluster").unwrap_or(&default);
    let entries = split(cluster).map(|entry| entry.split_once('=').unwrap_or((entry, "")));
    let (own, others): (Vec<_>, Vec<_>) = entries.partition(|(member, _)| *member == name);
    let is_listed = |url| own.iter().any(|(_, listed)| is_same_url(listed, url));
    let mismatch = |problem: String, remedy: String| {
        let remedy = if args::text(matches, "initial-cluster").is_some() {
            remedy
        } else {
            let entries = Vec::from_iter(split(urls).map(|url| format!("{name}={url}")));
            format!("Add --initial-cluster {}", entries.join(","))
        };
        Err(Exit::usage(format!("{problem}\n{remedy}")))
    };
    if own.is_empty() {
        return mismatch(
            format!("couldn't find local name {name:?} in the initial cluster configuration"),
            String::from("Give --name the name that this member has in --initial-cluster"),
        );
    }
    if others.is_empty() {
        if split(urls).count() == own.len() && split(urls).all(is_listed) {
            return Ok(());
        }
        let listed = Vec::from_iter(own.iter().map(|(_, url)| *url)).join(",");
        return mismatch(
            format!(
                "--initial-advertise-peer-urls={urls} does not match --initial-cluster={cluster}"
            ),
            format!("Use --initial-advertise-peer-urls {listed}"),
        );
    }
    Err(Exit::usage(format!(
        "not restored: --initial-cluster has other members\n\
         A restore on each host would make separate clusters. Do this instead:\n\
         1. On every host, stop etcd and move its data directory away.\n\
         2. On ONE host, restore with that member alone: --name NAME --initial-cluster NAME=URL \
         --initial-advertise-peer-urls URL. Give the directory to the user of etcd, and start etcd.\n\
         3. For each other host in turn, {ADD_HOST}."
    )))
}

/// Returns whether two URLs are equal, or resolve to a common address.
fn is_same_url(first: &str, second: &str) -> bool {
    let parse = |url| parse_endpoint(url, 0).ok();
    let both = parse(first).zip(parse(second));
    first == second
        || both.is_some_and(|(one, other)| one.tls == other.tls && is_same_place(&one, &other))
}

#[cfg(test)]
mod tests {
    use super::{Exit, Failure};
    use crate::client::v3::Error;
    use crate::service::Refused;

    #[test]
    fn only_the_refusals_of_a_member_point_to_the_quorum() {
        for refused in [Refused::NoLeader, Refused::Unanswered] {
            let status = tonic::Status::from(refused);
            let (code, message) = (status.code(), status.message().to_owned());
            assert!(Failure::from(Error::Status { code, message }).may_lack_quorum);
        }
        assert!(!Failure::from(Exit::usage("cannot write etcdserver: no leader")).may_lack_quorum);
    }
}
