//! `etcdctl txn`.

use std::path::{Path, PathBuf};

use clap::{ArgMatches, Command};
use hyper::Method;
use serde::Deserialize;
use serde_json::Value;

use oxetcd_base::util::user_file;
use oxetcd_client::{Answer, Body, EventValues, Request, clean_key};

use crate::frame::terminal::output;
use crate::frame::{args, session};
use crate::{Exit, GlobalOptions, Output};

/// The exit status if a comparison did not hold.
const NOT_SUCCEEDED: u8 = 4;

/// The answer to a transaction.
#[derive(Deserialize)]
struct Transacted {
    succeeded: bool,
    results: Vec<EventValues>,
}

/// The command line.
pub(crate) fn command() -> Command {
    Command::new("txn")
        .about("Run a transaction: compare keys, then apply several operations atomically.")
        .after_help(
            "Examples:\n  \
             # Move a value unless it has changed.\n  \
             etcdctl txn <<'END'\n  \
             {\"compare\": [{\"key\": \"/a\", \"value\": \"1\"}],\n   \
             \"then\": [{\"action\": \"delete\", \"key\": \"/a\"},\n            \
             {\"action\": \"create\", \"key\": \"/b\", \"value\": \"1\"}],\n   \
             \"else\": [{\"action\": \"get\", \"key\": \"/a\"}]}\n  \
             END\n\
             \n\
             A comparison has a key and one of value, index and exists. The actions are get, set, create and delete; set \
             and create take value, ttl and dir, delete takes dir and recursive. Prints the value of each result on a \
             line, empty for a removed key. The exit status is 4 if a comparison did not hold.",
        )
        .arg(
            args::file("File with the transaction, in JSON; - for stdin (the default)."),
        )
}

/// Send a transaction, and print its results.
pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    let file = matches.get_one::<PathBuf>("file");
    let file = file.filter(|file| file.as_path() != Path::new("-"));
    let json = match file {
        Some(file) => user_file::read(file, args::INPUT_BYTES_MAX)
            .map_err(Exit::cannot("read", file.display()))?,
        None => user_file::read_from(std::io::stdin(), args::INPUT_BYTES_MAX)
            .map_err(Exit::cannot("read", "stdin"))?,
    };
    session::run(&global.with_parameters(super::EXACT), async |session| {
        let keys = list_keys(&json);
        let request = Request {
            method: Method::POST,
            body: Some(Body::Json(json.into())),
            ..Request::page("/v2/txn")
        };
        let (answer, _) = super::echo::send_write(session, &keys, &request).await?;
        if answer.status == 404 && !answer.is_oxetcd {
            return Err(Exit::refused(format!(
                "{} has no transactions; only oxetcd has",
                answer.member
            )));
        }
        Exit::unless_success(&answer)?;
        let transacted = parse(&answer)?;
        output::print_bytes(&match session.output {
            Output::Json => [answer.body.trim_ascii_end(), b"\n"].concat(),
            Output::Simple | Output::Extended => format_values(&transacted.results),
        })?;
        if transacted.succeeded {
            Ok(())
        } else {
            Err(Exit::plain(NOT_SUCCEEDED, "a comparison did not hold"))
        }
    })
}

fn parse(answer: &Answer) -> Result<Transacted, Exit> {
    serde_json::from_slice(&answer.body)
        .map_err(|error| Exit::refused(format!("{}: invalid response: {error}", answer.member)))
}

/// Lists the clean keys that a transaction names.
fn list_keys(json: &str) -> Vec<String> {
    let transaction: Value = serde_json::from_str(json).unwrap_or_default();
    let lists = ["compare", "then", "else"].map(|name| transaction[name].as_array());
    let items = lists.into_iter().flatten().flatten();
    items
        .filter_map(|item| item["key"].as_str())
        .map(clean_key)
        .collect()
}

fn format_values(results: &[EventValues]) -> Vec<u8> {
    let to_line = |event: &EventValues| [&event.node.0[..], b"\n"].concat();
    results.iter().flat_map(to_line).collect()
}
