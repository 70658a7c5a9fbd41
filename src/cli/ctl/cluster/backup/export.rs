//! `etcdctl export`.

use std::collections::{BTreeSet, HashMap};
use std::fs::File;
use std::io::{self, BufWriter, Write, stdout};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{ArgMatches, Command, value_parser};
use jiff::Timestamp;
use serde::Serialize;
use serde_json::Value;

use oxetcd_base::proto::{AuthRoleListRequest, AuthUserListRequest};
use oxetcd_base::util::plural::counted;
use oxetcd_client::error_code::{NOT_FOUND, UNAUTHORIZED};
use oxetcd_client::v3::Error as V3Error;
use oxetcd_client::{Answer, Error, Get, Request, clean_key};
use oxetcd_lifecycle::diagnosis::metrics::Metrics;
use oxetcd_lifecycle::upstream::data_dir::find_v3_keys;
use oxetcd_system::host::atomic_file::{AtomicFile, PRIVATE};
use oxetcd_system::host::stderr;

use super::destination::make_private;
use super::dump::{self, Dump, Saved};
use super::keys_format::to_keys_file;
use super::v3::order::Order;
use super::v3::{self, Apis, Data, Keyspace};
use super::{data_dir, marks, overwrite};
use crate::frame::args;
use crate::frame::open_cluster;
use crate::frame::output_file::refuse_credential;
use crate::frame::session::{self, Session};
use crate::frame::terminal::progress::Progress;
use crate::{Exit, GlobalOptions};

/// The timeout for reading the whole tree, unless `--timeout` is given.
const TIMEOUT: Duration = Duration::from_secs(600);

/// Hidden directories in common use, read by name from a server that does not list hidden keys.
const HIDDEN: [&str; 2] = ["/_coreos.com", "/_etcd/registry"];

/// The warning for such a server.
const NO_HIDDEN_KEYS: &str = "this server does not list hidden keys (names that begin with _); except for /_coreos.com and \
                              /_etcd/registry, export each of them with --prefix";

/// The way to export from a source whose v3 keys cannot be read.
const ONLY_TREE: &str = "to export only the keys of the v2 API, add --api v2";

/// A function that writes an export.
type WriteContent<'a> = &'a dyn Fn(&mut dyn Write) -> io::Result<()>;

/// The kind of response to reading the tree.
enum Listing {
    Key,
    Directory,
    /// A directory of a server that does not list hidden keys.
    WithoutHidden,
}

/// The data that an export omits, or may have altered.
#[derive(Default)]
struct Gaps {
    /// A sentence for each kind of data that it does not have.
    omissions: Vec<String>,
    /// The v2 keys whose bytes the server may have replaced.
    doubtful: BTreeSet<String>,
    /// The reason why the marks of secret keys could not be read.
    marks_error: Option<Exit>,
}

/// The command line.
pub(crate) fn command() -> Command {
    Command::new("export")
        .about("Export the keys of both APIs, or a part of them, as JSON or as a keys file.")
        .after_help(
            "Examples:\n  \
             etcdctl -C http://old.example:4001 export > tree.json\n  \
             etcdctl -C https://etcd3.example:2379 -u root export keys.json\n  \
             etcdctl export --prefix /services services.json\n  \
             etcdctl export --format keys /config/app > keys.yaml\n  \
             etcdctl export --data-dir /var/lib/etcd/default tree.json\n\
             \n\
             Works with any server that has the v2 API, and with etcd 3.3 and later. The export contains directories, \
             values, TTLs, leases and the order of leased keys, but no indices or revisions of keys. It fails if the server \
             may have v3 keys that cannot be read; --api and --prefix select a part. The keys of the cluster itself in /_etcd are omitted. Servers other than oxetcd \
             do not list hidden keys (those that begin with _): except for /_coreos.com and \
             /_etcd/registry, export them with --prefix.",
        )
        .args([
            args::positional(
                "file",
                "FILE",
                "Output file, replaced atomically with mode 0600; - for stdout (the default). With --format keys and no --prefix, the prefix.",
            ),
            args::option("format", "FORMAT", "json for import (the default), or keys for diff and apply.")
                .value_parser(["json", "keys"]),
            args::option("prefix", "KEY", "Directory or key to export (default: /)."),
            Apis::flag(),
            args::option(
                "data-dir",
                "DIR",
                "Read the data directory of a stopped etcd 0.4, 2 or 3 (keys of the v2 API) instead of a server; nothing in it \
                 is changed.",
            )
            .value_parser(value_parser!(PathBuf)),
            args::switch(
                "local",
                "Read the local state of one member, for a cluster that has lost its quorum.",
            ),
        ])
}

