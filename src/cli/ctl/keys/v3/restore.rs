//! `snapshot restore` with etcd's flags.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs;
use std::io::{self, Read, Seek};
use std::path::{Path, PathBuf};

use clap::ArgMatches;
use data_encoding::HEXLOWER;
use ring::digest::{Context, SHA256};

use oxetcd_lifecycle::backup::Backup;
use oxetcd_lifecycle::bootstrap::{RestoreInputs, stage_restore};
use oxetcd_lifecycle::upstream::etcd3;
use oxetcd_system::config::is_same_place;
use oxetcd_system::config::layout::{OWN_FOLDER, outlasts_wipe, remove_stale_entries};
use oxetcd_system::config::values::initial_cluster::split_members;
use oxetcd_system::config::values::urls::parse_peer_url;
use oxetcd_system::host::{LOST_AND_FOUND, private_directory, stderr, systemd};

use crate::Exit;
use crate::cluster::backup::{expired, snapshot};
use crate::frame::args;
use crate::frame::client_config::{parse_endpoint, split};

/// The defaults of `--name` and `--initial-advertise-peer-urls`, which also make up that of `--initial-cluster`.
const DEFAULT_NAME: &str = "default";
const DEFAULT_PEER_URL: &str = "http://localhost:2380";

/// The way to add a host to a restored cluster.
const ADD_HOST: &str = "run 'etcdctl member add NAME --peer-urls URL', and start etcd there with an empty data directory \
                        and ETCD_INITIAL_CLUSTER_STATE=existing";

pub(super) fn restore(file: &Path, matches: &ArgMatches) -> Result<(), Exit> {
    let given = matches.get_one::<PathBuf>("data-dir");
    let given = given.filter(|path| !path.is_empty()).cloned();
    let name = args::text(matches, "name").map(String::from);
    let name = name.or_else(|| systemd::member_name(given.as_ref()?));
    let name = name.as_deref().unwrap_or(DEFAULT_NAME);
    check_own_urls(matches)?;
    let members = read_members(matches)?;
    let size = members.len();
    // The listed name, whatever that of the service is.
    let name = if size > 1 {
        args::text(matches, "name").unwrap_or(DEFAULT_NAME)
    } else {
        name
    };
    let data_dir = given.unwrap_or_else(|| format!("{name}.etcd").into());
    // Use etcd's layout, because its runbooks expect a folder `member`, and one of our files has that name.
    let own = data_dir.join(OWN_FOLDER);
    remove_stale_entries(&data_dir).map_err(snapshot::cannot_write(&data_dir))?;
    let entries = fs::read_dir(&data_dir).into_iter().flatten().flatten();
    let mut names = entries.map(|entry| entry.file_name());
    if names.any(|name| name != LOST_AND_FOUND && !outlasts_wipe(&name)) {
        let shown = data_dir.display();
        return Err(Exit::usage(format!(
            "data-dir \"{shown}\" not empty: move all of it away, or choose another"
        )));
    }
    let (text, _) = snapshot::restore_as(file, (&data_dir, &own), name, matches, |path| {
        let mut input = snapshot::open(path)?;
        let mut joint = None;
        if size > 1 {
            let token = args::text(matches, "initial-cluster-token").unwrap_or("etcd-cluster");
            joint = Some(RestoreInputs {
                snapshot: digest(&mut input).map_err(invalid(path))?,
                token: digest(&mut token.as_bytes()).map_err(invalid(path))?,
                bump: args::read_number(matches, "bump-revision").unwrap_or_default(),
                drops_expired: expired::is_dropped(matches),
                members,
            });
            input.rewind().map_err(invalid(path))?;
        }
        let may_be_copy = matches.get_flag("skip-hash-check")
            && etcd3::is_database(&mut input).map_err(invalid(path))?;
        let mut backup = if may_be_copy {
            Backup::read_etcd_copy(input).map_err(invalid(path))?.into()
        } else {
            snapshot::read_for_restore(path, input)?
        };
        backup.keep_etcd_membership();
        Ok((backup, joint))
    })?;
    stage_restore(&data_dir).map_err(snapshot::cannot_write(&data_dir))?;
    snapshot::note_default_ports(&data_dir);

    // A folder `member/wal` would look like the data of etcd.
    if let Some(wal_dir) = args::text(matches, "wal-dir").map(Path::new)
        && !wal_dir.ends_with("member/wal")
        && let Err(error) = private_directory::create(wal_dir)
    {
        stderr::line(format_args!(
            "warning: cannot create {}, which the member does not need: {error}",
            wal_dir.display()
        ));
    }
    if size > 1 {
        stderr::line(format_args!(
            "{text}Restore the same file on the other hosts. The cluster serves once {} of its {size} members have started.",
            size / 2 + 1
        ));
    } else {
        stderr::line(format_args!(
            "{text}This is a cluster of one member. Do not restore on the other hosts: for each in turn, {ADD_HOST}."
        ));
    }
    Ok(())
}

