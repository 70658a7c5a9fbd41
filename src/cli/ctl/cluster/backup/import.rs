//! `etcdctl import`.

use std::collections::HashMap;
use std::io::{Cursor, stdin};
use std::path::Path;

use clap::{ArgMatches, Command};
use futures_util::{StreamExt, stream};
use jiff::Timestamp;
use serde_json::{Value, json};

use oxetcd_base::util::user_file::{self, MIB};
use oxetcd_client::error_code::NOT_A_FILE;
use oxetcd_client::{Client, Error, Put, Request, clean_key};
use oxetcd_lifecycle::backup::Backup;
use oxetcd_site::keys_file::list_parents;
use oxetcd_system::host::{memory_limit, process, stderr};

use super::dump::{Dump, FORMAT_WITH_BYTES, LEVELS_MAX, NO_USERS, Saved};
use super::retry::{is_refusal, retry};
use super::v3::order::Sequence;
use super::v3::{self, Apis};
use super::{etcd_snapshot, expiring_parents, marks, sites};
use crate::frame::args;
use crate::frame::open_cluster::{self, ALLOW_OPEN};
use crate::frame::session::{self, Session};
use crate::frame::terminal::progress::Progress;
use crate::{Exit, GlobalOptions};

/// The size limit of the file, which is held in memory.
const FILE_BYTES_MAX: u64 = 4 << 30;

/// The length limit of a v2 key. Percent-encoded, it still fits into the URL of a request.
const KEY_BYTES_MAX: usize = 16 << 10;

/// The number of concurrent writes.
const WRITES_MAX: usize = 64;

/// The number of failures that are printed one by one.
const FAILURES_SHOWN: usize = 10;

/// The command line.
pub(crate) fn command() -> Command {
    Command::new("import")
        .about("Import the keys of both APIs from an export, a backup or a snapshot of etcd.")
        .after_help(
            "Examples:\n  \
             etcdctl import tree.json\n  \
             etcdctl -C http://old.example:4001 export | etcdctl import --prefix /services\n  \
             etcdctl import --prefix /services backup.snap\n\
             \n\
             Existing keys are overwritten, except v3 keys that another lease owns; an import may be repeated. TTLs \
             count from the time of the export or backup: keys that have expired since are omitted. Leases keep their IDs, \
             and the waiters of locks and elections their order. A site that the cluster already has is skipped, unless \
             --prefix names it.",
        )
        .args([
            args::positional(
                "file",
                "FILE",
                "File written by etcdctl export or etcdctl snapshot save, or a snapshot of etcd 3.4 to 3.7; - for stdin (the default).",
            ),
            args::option("prefix", "KEY", "Directory or key to import (default: all)."),
            Apis::flag(),
            open_cluster::flag(),
        ])
}

/// The content of the imported file.
struct Source {
    dump: Dump,
    /// The backup that `dump` lists.
    backup: Option<Backup>,
}

impl From<Backup> for Source {
    fn from(backup: Backup) -> Self {
        Self {
            dump: Dump::from_backup(&backup),
            backup: Some(backup),
        }
    }
}

/// The results for all nodes.
#[derive(Default)]
struct Tally {
    written: usize,
    expired: usize,
    refused: Vec<String>,
    /// The highest index of a write.
    index: u64,
}