/// Exports a tree.
pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    let is_keys_file = args::text(matches, "format") == Some("keys");
    let mut file = args::text(matches, "file").filter(|file| *file != "-");
    let prefix = args::text(matches, "prefix").or_else(|| file.take_if(|_| is_keys_file));
    let prefix = prefix.unwrap_or("/");
    if is_keys_file && clean_key(prefix) == "/" {
        return Err(Exit::usage(
            "--format keys needs a prefix other than the root, such as /config/app",
        ));
    }

    let finish = |dump: &Dump, doubtful: &BTreeSet<String>| {
        if !is_keys_file {
            return save(dump, doubtful, file);
        }
        let text = to_keys_file(dump, prefix, doubtful)?;
        write_output(dump, file, &|output| output.write_all(text.as_bytes()))
    };
    if let Some(directory) = matches.get_one::<PathBuf>("data-dir") {
        let dump = read_directory(directory, prefix, Apis::read(matches))?;
        let doubtful = list_doubtful(&dump.nodes);
        return finish(&dump, &doubtful);
    }
    session::run_v3(global, async |session| {
        let mut progress = Progress::new();
        progress.show("reading the keys");
        let read = read(
            session,
            prefix,
            Apis::read(matches),
            matches.get_flag("local"),
        )
        .await;
        progress.clear();
        let (dump, gaps) = read?;
        for omission in gaps.omissions {
            stderr::line(format_args!("warning: {omission}"));
        }
        if let Some(mut exit) = gaps.marks_error {
            exit.message
                .insert_str(0, "cannot read which keys are secret: ");
            // A keys file is meant to be shared, whereas an export may be the last way to save the keys.
            if is_keys_file {
                return Err(exit);
            }
            stderr::line(format_args!("warning: {}", exit.message));
        }
        finish(&dump, &gaps.doubtful)
    })
}

/// Lists the keys whose name or value has U+FFFD, for a source that replaces bytes that are not UTF-8.
fn list_doubtful(nodes: &[Saved]) -> BTreeSet<String> {
    let is_doubtful =
        |saved: &&Saved| saved.may_be_altered() || saved.key.contains(char::REPLACEMENT_CHARACTER);
    nodes
        .iter()
        .filter(is_doubtful)
        .map(|saved| saved.key.clone())
        .collect()
}

/// Writes an export to a file, or to stdout.
fn save(dump: &Dump, doubtful: &BTreeSet<String>, file: Option<&str>) -> Result<(), Exit> {
    write_output(dump, file, &|output| write(dump, output))?;
    if !doubtful.is_empty() {
        stderr::line(format_args!(
            "warning: {} U+FFFD, which this source also gives for bytes that are not UTF-8",
            counted(doubtful.len(), "key contains", "keys contain")
        ));
    }
    if dump.v3.is_none() || !dump.nodes.is_empty() {
        stderr::line(format_args!(
            "exported {} of {} at index {}",
            counted(dump.nodes.len(), "key or directory", "keys and directories"),
            dump.prefix,
            dump.etcd_index
        ));
    }
    if let Some(Keyspace {
        keys,
        leases,
        revision,
        ..
    }) = &dump.v3
    {
        let (keys, leases) = (keys.len(), leases.len());
        // The plural is fixed: the tests of cbf6df6 match this line with counts of 1.
        stderr::line(format_args!(
            "exported {keys} v3 keys and {leases} leases at revision {revision}"
        ));
    }
    Ok(())
}

fn write_output(dump: &Dump, file: Option<&str>, content: WriteContent<'_>) -> Result<(), Exit> {
    let Some(file) = file else {
        make_private(stdout());
        return Ok(content(&mut stdout().lock())?);
    };
    write_file(dump, Path::new(file), content)
        .map_err(|error| Exit::usage(format!("{file}: {error}")))
}

