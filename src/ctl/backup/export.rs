//! `etcdctl export`.

use std::fs::File;
use std::io::{self, BufWriter, Write, stdout};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Arg, ArgMatches, Command, ValueHint, value_parser};
use jiff::Timestamp;
use serde_json::Value;

use super::data_dir;
use super::dump::{self, Dump, FORMAT, Saved};
use crate::client::{Error, Get, Request, clean_key};
use crate::ctl::session::Session;
use crate::ctl::terminal::progress::Progress;
use crate::ctl::{Exit, Global, args, session};
use crate::host::atomic_file::{AtomicFile, PRIVATE};
use crate::host::stderr;

/// The timeout for reading the whole tree, unless `--timeout` is given.
const TIMEOUT: Duration = Duration::from_secs(600);

/// The API's error code "Key not found".
const NOT_FOUND: u64 = 100;

/// Hidden directories in common use, read by name from a server that does not list hidden keys.
const HIDDEN: [&str; 2] = ["/_coreos.com", "/_etcd/registry"];

/// The warning for such a server.
const NO_HIDDEN_KEYS: &str = "this server does not list hidden keys (names that begin with _); except for /_coreos.com and \
                              /_etcd/registry, export each of them with --prefix";

/// The command line.
pub(crate) fn command() -> Command {
    Command::new("export")
        .about("Export the tree, or a part of it, as JSON.")
        .after_help(
            "Examples:\n  \
             etcdctl -C http://old.example:4001 export > tree.json\n  \
             etcdctl export --prefix /services services.json\n  \
             etcdctl export --data-dir /var/lib/etcd/default tree.json\n\
             \n\
             Works with any server that has the v2 API. The export contains directories, values and TTLs, but \
             no indices. The keys of the cluster itself in /_etcd are omitted. Servers other than oxetcd \
             do not list hidden keys (those that begin with _): except for /_coreos.com and \
             /_etcd/registry, export them with --prefix.",
        )
        .args([
            Arg::new("file")
                .value_name("FILE")
                .value_hint(ValueHint::FilePath)
                .help("Output file, replaced atomically with mode 0600 (default: stdout)."),
            args::option("prefix", "KEY", "Directory or key to export (default: /)."),
            args::option(
                "data-dir",
                "DIR",
                "Read the data directory of a stopped etcd 0.4, 2 or 3 (keys of the v2 API) instead of a server; nothing in it \
                 is changed.",
            )
            .value_parser(value_parser!(PathBuf))
            .value_hint(ValueHint::DirPath),
            args::switch(
                "local",
                "Read from one member without a quorum, for a cluster that has lost its quorum.",
            ),
        ])
}

/// Export a tree.
pub(crate) fn run(global: &Global, matches: &ArgMatches) -> Result<(), Exit> {
    let prefix = args::text(matches, "prefix").unwrap_or("/");
    let file = args::text(matches, "file").filter(|file| *file != "-");
    if let Some(directory) = matches.get_one::<PathBuf>("data-dir") {
        return save(&read_directory(directory, prefix)?, file);
    }
    session::run(global, async |session| {
        let mut progress = Progress::new();
        progress.show("reading the tree");
        let read = read(session, prefix, matches.get_flag("local")).await;
        progress.clear();
        let (dump, omissions) = read?;
        for omission in omissions {
            stderr::line(format_args!("warning: {omission}"));
        }
        save(&dump, file)
    })
}

/// Write an export to a file, or to stdout.
fn save(dump: &Dump, file: Option<&str>) -> Result<(), Exit> {
    match file {
        None => write(dump, stdout().lock())?,
        Some(file) => {
            write_file(dump, Path::new(file))
                .map_err(|error| Exit::usage(format!("{file}: {error}")))?;
        }
    }
    let has_replacement = |saved: &&Saved| {
        saved
            .value
            .as_ref()
            .is_some_and(|value| value.contains(char::REPLACEMENT_CHARACTER))
    };
    let binary = dump.nodes.iter().filter(has_replacement).count();
    if binary > 0 {
        stderr::line(format_args!(
            "warning: {binary} values contain U+FFFD, which replaces bytes that are not UTF-8; for an exact copy of a running \
             oxetcd cluster, use 'etcdctl snapshot save'"
        ));
    }
    stderr::line(format_args!(
        "exported {} keys and directories of {} at index {}",
        dump.nodes.len(),
        dump.prefix,
        dump.etcd_index
    ));
    Ok(())
}

/// Replaces a regular file atomically. Pipes, devices and inherited descriptors are written directly.
fn write_file(dump: &Dump, path: &Path) -> io::Result<()> {
    let descriptors = ["/dev/stdout", "/dev/stderr", "/dev/fd", "/proc/self/fd"];
    let is_descriptor = descriptors.iter().any(|prefix| path.starts_with(prefix));
    if is_descriptor || path.metadata().is_ok_and(|found| !found.is_file()) {
        return write(dump, File::create(path)?);
    }
    let next = AtomicFile::create(path, PRIVATE)?;
    write(dump, next.file())?;
    next.commit().map(drop)
}