pub(super) fn invalid<E: Display>(path: &Path) -> impl Fn(E) -> Exit {
    move |error| Exit::usage(format!("{}: {error}", path.display()))
}

/// Returns the SHA-256 of `input`, in hex.
fn digest(input: &mut dyn Read) -> io::Result<String> {
    let (mut context, mut buffer) = (Context::new(&SHA256), vec![0; 1 << 16]);
    loop {
        match input.read(&mut buffer)? {
            0 => return Ok(HEXLOWER.encode(context.finish().as_ref())),
            length => context.update(&buffer[..length]),
        }
    }
}

/// Returns the peer URL of each member of `--initial-cluster`. A single member takes its own from its options, so it is left out.
fn read_members(matches: &ArgMatches) -> Result<BTreeMap<String, String>, Exit> {
    let refuse = |problem: String| Exit::usage(format!("--initial-cluster {problem}"));
    let listed = split_members(args::text(matches, "initial-cluster").unwrap_or_default());
    let listed = listed.map_err(|item| {
        refuse(format!(
            "contains {item:?}; expected NAME=URL for each member"
        ))
    })?;
    let mut members = BTreeMap::new();
    for (name, urls) in listed.iter().filter(|_| listed.len() > 1) {
        let url = parse_peer_url(&urls.join(","))
            .map_err(|error| refuse(error.to_string()))?
            .url();
        if !snapshot::is_valid_name(name) {
            return Err(refuse(format!(
                "contains {name:?}, which is not a valid name"
            )));
        }
        if members.values().any(|other: &String| *other == url) {
            return Err(refuse(format!(
                "has the duplicate url {url}; each member needs its own"
            )));
        }
        members.insert((*name).to_owned(), url);
    }
    Ok(members)
}

/// Fails unless `--initial-cluster` has this member, with its peer URLs.
fn check_own_urls(matches: &ArgMatches) -> Result<(), Exit> {
    let name = args::text(matches, "name").unwrap_or(DEFAULT_NAME);
    let urls = args::text(matches, "initial-advertise-peer-urls").unwrap_or(DEFAULT_PEER_URL);
    let default = format!("{DEFAULT_NAME}={DEFAULT_PEER_URL}");
    let cluster = args::text(matches, "initial-cluster").unwrap_or(&default);
    let entries = split(cluster).map(|entry| entry.split_once('=').unwrap_or((entry, "")));
    let own = Vec::from_iter(entries.filter(|(member, _)| *member == name));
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
    if split(urls).count() == own.len() && split(urls).all(is_listed) {
        return Ok(());
    }
    let listed = Vec::from_iter(own.iter().map(|(_, url)| *url)).join(",");
    mismatch(
        format!("--initial-advertise-peer-urls={urls} does not match --initial-cluster={cluster}"),
        format!("Use --initial-advertise-peer-urls {listed}"),
    )
}

/// Returns whether two URLs are equal, or resolve to a common address.
fn is_same_url(first: &str, second: &str) -> bool {
    let parse = |url| parse_endpoint(url, 0).ok();
    let both = parse(first).zip(parse(second));
    first == second
        || both.is_some_and(|(one, other)| one.tls == other.tls && is_same_place(&one, &other))
}
