//! `etcdctl snapshot`: backups.

use std::io::{self, Cursor, IsTerminal, SeekFrom};
use std::path::{Path, PathBuf};

use clap::{ArgMatches, Command, ValueHint, value_parser};
use serde_json::{Value, json};

use oxetcd_agent::backups;
use oxetcd_base::util::plural::counted;
use oxetcd_base::util::size::format_bytes;
use oxetcd_base::util::user_file;
use oxetcd_client::{Answer, Request};
use oxetcd_lifecycle::backup::{self, Backup, Description, RestoreOnly, Summary, V3Summary};
use oxetcd_lifecycle::bootstrap::RestoreInputs;
use oxetcd_system::config::hostname;
use oxetcd_system::config::layout::remove_stale_entries;
use oxetcd_system::host::atomic_file;
use oxetcd_system::host::{stderr, systemd};

use super::destination::Destination;
use super::expired::{self, Expired};
use super::headroom::Headroom;
use super::{etcd_snapshot, rotation};
use crate::cluster::security::host_print;
use crate::frame::args;
use crate::frame::dash::is_dash;
use crate::frame::session::{self, Session};
use crate::frame::terminal::progress::Progress;
use crate::frame::terminal::table;
use crate::{Exit, GlobalOptions, Output};

/// The command line.
pub(crate) fn command() -> Command {
    let file = |help| {
        args::file(help)
            .required(true)
            .value_hint(ValueHint::AnyPath)
    };
    Command::new("snapshot")
        .about("Back up the whole cluster, check a backup, or restore it.")
        .subcommand_required(true)
        .after_help("Example: etcdctl snapshot save backup.snap")
        .subcommands([
            Command::new("save")
                .about("Save a consistent backup of the running cluster.")
                .after_help(
                    "Examples:\n  \
                     etcdctl snapshot save backup.snap\n  \
                     etcdctl snapshot save - | gzip >backup.snap.gz\n  \
                     etcdctl snapshot save --keep 14 /var/backups/etcd\n\
                     \n\
                     The file is verified before it is renamed into place. It contains users and their \
                     password hashes, so only a caller who may change the cluster can save it: run the command on the \
                     host of a member, or with --username root.",
                )
                .args([
                    file("Output file, or a directory in which to create a timestamped file; - for stdout."),
                    args::number(
                        "keep",
                        "COUNT",
                        "Number of timestamped backups of this cluster to keep in the directory (default: all). Those of other clusters stay. Fewer are kept if the member of this host needs the disk space.",
                    ),
                    args::switch(
                        "local",
                        "Save the local state of one member, for a cluster that has lost its quorum.",
                    ),
                ]),
            Command::new("status")
                .about("Verify a backup, and print its index, key count and size.")
                .after_help("Example: etcdctl snapshot status backup.snap")
                .arg(file("Backup, or snapshot of etcd 3.4 to 3.7; - for stdin.")),
            Command::new("restore")
                .about("Create the data directory of a new cluster from a backup.")
                .after_help(
                    "Example: etcdctl snapshot restore backup.snap --data-dir /var/lib/etcd --name n1\n\
                     \n\
                     Stop etcd first, and run this command as the user of etcd. The member that starts with the directory \
                     founds a new cluster; others join it with empty directories and -peers.",
                )
                .args([
                    file("Backup, or snapshot of etcd 3.4 to 3.7; - for stdin."),
                    args::option("data-dir", "DIR", "Data directory to create; it must be empty.")
                        .required(true)
                        .value_parser(value_parser!(PathBuf)),
                    args::option("name", "NAME", "Name of the member (default: that of etcd.service if DIR is its data directory, else the host name)."),
                    args::option(
                        "bump-revision",
                        "COUNT",
                        "Raise the v3 revision of the backup by more than COUNT; give the highest revision that clients may \
                         have seen (default: derive the new revision from the clock).",
                    )
                    .allow_negative_numbers(true)
                    .value_parser(value_parser!(u64)),
                ])
                .args(expired::flags()),
            Command::new("due")
                .about("Print yes if etcd-backup.service must make a backup on this host, and otherwise no.")
                .after_help("Example: etcdctl snapshot due")
                .hide(true),
        ])
}

/// Save, check or restore a backup.
pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    let (verb, matches) = args::subcommand(matches)?;
    if verb == "due" {
        return print_due(global.output);
    }

    let file = args::read_path(matches, "file");
    match verb {
        "save" => session::run(global, async |session| save(session, file, matches).await),
        "restore" => restore(global.output, file, matches),
        _ => print_status(file, global.output),
    }
}