/// Imports a tree.
pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    let mut source = read(args::text(matches, "file"))?;
    let (apis, prefix) = (Apis::read(matches), args::text(matches, "prefix"));
    let origin = source.backup.as_ref().and_then(Backup::origin);
    if origin.is_some() && !apis.v3 {
        return Err(Exit::usage(
            "--api v2: a snapshot of etcd has only v3 keys; for the others, use 'etcdctl export --api v2'",
        ));
    }
    if !apis.v2 {
        source.dump.nodes.clear();
    }
    let mut keyspace = source
        .dump
        .v3
        .take()
        .filter(|_| apis.v3)
        .unwrap_or_default();
    keyspace.retain(prefix.unwrap_or("/"));
    source.dump.v3 = (!keyspace.is_empty()).then_some(keyspace);
    if let Some(prefix) = prefix.map(clean_key) {
        retain_below(&mut source.dump.nodes, &prefix);
        if source.dump.nodes.is_empty() && source.dump.v3.is_none() {
            return Err(Exit::usage(format!(
                "the file has no key {prefix} and none below it"
            )));
        }
    } else if origin.is_none() && source.backup.as_ref().is_some_and(Backup::has_access_rules) {
        stderr::line(format_args!("warning: {NO_USERS}"));
    }
    origin
        .into_iter()
        .for_each(etcd_snapshot::warn_of_omissions);

    let has_nodes = !source.dump.nodes.is_empty();
    let work = async |session: &Session| {
        if !matches.get_flag(ALLOW_OPEN) {
            if source.dump.access_control {
                let subject = "these keys, whose source had access control";
                open_cluster::refuse(session, subject).await?;
            } else if !source.dump.secrets.is_empty() {
                open_cluster::refuse(session, "the secrets among these keys").await?;
            }
        }
        let skipped = skip_sites(session, &mut source.dump, prefix).await?;
        Box::pin(expiring_parents::refuse(
            &session.client,
            &source.dump.nodes,
        ))
        .await?;
        write(session, &source, &skipped).await
    };
    if has_nodes {
        session::run(global, work)
    } else {
        session::run_v3(global, work)
    }
}

/// Keeps the nodes at `prefix` and below it. They take over the TTL of a directory above, so that they still expire.
fn retain_below(nodes: &mut Vec<Saved>, prefix: &str) {
    let is_above =
        |saved: &&Saved| saved.is_lease() && list_parents(prefix).any(|key| key == saved.key);
    let inherited = nodes
        .iter()
        .filter(is_above)
        .filter_map(|saved| saved.ttl)
        .min();

    nodes.retain(|saved| saved.is_in(prefix));
    for saved in nodes {
        saved.ttl = saved.ttl.into_iter().chain(inherited).min();
    }
}

/// Leaves out the sites that the cluster has and `prefix` does not name, and says so. Fails if nothing else is left.
async fn skip_sites(
    session: &Session,
    dump: &mut Dump,
    prefix: Option<&str>,
) -> Result<Vec<String>, Exit> {
    let prefix = clean_key(prefix.unwrap_or("/"));
    let skipped = sites::skip_existing(&session.client, &mut dump.nodes, &prefix).await?;
    for site in &skipped {
        stderr::line(format_args!(
            "skipped the site {site}, which the cluster has; to take its hosts back to the version in the file, add --prefix {}",
            sites::to_prefix(site)
        ));
    }

    if !skipped.is_empty() && dump.nodes.is_empty() && dump.v3.is_none() {
        return Err(Exit::refused(
            "the file has no other keys, so nothing was imported",
        ));
    }
    Ok(skipped)
}

/// Returns the size limit of the file on this host, in bytes. It leaves room for the decoded keys.
fn find_size_limit() -> u64 {
    let address_space = process::read_address_space().map(|(_, limit)| limit);
    let memory = memory_limit::read().into_iter().chain(address_space);
    let limit = memory.fold(FILE_BYTES_MAX, |limit, memory| limit.min(memory / 3));
    limit / MIB * MIB
}

