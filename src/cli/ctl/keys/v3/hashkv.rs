//! `etcdutl hashkv`.

use std::path::{Path, PathBuf};

use clap::{ArgMatches, Command, ValueHint, value_parser};

use oxetcd_lifecycle::backup::Backup;
use oxetcd_lifecycle::upstream::etcd3::{self, KeysHash};

use super::json::Object;
use super::print::{Printer, field};
use super::report::Report;
use super::restore::invalid;
use super::{Outcome, number_arg, read_number};
use crate::Exit;
use crate::cluster::backup::snapshot;
use crate::frame::args;

pub(super) fn command() -> Command {
    let file = args::required(
        "file",
        "FILE",
        "Backup, or snapshot of etcd 3.4 to 3.7; - for stdin.",
    );
    Command::new("hashkv")
        .about("Print the hash of the v3 keys in a backup, as etcdctl endpoint hashkv does for its member.")
        .after_help("Example: etcdutl hashkv etcd.snap --rev 1234")
        .args([
            file.value_parser(value_parser!(PathBuf)).value_hint(ValueHint::FilePath),
            number_arg("rev", "REVISION", "Last revision to hash (default: the last one)."),
        ])
}

pub(super) fn run(printer: Printer, matches: &ArgMatches) -> Outcome {
    let revision = Some(read_number(matches, "rev")).filter(|revision| *revision > 0);
    let KeysHash {
        hash,
        revision,
        compacted,
    } = hash_file(args::read_path(matches, "file"), revision)?;

    let row = [
        hash.to_string(),
        revision.to_string(),
        compacted.to_string(),
    ];
    let fields = [
        field("Hash", hash),
        field("Hash revision", revision),
        field("Compact revision", compacted),
    ];
    let json = Object::default()
        .field("hash", hash)
        .field("hashRevision", revision)
        .field("compactRevision", compacted);
    let report = Report::rows(["HASH", "HASH REVISION", "COMPACT REVISION"], &[row]);
    report.fields(fields.concat()).json(json).print(printer)
}

fn hash_file(path: &Path, revision: Option<i64>) -> Result<KeysHash, Exit> {
    let mut input = snapshot::open(path)?;
    let hashed = if etcd3::is_database(&mut input).map_err(invalid(path))? {
        etcd3::hash_keys(input, revision)
    } else {
        let backup = Backup::read_from(path, input).map_err(Exit::from_local)?;
        backup.hash_keys(revision)
    };
    hashed.map_err(invalid(path))
}
