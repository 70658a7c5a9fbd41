//! `etcdctl v3 put`, `get`, `del` and `compact`.

use std::io::{self, IsTerminal};
use std::thread::sleep;
use std::time::Duration;

use bytes::Bytes;
use clap::builder::PossibleValuesParser;
use clap::{Arg, ArgMatches, Command, value_parser};

use oxetcd_base::proto::{
    CompactionRequest, DeleteRangeRequest, PutRequest, RangeRequest, SortOrder, SortTarget,
};
use oxetcd_base::util::escape::quote_go;
use oxetcd_system::host::stderr;

use super::failure::Status;
use super::grants::Grant;
use super::print::Format;
use super::write::{self, Action};
use super::{
    Context, Outcome, bytes_arg, describe, hints, number_arg, parse_lease, range_args,
    range_printer, read_bytes, read_number, read_range,
};
use crate::change::key_write::flags;
use crate::frame::args;
use crate::frame::terminal::password::read_secret;

/// The time that an operator has to interrupt the deletion of a range.
const RANGE_DELAY: Duration = Duration::from_secs(2);

const ORDERS: [(&str, i32); 2] = [
    ("ASCEND", SortOrder::Ascend as i32),
    ("DESCEND", SortOrder::Descend as i32),
];

const SORT_TARGETS: [(&str, i32); 5] = [
    ("CREATE", SortTarget::Create as i32),
    ("KEY", SortTarget::Key as i32),
    ("MODIFY", SortTarget::Mod as i32),
    ("VALUE", SortTarget::Value as i32),
    ("VERSION", SortTarget::Version as i32),
];

pub(super) fn put_command() -> Command {
    let command = plain_put_command().after_help(
        "Examples:\n  \
         etcdctl v3 put /service/leader node1\n  \
         etcdctl v3 put /config/app/port 8081 --undo-on-failure",
    );
    let command = command.args(flags::secret_value());
    flags::add(command.mut_arg("ignore-value", |flag| flag.conflicts_with("secret")))
}

/// Returns `put` without the flags of a change, as a transaction has it.
pub(super) fn plain_put_command() -> Command {
    describe("put /service/leader node1", "Write a key.", 0).args([
        bytes_arg("key", "KEY", "Key to write.").required(true),
        bytes_arg(
            "value",
            "VALUE",
            "Value to write (default: read from stdin).",
        ),
        args::option(
            "lease",
            "ID",
            "ID of the lease to attach the key to, in hexadecimal (default: none).",
        )
        .value_parser(parse_lease),
        args::switch("prev-kv", "Print the previous key and value."),
        args::switch("ignore-value", "Keep the current value.").conflicts_with("value"),
        args::switch("ignore-lease", "Keep the current lease."),
    ])
}

/// Returns the request, if it needs no value from stdin.
pub(super) fn to_put(matches: &ArgMatches) -> Option<PutRequest> {
    let is_complete = matches.contains_id("value") || matches.get_flag("ignore-value");
    is_complete.then(|| read_put(matches))
}

fn read_put(matches: &ArgMatches) -> PutRequest {
    PutRequest {
        key: read_bytes(matches, "key").unwrap_or_default(),
        value: read_bytes(matches, "value").unwrap_or_default(),
        lease: read_number(matches, "lease"),
        prev_kv: matches.get_flag("prev-kv"),
        ignore_value: matches.get_flag("ignore-value"),
        ignore_lease: matches.get_flag("ignore-lease"),
    }
}

pub(super) fn put(context: &Context, matches: &ArgMatches) -> Outcome {
    let request = match to_put(matches) {
        Some(request) => request,
        None => PutRequest {
            value: read_secret(context.global.debug, matches)
                .and_then(|secret| secret.map_or_else(args::read_stdin, Ok))
                .map_err(|exit| Status::BadArguments.of(exit))?
                .into(),
            ..read_put(matches)
        },
    };

    let context = context.with_grants(vec![Grant::write(&request.key, &Bytes::new())]);
    write::run(&context, matches, Action::Put(request))
}