fn read(file: Option<&str>) -> Result<Source, Exit> {
    let named = file.filter(|file| *file != "-");
    let name = named.unwrap_or("stdin");
    let invalid = |what: String| Exit::usage(format!("{name}: {what}"));
    if let Some(file) = named
        && let Some(backup) = etcd_snapshot::read_file(Path::new(file))?
    {
        return Ok(Source::from(backup));
    }
    let bytes = match named {
        None => user_file::read_stream(stdin()),
        Some(file) => user_file::read_bytes(Path::new(file), find_size_limit()),
    };
    let bytes = bytes.map_err(|error| invalid(error.to_string()))?;
    if let Some(backup) = etcd_snapshot::read(Path::new(name), Cursor::new(&bytes))? {
        return Ok(Source::from(backup));
    }
    match Backup::decode(Path::new(name), &bytes) {
        Ok(backup) => return Ok(Source::from(backup)),
        Err(error) if error.is_other_kind() => {}
        Err(error) => return Err(Exit::usage(error.to_string())),
    }
    let parsed = user_file::decode(bytes).and_then(|text| Ok(serde_json::from_str(&text)?));
    let dump: Dump = parsed.map_err(|error| {
        invalid(format!(
            "not a file of etcdctl export or etcdctl snapshot save: {error}"
        ))
    })?;
    let expected = dump.choose_format();
    // The file may have been edited since, and have lost its last value that is not UTF-8.
    if dump.format != expected && dump.format != FORMAT_WITH_BYTES {
        return Err(invalid(format!(
            "unsupported format {:?}; expected {expected:?}",
            dump.format
        )));
    }
    if let Some(Saved { key, .. }) = dump
        .nodes
        .iter()
        .find(|saved| saved.key.len() > KEY_BYTES_MAX)
    {
        return Err(invalid(format!(
            "the v2 key {} is longer than the limit of {} KiB",
            user_file::excerpt(key),
            KEY_BYTES_MAX >> 10
        )));
    }
    if let Some(keyspace) = &dump.v3 {
        keyspace.check().map_err(invalid)?;
    }
    if let Some(order) = &dump.order {
        order.check().map_err(invalid)?;
    }
    Ok(Source { dump, backup: None })
}

/// Writes all nodes and v3 keys, and reports the result.
async fn write(session: &Session, source: &Source, skipped_sites: &[String]) -> Result<(), Exit> {
    let dump = &source.dump;
    if let Some(keyspace) = &dump.v3 {
        let has_tree = source.backup.as_ref().and_then(Backup::origin).is_none();
        v3::import::check_target(&session.client, keyspace, has_tree).await?;
    }
    Box::pin(marks::restore(session, dump)).await?;

    let mut tally = Tally::default();
    let mut progress = Progress::new();
    let stopped = write_all(&session.client, source, &mut tally, &mut progress).await;
    progress.clear();
    let Tally {
        written,
        expired,
        mut refused,
        index,
    } = tally;
    let total = dump.nodes.len();
    stopped.map_err(|(key, error)| {
        Exit::refused(format!(
            "{key}: {error}; {written} of {total} written; repeat the import to continue"
        ))
    })?;
    let mut text = format!("imported {written} of {total}, expired since the export: {expired}\n");
    let mut json =
        json!({ "written": written, "total": total, "expired": expired, "refused": refused });
    if !skipped_sites.is_empty() {
        json["skippedSites"] = json!(skipped_sites);
    }
    if let Some(keyspace) = &dump.v3 {
        let is_from_etcd = oxetcd_client::v3::is_etcd_3(dump.server.as_bytes());
        let sequence = Sequence::new(keyspace, dump.order.as_ref(), is_from_etcd);
        let tally = v3::import::write(&session.client, keyspace, sequence).await?;
        if total == 0 {
            text.clear();
        }
        // The plural is fixed: the tests of cbf6df6 match this line with counts of 1.
        text += &format!(
            "imported {} of {} v3 keys and {} leases, keys expired since the export: {}\n",
            tally.written, tally.total, tally.leases, tally.expired
        );
        json["v3"] = json!(tally);
        refused.extend(tally.refused);
    }
    session.output.print_result(&text, &json)?;
    if let Some(Saved { key, .. }) = dump.nodes.iter().find(|saved| saved.is_named_after(index))
        && !continues_queues(&session.client).await
    {
        stderr::line(format_args!(
            "warning: new in-order keys will sort before {key}, which is ahead of the cluster's index; with oxetcd, \
             'etcdctl cluster-version raise' corrects this"
        ));
    }
    if refused.is_empty() {
        return Ok(());
    }
    for line in refused.iter().take(FAILURES_SHOWN) {
        stderr::line(line);
    }
    Err(Exit::refused(format!(
        "cannot write {} of the keys",
        refused.len()
    )))
}

