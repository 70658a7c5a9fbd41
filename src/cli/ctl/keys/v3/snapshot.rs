//! `etcdctl v3 snapshot`.

use std::io;
use std::path::{Path, PathBuf};

use clap::{Arg, ArgMatches, Command, ValueHint, value_parser};

use oxetcd_base::proto::MINOR_VERSION;
use oxetcd_lifecycle::backup::{Backup, Description, Input};
use oxetcd_lifecycle::upstream::etcd3;
use oxetcd_system::host::stderr;

use super::failure::{Failure, Status};
use super::json::{self, Object};
use super::print::field;
use super::report::{Report, format_size};
use super::restore::{invalid, restore};
use super::{Context, Outcome, describe, subcommand};
use crate::Exit;
use crate::cluster::backup::destination::Destination;
use crate::cluster::backup::{expired, snapshot};
use crate::frame::args;
use crate::frame::dash::is_dash;
use crate::frame::terminal::output;

pub(super) fn command() -> Command {
    let path = |arg: Arg| {
        arg.value_parser(value_parser!(PathBuf))
            .value_hint(ValueHint::AnyPath)
    };
    let file = |help| path(args::required("file", "FILE", help));
    let unused = |name| args::option(name, "VALUE", "Has no effect.");
    describe("snapshot save etcd.snap", "Save, check or restore a backup.", 0)
        .subcommand_required(true)
        .subcommands([
            describe("snapshot save etcd.snap", "Save a backup from one endpoint.", 1).arg(file("Output file; - for stdout.")),
            describe("snapshot status etcd.snap -w table", "Verify a backup, and print its hash, revision, keys, size and version.", 1)
                .arg(file("Backup, or snapshot of etcd 3.4 to 3.7; - for stdin.")),
            describe(
                "snapshot restore etcd.snap --data-dir /var/lib/etcd",
                "Create the data directory of a member of a new cluster. Restore the same file on each host of --initial-cluster.",
                1,
            )
            .args([
                file("Backup, or snapshot of etcd 3.4 to 3.7; - for stdin."),
                path(args::option("data-dir", "DIR", "Data directory to create (default: NAME.etcd).")),
                args::option("name", "NAME", "Name of the member (default: that of etcd.service if DIR is its data directory, else default)."),
                args::option("initial-cluster", "NAME=URL,...", "All members with their peer URLs; needed with --name."),
                args::option("initial-advertise-peer-urls", "URL,...", "Peer URLs of this member, as in --initial-cluster."),
                args::option("bump-revision", "COUNT", "Raise the revision by more than COUNT.")
                    .value_parser(value_parser!(u64)),
            ])
            .args(expired::flags())
            .args([
                args::switch("mark-compacted", "Has no effect: the history is always compacted."),
                args::switch("skip-hash-check", "Accept a copy of etcd's member/snap/db, which has no checksum and can lack the last writes."),
                args::option("initial-cluster-token", "TEXT", "Text that must be equal on all hosts (default: etcd-cluster)."),
                unused("initial-memory-map-size"),
                args::option("wal-dir", "DIR", "Directory to create for scripts that expect it; the log is in the data directory."),
            ]),
        ])
}

pub(super) fn run(context: &Context, matches: &ArgMatches) -> Outcome {
    let (verb, matches) = subcommand(matches)?;
    let file = args::read_path(matches, "file");
    match verb {
        "save" => save(context, file).map_err(|failure| match failure.status {
            0 => failure,
            _ => Status::Interrupted.of(suggest_local(context, failure)),
        }),
        "restore" => Ok(restore(file, matches)?),
        _ => read_status(file)?.print(context.printer),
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
    let mut next = Destination::create(path).map_err(&cannot_write)?;
    let (mut written, mut version) = (Ok(()), String::new());
    context.run(async |session| {
        let reading = session.client.read_snapshot(|piece| {
            written = next.append(&piece);
            written.is_ok()
        });
        version = reading.await?;
        Ok(())
    })?;
    written.map_err(&cannot_write)?;
    // Our members end a backup with etcd's checksum too.
    let verified = etcd3::verify_checksum(&mut next.content());
    verified.map_err(|_| Exit::refused("not saved: the snapshot is incomplete or damaged"))?;
    next.commit().map_err(&cannot_write)?;

    if is_dash(path) {
        stderr::line("Snapshot saved to stdout");
        return Ok(());
    }
    output::print(&format!("Snapshot saved at {}\n", path.display()))?;
    if !version.is_empty() {
        output::print(&format!("Server version {version}\n"))?;
    }
    Ok(())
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

fn read_status(path: &Path) -> Result<Report, Exit> {
    let mut input = snapshot::open(path)?;
    let etcd3::Totals {
        hash,
        revision,
        keys,
        bytes,
        version,
    } = if etcd3::is_database(&mut input).map_err(invalid(path))? {
        let totals = etcd3::read_totals(&mut input).map_err(invalid(path))?;
        warn_unless_restorable(path, &mut input);
        totals
    } else {
        // Show no progress, because `docker exec -t` and `ssh -t` would mix it into the output.
        let backup = Description::read_from(path, &mut input).map_err(Exit::from_local)?;
        let (summary, v3) = (backup.summary, backup.v3.unwrap_or_default());
        etcd3::Totals {
            hash: checksum(&mut input).map_err(invalid(path))?,
            revision: v3.revision.max(1),
            keys: summary.keys as u64,
            bytes: summary.bytes,
            version: String::from(MINOR_VERSION),
        }
    };
    let row = [
        format!("{hash:x}"),
        revision.to_string(),
        keys.to_string(),
        format_size(bytes),
        version.clone(),
    ];
    let fields = [
        field("Hash", hash),
        field("Revision", revision),
        field("Keys", keys),
        field("Size", bytes),
        field("Version", &version),
    ];
    let json = Object::default()
        .field("hash", hash)
        .field("revision", revision)
        .field("totalKey", keys)
        .field("totalSize", bytes)
        .field("version", json::text(&version));
    let report = Report::rows(
        ["HASH", "REVISION", "TOTAL KEYS", "TOTAL SIZE", "VERSION"],
        &[row],
    );
    Ok(report.fields(fields.concat()).json(json))
}

/// Warns of a database that `snapshot restore` refuses. The exit status stays 0, as that of etcd's command does.
fn warn_unless_restorable(path: &Path, mut input: impl Input) {
    let reason = match Backup::read_etcd(&mut input) {
        Ok(_) => return,
        Err(etcd3::Error::NoChecksum) => match Backup::read_etcd_copy(input) {
            Ok(_) => String::from("it has no checksum, so a restore needs --skip-hash-check"),
            Err(error) => error.to_string(),
        },
        Err(error) => error.to_string(),
    };

    stderr::line(format_args!(
        "warning: 'snapshot restore' refuses {}: {reason}",
        path.display()
    ));
}

fn checksum(mut input: impl Input) -> io::Result<u32> {
    input.rewind()?;
    let mut writer = crc32c::Crc32cWriter::new(io::sink());
    io::copy(&mut input, &mut writer)?;
    Ok(writer.crc32c())
}

#[cfg(test)]
mod tests {
    use oxetcd_client::v3::Error;
    use oxetcd_replication::consensus::Refused;

    use super::{Exit, Failure};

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