pub(super) fn get_command() -> Command {
    let choice = |flag: Arg, choices: &[(&'static str, i32)]| {
        let names = choices.iter().map(|(name, _)| *name);
        flag.value_parser(PossibleValuesParser::new(names))
            .ignore_case(true)
    };
    describe(
        "get --prefix /service/",
        "Print a key or a range of keys, each followed by its value.",
        0,
    )
    .args(range_args())
    .args([
        number_arg(
            "rev",
            "REVISION",
            "Revision to read (default: the current one).",
        ),
        number_arg("limit", "COUNT", "Maximum number of keys (default: all)."),
        number_arg(
            "min-mod-rev",
            "REVISION",
            "Omit the keys that were last changed before this revision.",
        ),
        number_arg(
            "max-mod-rev",
            "REVISION",
            "Omit the keys that were last changed after this revision.",
        ),
        number_arg(
            "min-create-rev",
            "REVISION",
            "Omit the keys that were created before this revision.",
        ),
        number_arg(
            "max-create-rev",
            "REVISION",
            "Omit the keys that were created after this revision.",
        ),
        choice(
            args::option("order", "ORDER", "Order of the keys (default: ASCEND)."),
            &ORDERS,
        ),
        choice(
            args::option("sort-by", "FIELD", "Field to sort by (default: KEY)."),
            &SORT_TARGETS,
        ),
        consistency_flag(),
        args::switch(
            "stream",
            "Print the keys as they arrive, for a range of any size. Excludes other orders and the filters by revision.",
        ),
        args::switch("keys-only", "Read only the keys, without their values."),
        args::switch(
            "count-only",
            "Read only the number of keys; needs --write-out=fields.",
        )
        .conflicts_with("keys-only"),
        args::switch(
            "print-value-only",
            "Print only the values; needs the simple format.",
        ),
    ])
}

pub(super) fn consistency_flag() -> Arg {
    args::option(
        "consistency",
        "MODE",
        "l is linearizable (default); s is serializable, which needs no quorum and may be stale.",
    )
    .value_parser(["l", "s"])
}

pub(super) fn to_range(matches: &ArgMatches) -> RangeRequest {
    let chosen = |flag, choices: &[(&str, i32)]| {
        let given = args::text(matches, flag).unwrap_or_default();
        let found = choices
            .iter()
            .find(|(name, _)| name.eq_ignore_ascii_case(given));
        found.map_or(0, |(_, number)| *number)
    };
    let (key, range_end) = read_range(matches);
    RangeRequest {
        key,
        range_end,
        limit: read_number(matches, "limit"),
        revision: read_number(matches, "rev"),
        sort_order: chosen("order", &ORDERS),
        sort_target: chosen("sort-by", &SORT_TARGETS),
        serializable: args::text(matches, "consistency") == Some("s"),
        keys_only: matches.get_flag("keys-only"),
        count_only: matches.get_flag("count-only"),
        min_mod_revision: read_number(matches, "min-mod-rev").max(0),
        max_mod_revision: read_number(matches, "max-mod-rev").max(0),
        min_create_revision: read_number(matches, "min-create-rev").max(0),
        max_create_revision: read_number(matches, "max-create-rev").max(0),
    }
}

pub(super) fn get(context: &Context, matches: &ArgMatches) -> Outcome {
    let (request, mut printer) = (to_range(matches), context.printer);
    printer.omits_keys = matches.get_flag("print-value-only");
    if request.count_only && printer.format != Format::Fields {
        return Err(Status::BadArguments.usage("--count-only needs --write-out=fields"));
    }
    if printer.omits_keys && printer.format != Format::Simple {
        return Err(Status::BadArguments.usage("--print-value-only needs --write-out=simple"));
    }
    for (kind, min, max) in [
        (
            "create",
            request.min_create_revision,
            request.max_create_revision,
        ),
        ("mod", request.min_mod_revision, request.max_mod_revision),
    ] {
        if max > 0 && min > max {
            let message = format!("--min-{kind}-rev is above --max-{kind}-rev");
            return Err(Status::BadFeature.usage(message));
        }
    }

    let context = context.with_grants(vec![Grant::read(&request.key, &request.range_end)]);
    context.run(async |session| {
        let count = if matches.get_flag("stream") {
            let stream = session.client.stream_range(&request).await?;
            range_printer::print(printer, stream).await?
        } else {
            let response = session.client.call(&request).await?;
            printer.print(&response)?;
            response.count
        };

        if count == 0 {
            hints::suggest_tree(context.global.mode, session, &request.key).await;
        }
        Ok(())
    })
}

pub(super) fn del_command() -> Command {
    flags::add(plain_del_command().arg(flags::yes()))
}

/// Returns `del` without the flags of a change, as a transaction has it.
pub(super) fn plain_del_command() -> Command {
    describe(
        "del --prefix /service/",
        "Delete a key or a range of keys, and print how many were deleted.",
        0,
    )
    .args(range_args())
    .args([
        args::switch("prev-kv", "Print the deleted keys and values."),
        args::switch("range", "Fail unless RANGE_END is given.").requires("end"),
    ])
}

pub(super) fn to_delete(matches: &ArgMatches) -> DeleteRangeRequest {
    let (key, range_end) = read_range(matches);
    DeleteRangeRequest {
        key,
        range_end,
        prev_kv: matches.get_flag("prev-kv"),
    }
}

pub(super) fn del(context: &Context, matches: &ArgMatches) -> Outcome {
    context.refuse_empty_key(matches)?;
    let request = to_delete(matches);

    // `del KEY VALUE` is a common slip. etcd's program also delays scripts, which nobody would interrupt.
    let is_unconfirmed = matches.contains_id("end") && !matches.get_flag("range");
    if is_unconfirmed && context.global.is_etcd_command && io::stderr().is_terminal() {
        stderr::line(format_args!(
            "warning: deleting all keys from {} to {} in {RANGE_DELAY:?}; press Ctrl-C to keep them, or add --range not to wait",
            quote_go(&request.key),
            quote_go(&request.range_end)
        ));
        sleep(RANGE_DELAY);
    }

    let context = context.with_grants(vec![Grant::write(&request.key, &request.range_end)]);
    write::run(&context, matches, Action::Delete(request))
}

pub(super) fn compact_command() -> Command {
    describe(
        "compact 1234",
        "Discard the history of the keys before a revision.",
        0,
    )
    .visible_alias("compaction")
    .args([
        args::required(
            "revision",
            "REVISION",
            "Oldest revision that stays readable.",
        )
        .value_parser(value_parser!(i64).range(0..)),
        args::switch("physical", "Wait until the versions are removed."),
    ])
}

pub(super) fn compact(context: &Context, matches: &ArgMatches) -> Outcome {
    let request = CompactionRequest {
        revision: read_number(matches, "revision"),
        physical: matches.get_flag("physical"),
    };
    context.run(async |session| {
        session.client.call(&request).await?;
        let revision = request.revision;
        // etcd prints this line with every --write-out.
        let json = serde_json::json!({ "compactRevision": revision });
        let text = format!("compacted revision {revision}\n");
        Ok(session.output.print_result(&text, &json)?)
    })
}