/// Writes keys first, then directories with a TTL, so that none expires before its content is written. The key that
/// completes a site is among the latter. Stops when the cluster is unavailable.
async fn write_all(
    client: &Client,
    source: &Source,
    tally: &mut Tally,
    progress: &mut Progress,
) -> Result<(), (String, Error)> {
    let dump = &source.dump;
    let started = Timestamp::now();
    let leases: HashMap<&str, u64> = dump
        .nodes
        .iter()
        .filter(|saved| saved.is_lease())
        .filter_map(|saved| Some((saved.key.as_str(), saved.ttl?)))
        .collect();
    // A key expires with its directory.
    let is_alive = |saved: &&Saved| {
        // A member refuses a deeper key anyway, and its parents would take quadratic time.
        let parents = list_parents(&saved.key).take(LEVELS_MAX);
        let above = parents.filter_map(|key| leases.get(key).copied());
        above
            .chain(saved.ttl)
            .all(|ttl| dump.left(ttl, started).is_some())
    };
    let (last, first): (Vec<_>, Vec<_>) = dump
        .nodes
        .iter()
        .filter(is_alive)
        .partition(|saved| saved.is_lease() || sites::is_mark(&saved.key));
    tally.expired = dump.nodes.len() - first.len() - last.len();
    for nodes in [first, last] {
        let mut writes = stream::iter(nodes)
            .map(|saved| async move { (&saved.key, write_one(client, source, saved).await) })
            .buffer_unordered(WRITES_MAX);
        while let Some((key, result)) = writes.next().await {
            match result {
                Ok(index) => {
                    tally.written += 1;
                    tally.index = tally.index.max(index);
                }
                Err(error) if is_refusal(&error) => tally.refused.push(format!("{key}: {error}")),
                Err(error) => return Err((key.clone(), error)),
            }
            progress.count(tally.written + tally.expired, dump.nodes.len());
        }
    }
    Ok(())
}

/// Returns whether the server names a new in-order key after the last one of its directory.
async fn continues_queues(client: &Client) -> bool {
    let response = client
        .send(&Request::page("/v2/cluster-version"))
        .await
        .ok();
    let json = response.and_then(|response| serde_json::from_slice::<Value>(&response.body).ok());
    json.is_some_and(|json| json["version"].as_u64() >= Some(2))
}

/// Writes a node, with retries. Returns the index of the write.
async fn write_one(client: &Client, source: &Source, saved: &Saved) -> Result<u64, Error> {
    // Repeating the write is harmless.
    retry(|error| !is_refusal(error), || put(client, source, saved)).await
}

async fn put(client: &Client, source: &Source, saved: &Saved) -> Result<u64, Error> {
    let mut put = Put {
        value: saved.value.as_ref().map(|value| value.0.clone()),
        directory: saved.value.is_none(),
        // A directory that expires during the import must still take its content with it.
        ttl: saved
            .ttl
            .map(|ttl| source.dump.left(ttl, Timestamp::now()).unwrap_or(1)),
        ..Put::default()
    };
    let event = match client.put(&saved.key, &put).await {
        Err(Error::Api(error)) if put.directory && error.error_code == NOT_A_FILE => {
            if put.ttl.is_none() {
                return Ok(error.index);
            }
            put.prev_exist = Some(true);
            client.put(&saved.key, &put).await
        }
        result => result,
    };
    Ok(event?.node.modified_index)
}

impl Saved {
    /// Returns whether it is a directory with a TTL.
    pub(super) fn is_lease(&self) -> bool {
        self.value.is_none() && self.ttl.is_some()
    }

    /// Returns whether its key has an in-order name above `index`.
    fn is_named_after(&self, index: u64) -> bool {
        let mut names = self.key.split('/').filter(|name| name.len() == 20);
        names.any(|name| name.parse().is_ok_and(|number: u64| number > index))
    }
}