fn print_due(format: Output) -> Result<(), Exit> {
    let is_due = backups::begin_run().map_err(Exit::cannot("record", "the role of this host"))?;
    let text = if is_due { "yes\n" } else { "no\n" };
    format.print_result(text, &json!({"isDue": is_due}))
}

fn check<T>(read: impl FnOnce() -> T) -> T {
    let mut progress = Progress::new();
    progress.show("checking the backup");
    let result = read();
    progress.clear();
    result
}

/// Opens a backup, or reads stdin into memory if `file` is `-`.
pub(crate) fn open(file: &Path) -> Result<Box<dyn backup::Input>, Exit> {
    if !is_dash(file) {
        return backup::open(file).map_err(Exit::from_local);
    }
    if io::stdin().is_terminal() {
        return Err(Exit::usage(
            "cannot read a backup from a terminal; redirect stdin, or name a file",
        ));
    }

    let bytes = user_file::read_stream(io::stdin()).map_err(Exit::cannot("read", "stdin"))?;
    Ok(Box::new(Cursor::new(bytes)))
}

/// Decodes the content of `file`: a backup, or a snapshot of etcd.
pub(crate) fn read_for_restore(
    file: &Path,
    mut input: Box<dyn backup::Input>,
) -> Result<Backup<RestoreOnly>, Exit> {
    match check(|| etcd_snapshot::read(file, &mut input))? {
        Some(backup) => Ok(backup.into()),
        None => check(|| Backup::read_for_restore(file, input)).map_err(Exit::from_local),
    }
}

/// Checks a backup of oxetcd, without holding its keys in memory.
fn inspect(file: &Path, input: impl backup::Input) -> Result<Description, Exit> {
    check(|| Description::read_from(file, input)).map_err(Exit::from_local)
}

pub(crate) fn cannot_write(path: &Path) -> impl Fn(io::Error) -> Exit {
    let target = if is_dash(path) {
        String::from("to stdout")
    } else {
        path.display().to_string()
    };
    Exit::cannot("write", target)
}

async fn save(session: &Session, file: &Path, matches: &ArgMatches) -> Result<(), Exit> {
    let is_directory = !is_dash(file) && file.is_dir();
    let keep = args::read_number(matches, "keep");
    if keep.is_some() && !is_directory {
        // Each run would replace the only backup.
        return Err(Exit::usage(format!(
            "--keep needs a directory, but {} is none; create it, or leave --keep out",
            file.display()
        )));
    }

    let complete = if is_directory {
        atomic_file::remove_abandoned(file);
        rotation::choose_name(file).await
    } else {
        file.to_owned()
    };

    let headroom = keep.and_then(|_| Headroom::find(file));
    let mut next = Destination::create(&complete).map_err(cannot_write(&complete))?;
    download(
        session,
        &mut next,
        &complete,
        matches.get_flag("local"),
        headroom.as_ref(),
    )
    .await?;
    let (content, mut json) = verify_download(&complete, next.content())?;
    next.commit().map_err(cannot_write(&complete))?;

    let path = complete.display();
    json["file"] = json!(complete);
    if !is_dash(file) {
        let text = format!("saved {path}: {content}\n");
        session.output.print_result(&text, &json)?;
    } else if session.output == Output::Json {
        stderr::line(json);
    } else {
        stderr::line(format_args!("saved to stdout: {content}"));
    }

    match keep {
        Some(keep) => rotate(file, keep, &complete, headroom.as_ref()).map_err(cannot_write(file)),
        None => Ok(()),
    }
}

/// Removes old backups from `directory`, and says where the result differs from `keep` files.
fn rotate(
    directory: &Path,
    keep: u64,
    latest: &Path,
    headroom: Option<&Headroom>,
) -> io::Result<()> {
    let bytes = latest.metadata()?.len();
    let needs_room = || headroom.is_some_and(|headroom| headroom.is_short(bytes));
    let rotation = rotation::remove_old(directory, keep, latest, needs_room)?;

    if rotation.displaced > 0 {
        stderr::line(format_args!(
            "warning: removed {} early, because the member of this host needs the space for its snapshots",
            counted(rotation.displaced, "old backup", "old backups"),
        ));
    }
    if rotation.foreign > 0 {
        stderr::line(format_args!(
            "kept {} of another cluster in {}, which only you can remove",
            counted(rotation.foreign, "backup", "backups"),
            directory.display()
        ));
    }
    Ok(())
}

