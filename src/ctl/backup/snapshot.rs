//! `etcdctl snapshot`: backups.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use clap::{Arg, ArgMatches, Command, ValueHint, value_parser};
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::backup::{Backup, Summary};
use crate::client::{Answer, Request};
use crate::config::env::hostname;
use crate::ctl::session::Session;
use crate::ctl::terminal::progress::Progress;
use crate::ctl::terminal::table;
use crate::ctl::{Exit, Global, Output, args, replaced, session};

/// The beginning and the end of the names of backups in a directory.
const PREFIX: &str = "etcd-";
const SUFFIX: &str = ".snap";

/// The name of a backup that is not complete.
const PARTIAL: &str = "etcd.partial";

/// The command line.
pub(crate) fn command() -> Command {
    let file = |help: &'static str| {
        Arg::new("file")
            .value_name("FILE")
            .required(true)
            .value_parser(value_parser!(PathBuf))
            .value_hint(ValueHint::AnyPath)
            .help(help)
    };
    Command::new("snapshot")
        .about("Back up the whole cluster, check a backup, or restore it.")
        .subcommand_required(true)
        .after_help("Example: etcdctl snapshot save backup.snap")
        .subcommands([
            Command::new("save")
                .about("Save everything that the cluster holds at one index, while it serves.")
                .after_help(
                    "Examples:\n  \
                     etcdctl snapshot save backup.snap\n  \
                     etcdctl snapshot save --keep 14 /var/backups/etcd\n\
                     \n\
                     The file is checked after it was written, and only then gets its name. It holds users and their \
                     password hashes, so only a caller who may change the cluster can save it: run the command on the \
                     host of a member, or with --username root.",
                )
                .args([
                    file("Output file, or a directory, in which a file named by the time is created."),
                    args::number(
                        "keep",
                        "COUNT",
                        "In a directory, remove all but this number of backups, the latest ones (default: keep all).",
                    ),
                    args::switch(
                        "local",
                        "Save what one member has, without a quorum, for a cluster that has lost its quorum.",
                    ),
                ]),
            Command::new("status")
                .about("Check a backup, and print what it holds.")
                .after_help("Example: etcdctl snapshot status backup.snap")
                .arg(file("Backup.")),
            Command::new("restore")
                .about("Make the data directory of a new cluster from a backup.")
                .after_help(
                    "Example: etcdctl snapshot restore backup.snap --data-dir /var/lib/etcd --name n1\n\
                     \n\
                     Run it as the user of the daemon, while that is stopped. The member that is started with the \
                     directory is the only one of a new cluster; others join it with empty directories and -peers.",
                )
                .args([
                    file("Backup."),
                    args::option("data-dir", "DIR", "Data directory to create; it must be empty.")
                        .required(true)
                        .value_parser(value_parser!(PathBuf))
                        .value_hint(ValueHint::DirPath),
                    args::option("name", "NAME", "Name of the member (default: the host name)."),
                ]),
        ])
}

/// Save, check or restore a backup.
pub(crate) fn run(global: &Global, matches: &ArgMatches) -> Result<(), Exit> {
    let Some((verb, matches)) = matches.subcommand() else {
        return Err(Exit::usage("snapshot: expected save, status or restore"));
    };
    let Some(file) = matches.get_one::<PathBuf>("file") else {
        return Err(Exit::usage("snapshot: expected a file"));
    };
    match verb {
        "save" => session::run(global, async |session| save(session, file, matches).await),
        "restore" => restore(global.output, file, matches),
        _ => print_summary(&read(file)?, global.output),
    }
}

fn read(file: &Path) -> Result<Summary, Exit> {
    Ok(open(file)?.summary())
}

fn open(file: &Path) -> Result<Backup, Exit> {
    let mut progress = Progress::new();
    progress.show("checking the backup");
    let backup = Backup::read(file);
    progress.clear();
    backup.map_err(|error| Exit::usage(error.to_string()))
}

async fn save(session: &Session, file: &Path, matches: &ArgMatches) -> Result<(), Exit> {
    let failed = |path: &Path, error: io::Error| {
        Exit::usage(format!("cannot write {}: {error}", path.display()))
    };
    let is_directory = file.is_dir();
    let (partial, complete) = match is_directory {
        true => (file.join(PARTIAL), file.join(name_now())),
        false => {
            let complete = replaced::find(file).map_err(|error| failed(file, error))?;
            let mut partial = complete.as_os_str().to_owned();
            partial.push(".partial");
            (PathBuf::from(partial), complete)
        }
    };
    let saved = download(session, &partial, matches.get_flag("local")).await;
    let summary = saved.and_then(|()| read(&partial)).inspect_err(|_| {
        // Why it is incomplete is reported.
        let _ = fs::remove_file(&partial);
    })?;
    fs::rename(&partial, &complete)
        .and_then(|()| sync_folder(&complete))
        .map_err(|error| failed(&complete, error))?;
    let Summary { index, keys, .. } = summary;
    let (path, size) = (complete.display(), table::format_bytes(summary.bytes));
    let text = format!("saved {path}: {keys} keys at index {index}, {size}\n");
    let mut json = to_json(&summary);
    json["file"] = json!(complete);
    session.output.print_result(&text, &json)?;
    if is_directory && let Some(keep) = args::read_number(matches, "keep") {
        remove_old(file, keep, &complete).map_err(|error| failed(file, error))?;
    }
    Ok(())
}