/// Replaces a regular file atomically. Pipes, devices and inherited descriptors are written directly.
fn write_file(dump: &Dump, path: &Path, content: WriteContent<'_>) -> io::Result<()> {
    let descriptors = ["/dev/stdout", "/dev/stderr", "/dev/fd", "/proc/self/fd"];
    let is_descriptor = descriptors.iter().any(|prefix| path.starts_with(prefix));
    if is_descriptor || path.metadata().is_ok_and(|found| !found.is_file()) {
        let mut output = File::create(path)?;
        make_private(&output);
        return content(&mut output);
    }

    refuse_credential(path)?;
    overwrite::check_export(path, dump)?;
    let next = AtomicFile::create(path, PRIVATE)?;
    content(&mut next.file())?;
    next.commit().map(drop)
}

/// Fails unless the caller may read every key below `directory`: a listing silently omits the others.
async fn check_rights(session: &Session, directory: &str) -> Result<(), Exit> {
    let directory = directory.trim_end_matches('/');
    if !session.client.may_read_below(directory).await? {
        return Err(Exit::refused(format!(
            "the export would be incomplete: no permission to read {directory}/*; use another user, or --prefix with a \
             directory that this user may read"
        )));
    }
    Ok(())
}

/// Returns whether the v2 API shows access control, users or roles, or does not tell this caller.
async fn may_have_v2_users(session: &Session) -> bool {
    let is_custom = |role: &Value| {
        let name = role.get("role").unwrap_or(role).as_str();
        name.is_none_or(is_custom_role)
    };
    for path in ["/v2/auth/enable", "/v2/auth/users", "/v2/auth/roles"] {
        let Ok(response) = session.fetch(path).await else {
            return true;
        };
        let json: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        // A server without access control lacks the endpoints.
        if !response.is_success() && response.status != 404
            || json["enabled"] == true
            || !json["users"][0].is_null()
            || json["roles"]
                .as_array()
                .is_some_and(|roles| roles.iter().any(is_custom))
        {
            return true;
        }
    }
    false
}

/// Returns whether the v3 API shows users or roles, or does not tell this caller.
async fn may_have_v3_users(session: &Session) -> bool {
    let users = session.client.call(&AuthUserListRequest {}).await;
    if !users.is_ok_and(|list| list.users.is_empty()) {
        return true;
    }
    let roles = session.client.call(&AuthRoleListRequest {}).await.ok();
    roles.is_none_or(|list| list.roles.iter().any(|role| is_custom_role(role)))
}

fn is_custom_role(name: &str) -> bool {
    !matches!(name, "root" | "guest")
}