/// Verifies a downloaded backup, and describes it as text and as JSON.
///
/// The checksum suffices for one of a later release, so that upgrading the members does not stop the backups of other hosts.
fn verify_download(path: &Path, mut file: impl backup::Input) -> Result<(String, Value), Exit> {
    let bytes = file.seek(SeekFrom::End(0)).map_err(cannot_write(path))?;
    let size = format_bytes(bytes);
    match Description::read_from(path, file) {
        Ok(backup) => {
            let Summary { index, keys, .. } = backup.summary;
            let (keys, v3) = (counted(keys, "key", "keys"), describe_v3(backup.v3));
            let text = format!("{keys} at index {index}, {size}{v3}");
            Ok((text, to_json(&backup)))
        }
        Err(error) => {
            let Some(format) = error.later_format() else {
                return Err(Exit::usage(format!("not saved: {error}")));
            };
            stderr::line(
                "warning: the backup is of a later release, so only its checksum was verified; upgrade etcdctl to read or restore it",
            );
            let text = format!("format {format}, {size}");
            Ok((text, json!({"format": format, "bytes": bytes})))
        }
    }
}

/// Appends a member's snapshot to the `destination` for `path`.
async fn download(
    session: &Session,
    destination: &mut Destination,
    path: &Path,
    is_local: bool,
    headroom: Option<&Headroom>,
) -> Result<(), Exit> {
    let page = if is_local {
        "/v2/snapshot?local=true"
    } else {
        "/v2/snapshot"
    };
    let mut progress = Progress::new();
    let (mut written, mut result) = (0, Ok(()));
    let response = session
        .client
        .download(&Request::page(page), |piece| {
            written += piece.len() as u64;
            progress.show_throttled(|| format!("{} saved", format_bytes(written)));
            result = headroom
                .map_or(Ok(()), |headroom| {
                    headroom.check_download(piece.len() as u64, written)
                })
                .and_then(|()| destination.append(&piece));
            result.is_ok()
        })
        .await;
    progress.clear();
    let response = response?;
    if !response.is_success() {
        return Err(refusal(&response));
    }
    result.map_err(cannot_write(path))
}

fn refusal(response: &Answer) -> Exit {
    match response.status {
        404 => Exit::refused(format!(
            "{} has no backups; use etcdctl export for servers other than oxetcd",
            response.member
        )),
        503 => {
            let mut exit = Exit::from_answer(response);
            exit.message += "\nwithout a quorum, --local saves what one member has";
            exit
        }
        _ => Exit::from_answer(response),
    }
}

fn restore(format: Output, file: &Path, matches: &ArgMatches) -> Result<(), Exit> {
    let data_dir = args::read_path(matches, "data-dir");
    let given = args::text(matches, "name").map(String::from);
    let name = given
        .or_else(|| systemd::member_name(data_dir))
        .or_else(hostname)
        .filter(|name| !name.is_empty());
    let name = name.ok_or_else(|| Exit::usage("this host has no name: set --name"))?;
    remove_stale_entries(data_dir).map_err(cannot_write(data_dir))?;
    let (text, json) = restore_as(file, (data_dir, data_dir), &name, matches, |path| {
        Ok((read_for_restore(path, open(path)?)?, None))
    })?;
    note_default_ports(data_dir);
    format.print_result(&text, &json)
}

/// Names the ports of the service if `data_dir` is its own, and if they depend on the restored backup.
pub(crate) fn note_default_ports(data_dir: &Path) {
    let is_of_service = systemd::member_name(data_dir).is_some();
    let Some(config) = systemd::read_service_config(&[]).filter(|_| is_of_service) else {
        return;
    };

    let (client, peer) = (&config.client.advertised, &config.peer.advertised);
    if peer.is_loopback() {
        stderr::line(format_args!(
            "note: etcd.service will serve clients at {client} and peers at {peer}. The backup of another cluster can \
             change these defaults; if this host had other ports, set them in its options before you start it"
        ));
    }
}

pub(crate) fn is_valid_name(name: &str) -> bool {
    !name.is_empty() && !name.contains('/') && !name.contains(char::is_control)
}