/// Fails unless the caller may read every key below `directory`: a listing silently omits the others.
async fn check_rights(session: &Session, directory: &str) -> Result<(), Exit> {
    // Permissions name a key or a prefix, so only one for the whole directory covers a key that nobody would name.
    let directory = directory.trim_end_matches('/');
    let probe = Get::default().request(&format!("{directory}/\u{10ffff}"));
    if matches!(session.client.send(&probe).await?.status, 401 | 403) {
        return Err(Exit::refused(format!(
            "the export would be incomplete: no permission to read {directory}/*; use another user, or --prefix with a \
             directory that this user may read"
        )));
    }
    Ok(())
}

/// Returns whether the server has access control, users or roles, as far as it tells this caller.
async fn has_access_rules(session: &Session) -> bool {
    let get = async |path| -> Value {
        let response = session.client.send(&Request::page(path)).await.ok();
        response
            .and_then(|response| serde_json::from_slice(&response.body).ok())
            .unwrap_or_default()
    };
    let is_custom = |role: &Value| {
        !matches!(
            role.get("role").unwrap_or(role).as_str(),
            Some("root" | "guest")
        )
    };
    get("/v2/auth/enable").await["enabled"] == true
        || !get("/v2/auth/users").await["users"][0].is_null()
        || get("/v2/auth/roles").await["roles"]
            .as_array()
            .is_some_and(|roles| roles.iter().any(is_custom))
}

/// The keys in a data directory, at `prefix` and below it; what could not be read is reported on stderr.
fn read_directory(directory: &Path, prefix: &str) -> Result<Dump, Exit> {
    let (mut dump, notes) = data_dir::read(directory, Timestamp::now()).map_err(Exit::usage)?;
    for note in notes {
        stderr::line(format_args!("warning: {note}"));
    }
    dump.prefix = clean_key(prefix);
    dump.nodes.retain(|saved| saved.is_in(&dump.prefix));
    if dump.nodes.is_empty() && dump.prefix != "/" {
        return Err(Exit::usage(format!(
            "the directory has no key {prefix} and none below it"
        )));
    }
    Ok(dump)
}

/// Reads the tree from a server. Returns it with a sentence for each kind of data that it lacks.
async fn read(
    session: &Session,
    prefix: &str,
    local: bool,
) -> Result<(Dump, Vec<&'static str>), Exit> {
    let version = session.client.send(&Request::page("/version")).await?;
    let get = Get {
        recursive: true,
        sorted: true,
        hidden: true,
        quorum: !local,
        ..Get::default()
    };
    let request = |key: &str| Request {
        timeout: Some(TIMEOUT),
        ..get.request(key)
    };
    let exported = Timestamp::now();
    let (response, event) = session.send(&request(prefix)).await?;
    let mut omissions = Vec::new();
    if event.node.dir && response.is_oxetcd {
        check_rights(session, event.node.shown_key()).await?;
    } else if event.node.dir {
        omissions.push(NO_HIDDEN_KEYS);
    }
    if event.node.shown_key() == "/" && has_access_rules(session).await {
        omissions.push(dump::NO_USERS);
    }
    let mut nodes = Vec::new();
    dump::flatten(&event.node, &mut nodes);
    if event.node.shown_key() == "/" && !response.is_oxetcd {
        for hidden in HIDDEN {
            match session.send(&request(hidden)).await {
                Ok((_, event)) => dump::flatten(&event.node, &mut nodes),
                Err(Error::Api(error)) if error.error_code == NOT_FOUND => {}
                Err(error) => return Err(error.into()),
            }
        }
    }
    // To a quorum read, etcd 0.4 answers with the index of the node.
    let index = response.index.unwrap_or_default();
    let dump = Dump {
        format: String::from(FORMAT),
        server: String::from_utf8_lossy(&version.body).trim().to_owned(),
        cluster_id: session.client.cluster_id(),
        exported,
        etcd_index: index.max(event.node.newest_index()),
        prefix: String::from(event.node.shown_key()),
        nodes,
    };
    Ok((dump, omissions))
}

/// Write the head on one line, then one line per node.
fn write(dump: &Dump, output: impl Write) -> io::Result<()> {
    let mut output = BufWriter::new(output);
    let head = Dump {
        nodes: Vec::new(),
        ..dump.clone()
    };
    let head = serde_json::to_string(&head)?;
    // The head ends with an empty list.
    output.write_all(head.trim_end_matches("]}").as_bytes())?;
    for (index, node) in dump.nodes.iter().enumerate() {
        output.write_all(if index == 0 { b"\n" } else { b",\n" })?;
        serde_json::to_writer(&mut output, node)?;
    }
    output.write_all(b"\n]}\n")?;
    output.flush()
}