/// The keys in a data directory, at `prefix` and below it; what could not be read is reported on stderr.
fn read_directory(directory: &Path, prefix: &str, apis: Apis) -> Result<Dump, Exit> {
    if !apis.v2 {
        return Err(Exit::usage("--data-dir reads only the keys of the v2 API"));
    }
    let (mut dump, notes) = data_dir::read(directory, Timestamp::now()).map_err(Exit::usage)?;
    if let Some(reason) = find_v3_keys(directory).filter(|_| apis.v3) {
        return Err(Exit::refused(format!("{reason}; {ONLY_TREE}")));
    }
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

/// Reads the keys from a server. Returns them with what they may lack.
async fn read(
    session: &Session,
    prefix: &str,
    apis: Apis,
    local: bool,
) -> Result<(Dump, Gaps), Exit> {
    let version = session.client.fetch_version().await?;
    let is_etcd_3 = !version.is_oxetcd && oxetcd_client::v3::is_etcd_3(&version.body);
    let mut dump = Dump {
        server: String::from_utf8_lossy(&version.body).trim().to_owned(),
        exported: Timestamp::now(),
        prefix: clean_key(prefix),
        ..Dump::default()
    };
    let mut gaps = Gaps::default();
    // An error that counts only if there are no v3 keys either.
    let mut not_found = None;
    let mut has_tree = false;
    if apis.v2 {
        match read_tree(session, &mut dump, &mut gaps, prefix, local).await {
            Ok(listing) => {
                has_tree = true;
                match listing {
                    Listing::Key => {}
                    Listing::Directory => check_rights(session, &dump.prefix).await?,
                    Listing::WithoutHidden => gaps.omissions.push(NO_HIDDEN_KEYS.to_owned()),
                }
            }
            Err(Error::Api(error)) if error.error_code == NOT_FOUND => not_found = Some(error),
            Err(Error::InvalidResponse { status: 404, .. }) if is_etcd_3 && apis.v3 => {}
            Err(Error::InvalidResponse { status: 404, .. }) if apis.v3 && version.is_oxetcd => {
                stderr::line(
                    "the v2 API is off at this address, so its keys are left out; the unix socket has them",
                );
            }
            Err(Error::Api(error)) if error.error_code == UNAUTHORIZED && apis.v3 => {
                stderr::line("the tree may not be read; --api v3 exports only the v3 keys");
                return Err(error.into());
            }
            Err(error) => return Err(error.into()),
        }
    }
    dump.cluster_id = session.client.cluster_id();
    if apis.v3 {
        let is_optional = has_tree || not_found.is_some();
        match v3::export::read_keys(&session.client, prefix, local).await {
            Ok((keyspace, order)) => {
                dump.order = order;
                add_v3(session, &mut dump, keyspace, prefix, local).await?;
            }
            Err(error) if is_optional && lacks_v3(session, &version, &error).await => {}
            Err(V3Error::Client(error)) if !matches!(error, Error::InvalidResponse { .. }) => {
                return Err(error.into());
            }
            Err(error) => return Err(explain_v3(&error, is_optional)),
        }
    }
    if !has_tree && dump.v3.is_none() && dump.prefix != "/" {
        return Err(not_found.map_or_else(
            || Exit::refused(format!("there is no v3 key {prefix} and none below it")),
            Exit::from,
        ));
    }
    if version.is_oxetcd
        && let Err(exit) = marks::add_to(session, &mut dump).await
    {
        gaps.marks_error = Some(exit);
    }

    // Ask the v3 API too if it has its own access control, or if the v2 API may be off. That needs a
    // quorum, which `local` must not wait for.
    let asks_v3 = dump.v3.is_some() && (is_etcd_3 || !has_tree) && !local;
    dump.access_control = open_cluster::has_v2_access_control(session).await?
        || asks_v3 && open_cluster::has_v3_access_control(session).await?;

    // In etcd 3, each API has its own users. Listing those of v3 needs a quorum, which `local` must not wait for.
    let needs_v3_users = apis.v3 && (is_etcd_3 || !has_tree);
    if dump.prefix == "/"
        && (has_tree && may_have_v2_users(session).await
            || needs_v3_users && (local || may_have_v3_users(session).await))
    {
        gaps.omissions.push(dump::NO_USERS.to_owned());
    }
    Ok((dump, gaps))
}

/// Returns whether a server that did not serve its v3 keys has none. Its refusal alone does not show that: a proxy may not
/// pass the request.
async fn lacks_v3(session: &Session, version: &Answer, error: &V3Error) -> bool {
    if !version.is_oxetcd {
        // An error with a gRPC status comes from the v3 API.
        return version.is_success()
            && !oxetcd_client::v3::is_etcd_3(&version.body)
            && error.code().is_none();
    }
    if error.code() == Some(tonic::Code::FailedPrecondition) {
        return true;
    }
    // A user of the tree alone needs no v3 permission while that keyspace is empty.
    if let Ok(response) = session.fetch("/metrics").await {
        let metrics = Metrics::parse(&String::from_utf8_lossy(&response.body));
        if ["oxetcd_v3_keys", "oxetcd_v3_leases"].map(|name| metrics.number(name)) == [Some(0.0); 2]
        {
            return true;
        }
    }
    let response = session.fetch("/v2/cluster-version").await;
    response.is_ok_and(|response| {
        let json: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        // The first release does not have the endpoint.
        response.is_oxetcd && response.status == 404
            || matches!(json["version"].as_u64(), Some(..3))
    })
}

/// Returns the error for v3 keys that cannot be read, with the remedies.
fn explain_v3(error: &V3Error, has_tree: bool) -> Exit {
    let remedy = match error {
        _ if error.is_unauthorized() => {
            "; use a user who may read them all, or --prefix with a part that this user may read"
        }
        V3Error::NotServed(_) | V3Error::Client(_) => "; a proxy must pass gRPC",
        V3Error::Status { .. } | V3Error::Compacted(_) | V3Error::Replaced(_) => "",
    };
    let mut text = format!("cannot export the v3 keys: {error}{remedy}");
    if has_tree {
        text += &format!("; {ONLY_TREE}");
    }
    Exit::refused(text)
}

/// Adds v3 keys with their leases, if there are any.
async fn add_v3(
    session: &Session,
    dump: &mut Dump,
    mut keyspace: Keyspace,
    prefix: &str,
    local: bool,
) -> Result<(), Exit> {
    // Without a quorum the leases cannot be listed.
    let is_whole = prefix.trim_matches('/').is_empty() && !local;
    let read = v3::export::read_leases(&session.client, &mut keyspace, is_whole).await;
    read.map_err(|error| {
        let advice = if local {
            "; without a quorum, use 'etcdctl snapshot save --local' and import that file"
        } else {
            ""
        };
        Exit::refused(format!("cannot export the v3 leases: {error}{advice}"))
    })?;
    if !keyspace.is_empty() {
        dump.cluster_id = session.client.cluster_id();
        dump.v3 = Some(keyspace);
    }
    Ok(())
}

/// Reads the tree at `prefix` into `dump`.
async fn read_tree(
    session: &Session,
    dump: &mut Dump,
    gaps: &mut Gaps,
    prefix: &str,
    local: bool,
) -> Result<Listing, Error> {
    let get = Get {
        recursive: true,
        sorted: true,
        hidden: true,
        quorum: !local,
        ..Get::default()
    };
    let request = |key: &str| Request {
        timeout: Some(TIMEOUT),
        ..get.request_exactly(key)
    };
    let (response, event) = session.send(&request(prefix)).await?;
    dump::flatten(&event.node, &mut dump.nodes);
    if event.node.shown_key() == "/" && !response.is_oxetcd {
        for hidden in HIDDEN {
            match session.send(&request(hidden)).await {
                Ok((_, event)) => dump::flatten(&event.node, &mut dump.nodes),
                Err(Error::Api(error)) if error.error_code == NOT_FOUND => {}
                Err(error) => return Err(error),
            }
        }
    }

    // A member sends each value with U+FFFD as Base64, and has only keys that are UTF-8.
    if response.is_oxetcd {
        let mut exact = HashMap::<_, _>::from_iter(response.read_exact_values()?);
        for saved in &mut dump.nodes {
            if let Some(bytes) = exact.remove(&saved.key) {
                saved.value = Some(Data(bytes));
            } else if saved.may_be_altered() {
                gaps.doubtful.insert(saved.key.clone());
            }
        }
    } else {
        gaps.doubtful = list_doubtful(&dump.nodes);
    }

    // To a quorum read, etcd 0.4 answers with the index of the node.
    let index = response.index.unwrap_or_default();
    dump.etcd_index = index.max(event.node.newest_index());
    dump.prefix = String::from(event.node.shown_key());
    Ok(match (event.node.dir, response.is_oxetcd) {
        (false, _) => Listing::Key,
        (true, true) => Listing::Directory,
        (true, false) => Listing::WithoutHidden,
    })
}

/// Writes the head on one line, then one line per node, lease and v3 key.
fn write(dump: &Dump, output: impl Write) -> io::Result<()> {
    let mut output = BufWriter::new(output);
    let head = Dump {
        format: dump.choose_format().to_owned(),
        server: dump.server.clone(),
        cluster_id: dump.cluster_id.clone(),
        prefix: dump.prefix.clone(),
        secrets: dump.secrets.clone(),
        nodes: Vec::new(),
        v3: None,
        order: None,
        ..*dump
    };
    let head = serde_json::to_string(&head)?;
    // The head ends with an empty list.
    write_list(&mut output, head.trim_end_matches("[]}"), &dump.nodes)?;
    if let Some(Keyspace {
        revision,
        exported,
        leases,
        keys,
    }) = &dump.v3
    {
        let head = format!(r#","v3":{{"revision":{revision},"exported":"{exported}","leases":"#);
        write_list(&mut output, &head, leases)?;
        write_list(&mut output, r#","keys":"#, keys)?;
        output.write_all(b"}")?;
    }
    if let Some(Order { format, keys }) = &dump.order {
        let head = format!(r#","order":{{"format":"{format}","keys":"#);
        write_list(&mut output, &head, keys)?;
        output.write_all(b"}")?;
    }
    output.write_all(b"}\n")?;
    output.flush()
}

fn write_list(mut output: impl Write, head: &str, items: &[impl Serialize]) -> io::Result<()> {
    write!(output, "{head}[")?;
    for (index, item) in items.iter().enumerate() {
        output.write_all(if index == 0 { b"\n" } else { b",\n" })?;
        serde_json::to_writer(&mut output, item)?;
    }
    output.write_all(b"\n]")
}