/// Write the response of a member to a file, and sync it.
async fn download(session: &Session, path: &Path, is_local: bool) -> Result<(), Exit> {
    let cannot_write =
        |error: io::Error| Exit::usage(format!("cannot write {}: {error}", path.display()));
    let mut file = OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(path)
        .map_err(cannot_write)?;
    let page = match is_local {
        true => "/v2/snapshot?local=true",
        false => "/v2/snapshot",
    };
    let mut progress = Progress::new();
    let (mut written, mut result) = (0, Ok(()));
    let answer = session
        .client
        .download(&Request::page(page), |piece| {
            written += piece.len() as u64;
            progress.show_at_times(|| format!("{} saved", table::format_bytes(written)));
            result = file.write_all(&piece);
            result.is_ok()
        })
        .await;
    progress.clear();
    let answer = answer?;
    if !answer.is_success() {
        return Err(refusal(&answer));
    }
    result.and_then(|()| file.sync_all()).map_err(cannot_write)
}

fn refusal(answer: &Answer) -> Exit {
    match answer.status {
        404 => Exit::refused(format!(
            "{} has no backups; use etcdctl export for servers other than oxetcd",
            answer.member
        )),
        _ => Exit::from_answer(answer),
    }
}

/// The name of a backup that is made now.
fn name_now() -> String {
    let now = Timestamp::now();
    format!("{PREFIX}{}{SUFFIX}", now.strftime("%Y%m%dT%H%M%SZ"))
}

fn sync_folder(file: &Path) -> io::Result<()> {
    let folder = file
        .parent()
        .filter(|folder| !folder.as_os_str().is_empty());
    File::open(folder.unwrap_or(Path::new(".")))?.sync_all()
}

/// Remove the oldest backups in a directory until `keep` are left, of which the one just written is the latest: the clock of
/// the host may have been wrong.
fn remove_old(directory: &Path, keep: u64, latest: &Path) -> io::Result<()> {
    let mut backups = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name();
        let name = name.to_str().unwrap_or_default();
        if name.starts_with(PREFIX) && name.ends_with(SUFFIX) && entry.path() != latest {
            backups.push((entry.metadata()?.modified()?, entry.path()));
        }
    }
    backups.sort();
    let keep = usize::try_from(keep.saturating_sub(1)).unwrap_or(usize::MAX);
    for (_, old) in &backups[..backups.len().saturating_sub(keep)] {
        fs::remove_file(old)?;
    }
    Ok(())
}

fn restore(format: Output, file: &Path, matches: &ArgMatches) -> Result<(), Exit> {
    let Some(data_dir) = matches.get_one::<PathBuf>("data-dir") else {
        return Err(Exit::usage("snapshot restore: --data-dir is required"));
    };
    let given = args::text(matches, "name").map(String::from);
    let name = given.or_else(hostname).filter(|name| !name.is_empty());
    let name = name.ok_or_else(|| Exit::usage("this host has no name: set --name"))?;
    if name.contains('/') || name.contains(char::is_control) {
        return Err(Exit::usage(format!("--name: {name:?} is not a valid name")));
    }
    let backup = open(file)?;
    let index = backup.summary().index;
    let mut progress = Progress::new();
    progress.show("writing the data directory");
    let cluster = backup.restore(data_dir, &name);
    progress.clear();
    let cluster = cluster.map_err(|failure| Exit::usage(failure.to_string()))?;
    let json = json!({
        "etcdIndex": index,
        "dataDir": data_dir,
        "name": name,
        "clusterId": cluster.to_short(),
    });
    let text = format!(
        "restored index {index} to {}, as member {name} of the new cluster {cluster}\n",
        data_dir.display()
    );
    Ok(format.print_result(&text, &json)?)
}

fn to_json(summary: &Summary) -> Value {
    json!({
        "etcdIndex": summary.index,
        "raftIndex": summary.raft_index,
        "raftTerm": summary.raft_term,
        "keys": summary.keys,
        "members": summary.members,
        "bytes": summary.bytes,
    })
}

fn print_summary(summary: &Summary, format: Output) -> Result<(), Exit> {
    let row = [
        summary.index.to_string(),
        summary.raft_index.to_string(),
        summary.raft_term.to_string(),
        summary.keys.to_string(),
        table::format_bytes(summary.bytes),
        summary.members.join(","),
    ];
    let head = ["INDEX", "RAFT INDEX", "TERM", "KEYS", "SIZE", "MEMBERS"];
    Ok(format.print_result(&table::aligned(head, &[row]), &to_json(summary))?)
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;

    #[test]
    fn the_oldest_backups_are_removed() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = |name: &str| directory.path().join(name);
        // The first one was made while the clock was wrong.
        for (age, name) in [
            "etcd-9.snap",
            "etcd-1.snap",
            "etcd-2.snap",
            "etcd-3.snap",
            "other",
        ]
        .iter()
        .enumerate()
        {
            let file = File::create(path(name)).expect("written");
            let time = UNIX_EPOCH + Duration::from_secs(age as u64);
            file.set_modified(time).expect("set");
        }
        remove_old(directory.path(), 2, &path("etcd-3.snap")).expect("removed");
        remove_old(directory.path(), 9, &path("etcd-3.snap")).expect("nothing to do");
        let mut names: Vec<_> = fs::read_dir(directory.path())
            .expect("a directory")
            .map(|entry| entry.expect("an entry").file_name())
            .collect();
        names.sort();
        assert_eq!(names, ["etcd-2.snap", "etcd-3.snap", "other"]);
        assert!(name_now().starts_with("etcd-2") && name_now().ends_with("Z.snap"));
    }
}