/// Restores a backup for the member `name`, with `--bump-revision` and `--keep-expired`. Its files go to `own`, which is
/// `data_dir` or a folder in it. Returns the result as text and as JSON.
pub(crate) fn restore_as(
    file: &Path,
    (data_dir, own): (&Path, &Path),
    name: &str,
    matches: &ArgMatches,
    open: impl FnOnce(&Path) -> Result<(Backup<RestoreOnly>, Option<RestoreInputs>), Exit>,
) -> Result<(String, Value), Exit> {
    if !is_valid_name(name) {
        return Err(Exit::usage(format!("--name: {name:?} is not a valid name")));
    }
    if let Some(directory) = systemd::find_worker_directory(data_dir) {
        return Err(Exit::usage(format!(
            "{} belongs to etcd.service, which is a worker and would not start beside a member's data: restore on a \
             member or into another directory, or first stop etcd and move the worker's files away",
            directory.display()
        )));
    }

    let (mut backup, joint) = open(file)?;
    let index = backup.summary().index;
    let expired = Expired::find(&mut backup, file, expired::is_dropped(matches));
    let v3 = backup.v3_summary();
    let v3_text = describe_v3(v3);
    if let Some(count) = args::read_number(matches, "bump-revision") {
        let bumped = backup.bump_revision(count);
        bumped.map_err(|error| Exit::usage(format!("--bump-revision {count}: {error}")))?;
    }
    let mut progress = Progress::new();
    progress.show("writing the data directory");
    let cluster = backup.restore_among(own, name, joint.as_ref());
    progress.clear();
    let cluster = cluster.map_err(Exit::from_local)?;
    let restored = match backup.origin() {
        Some(origin) => {
            etcd_snapshot::warn_of_defects(origin);
            String::from("a snapshot of etcd")
        }
        None => format!("index {index}"),
    };
    if backup.hosts().is_managed {
        host_print::warn_of_restored(backup.hosts());
    }
    if backup.has_rollouts() {
        stderr::line(
            "warning: rollouts wait until each host of this backup has reported (etcdctl host forget removes one that is gone); \
             a host that registered later counts towards at-once only from its next report",
        );
    }
    expired.report();

    // The process is about to end, so spare the CPU time of freeing each key.
    std::mem::forget(backup);

    let mut json = json!({
        "etcdIndex": index,
        "dataDir": data_dir,
        "name": name,
        "clusterId": cluster.to_short(),
    });
    expired.add_to(&mut json);
    // Several hosts agree on the id when they start.
    let cluster = joint.map_or_else(
        || format!("the new cluster {cluster}"),
        |_| String::from("a new cluster"),
    );
    let text = format!(
        "restored {restored} to {}, as member {name} of {cluster}{v3_text}\n",
        data_dir.display()
    );
    Ok((text, with_v3(json, v3)))
}

/// Returns the end of a line about a backup; empty if it never used the v3 API.
fn describe_v3(summary: Option<V3Summary>) -> String {
    let Some(v3) = summary else {
        return String::new();
    };
    let keys = counted(v3.keys, "v3 key", "v3 keys");
    let leases = counted(v3.leases, "lease", "leases");
    format!(", with {keys} and {leases} at revision {}", v3.revision)
}

fn with_v3(mut json: Value, summary: Option<V3Summary>) -> Value {
    if let Some(v3) = summary {
        json["v3"] = json!({ "revision": v3.revision, "keys": v3.keys, "leases": v3.leases });
    }
    json
}

fn to_json(backup: &Description) -> Value {
    let summary = &backup.summary;
    let json = json!({
        "etcdIndex": summary.index,
        "raftIndex": summary.raft_index,
        "raftTerm": summary.raft_term,
        "keys": summary.keys,
        "members": summary.members,
        "bytes": summary.bytes,
    });
    with_v3(json, backup.v3)
}

fn print_status(file: &Path, format: Output) -> Result<(), Exit> {
    let mut input = open(file)?;
    if let Some(backup) = check(|| etcd_snapshot::read(file, &mut input))?
        && let Some(origin) = backup.origin()
    {
        return etcd_snapshot::print_summary(&backup, origin, format);
    }
    let backup = inspect(file, input)?;
    let summary = &backup.summary;
    let row = [
        summary.index.to_string(),
        summary.raft_index.to_string(),
        summary.raft_term.to_string(),
        summary.keys.to_string(),
        format_bytes(summary.bytes),
        summary.members.join(","),
    ];
    let head = ["INDEX", "RAFT INDEX", "TERM", "KEYS", "SIZE", "MEMBERS"];
    let mut text = table::aligned(head, &[row]);
    if let Some(v3) = backup.v3 {
        let row = [
            v3.revision.to_string(),
            v3.keys.to_string(),
            v3.leases.to_string(),
        ];
        text += &format!(
            "\n{}",
            table::aligned(["REVISION", "V3 KEYS", "LEASES"], &[row])
        );
    }
    format.print_result(&text, &to_json(&backup))
}
