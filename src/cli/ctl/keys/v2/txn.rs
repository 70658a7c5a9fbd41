//! `etcdctl txn`.

use std::cell::Cell;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use clap::{ArgMatches, Command};
use futures_util::future::LocalBoxFuture;
use hyper::Method;
use serde::Deserialize;
use serde_json::{Value, json};

use oxetcd_base::api::Api;
use oxetcd_base::util::user_file;
use oxetcd_client::{Answer, Body, EventValues, Request, clean_key};

use crate::change::key_write::{self, Edit, KeyWrite, Keys, Sent, WriteRequest, flags};
use crate::frame::args;
use crate::frame::session::{self, Session};
use crate::frame::terminal::output;
use crate::{Exit, GlobalOptions, Output};

/// The exit status if a comparison did not hold.
const NOT_SUCCEEDED: u8 = 4;

/// A transaction as the user has written it.
struct Transaction {
    json: String,
    parsed: Value,
    /// Whether its comparisons held when it was sent.
    has_succeeded: Cell<bool>,
}

/// The answer to a transaction.
#[derive(Deserialize)]
struct Transacted {
    succeeded: bool,
    results: Vec<EventValues>,
}

/// The command line.
pub(crate) fn command() -> Command {
    let command = Command::new("txn")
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
        );
    flags::add(command.args(flags::secret_values()).arg(flags::yes()))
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
    let transaction = Transaction {
        // The member reports the mistakes of an invalid transaction.
        parsed: serde_json::from_str(&json).unwrap_or_default(),
        json,
        has_succeeded: Cell::new(true),
    };
    let write = KeyWrite {
        api: Api::V2,
        edits: transaction.list_edits("then"),
        other_edits: transaction.list_edits("else"),
        request: Some(&transaction),
    };

    let global = &global.with_parameters(super::EXACT);
    let sent = if flags::is_change(matches) {
        key_write::run_change(global, matches, &write)
    } else {
        session::run(global, async |session| {
            key_write::prepare(session, matches, &write).await?;
            transaction.send(session).await.map(drop)
        })
    };
    // The input has been read, so etcd's command must not repeat this one.
    sent.map_err(|mut exit| {
        exit.lacks_v2_api = false;
        exit
    })?;

    if !transaction.has_succeeded.get() {
        return Err(Exit::plain(NOT_SUCCEEDED, "a comparison did not hold"));
    }
    Ok(())
}

impl Transaction {
    fn list_items(&self, list: &str) -> impl Iterator<Item = &Value> {
        self.parsed[list].as_array().into_iter().flatten()
    }

    fn list_edits(&self, branch: &str) -> Vec<Edit> {
        let to_edit = |operation: &Value| {
            let key = Bytes::from(clean_key(operation["key"].as_str()?));
            let expires = operation["ttl"].as_u64() > Some(0);
            let value = operation["value"].as_str().unwrap_or_default();

            Some(match operation["action"].as_str()? {
                "delete" if operation["recursive"] == true => Edit::Remove(Keys::Tree(key)),
                "delete" => Edit::Remove(Keys::One(key)),
                "set" | "create" if operation["dir"] == true => Edit::Directory { key, expires },
                "set" | "create" => Edit::Put {
                    key,
                    value: Some(value.to_owned().into()),
                    expires: Some(expires),
                },
                _ => return None,
            })
        };
        self.list_items(branch).filter_map(to_edit).collect()
    }

    /// Sends `json`, which is this transaction or a part of it. Returns the response without secret values.
    async fn post(&self, session: &Session, json: String) -> Result<Answer, Exit> {
        let items = ["compare", "then", "else"].map(|list| self.list_items(list));
        let keys = items
            .into_iter()
            .flatten()
            .filter_map(|item| item["key"].as_str());
        let keys = Vec::from_iter(keys.map(clean_key));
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
        Ok(answer)
    }
}

impl WriteRequest for Transaction {
    fn test<'a>(&'a self, session: &'a Session) -> LocalBoxFuture<'a, Result<bool, Exit>> {
        Box::pin(async {
            let compare = Vec::from_iter(self.list_items("compare"));
            if compare.is_empty() {
                return Ok(true);
            }
            let answer = self
                .post(session, json!({ "compare": compare }).to_string())
                .await?;
            Ok(parse(&answer)?.succeeded)
        })
    }

    fn send<'a>(&'a self, session: &'a Session) -> LocalBoxFuture<'a, Result<Sent, Exit>> {
        Box::pin(async {
            let answer = self.post(session, self.json.clone()).await?;
            let transacted = parse(&answer)?;
            self.has_succeeded.set(transacted.succeeded);
            output::print_bytes(&match session.output {
                Output::Json => [answer.body.trim_ascii_end(), b"\n"].concat(),
                Output::Simple | Output::Extended => format_values(&transacted.results),
            })?;

            let last_write = find_last_write(&answer);
            Ok(Sent {
                index: last_write.or(answer.index).unwrap_or_default(),
                has_written: last_write.is_some(),
            })
        })
    }
}

fn parse(answer: &Answer) -> Result<Transacted, Exit> {
    serde_json::from_slice(&answer.body)
        .map_err(|error| Exit::refused(format!("{}: invalid response: {error}", answer.member)))
}

/// Returns the index of the last write in the response to a transaction.
fn find_last_write(answer: &Answer) -> Option<u64> {
    let json: Value = serde_json::from_slice(&answer.body).ok()?;
    let results = json["results"].as_array()?.iter();
    let writes = results.filter(|event| event["action"] != "get");
    writes
        .filter_map(|event| event["node"]["modifiedIndex"].as_u64())
        .max()
}

fn format_values(results: &[EventValues]) -> Vec<u8> {
    let to_line = |event: &EventValues| [&event.node.0[..], b"\n"].concat();
    results.iter().flat_map(to_line).collect()
}
