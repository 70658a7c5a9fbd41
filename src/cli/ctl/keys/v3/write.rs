//! Runs each v3 command that writes or removes keys.

use clap::ArgMatches;
use futures_util::future::LocalBoxFuture;

use oxetcd_base::api::Api;
use oxetcd_base::proto::{
    DeleteRangeRequest, LeaseRevokeRequest, OpRequest, OpResponse, PutRequest, RequestOp,
    ResponseHeader, ResponseOp, TxnRequest,
};
use oxetcd_client::Client;

use super::failure::{Failure, Status};
use super::print::{Format, Printer};
use super::report::Report;
use super::{Context, Outcome, format_lease};
use crate::change::key_write::{self, Edit, KeyWrite, Keys, Sent, WriteRequest, flags};
use crate::frame::session::Session;
use crate::{Exit, GlobalOptions, Output};

/// The request of a command.
pub(super) enum Action {
    Put(PutRequest),
    Delete(DeleteRangeRequest),
    Transaction(TxnRequest),
    Revoke(i64),
}

struct KvWrite {
    action: Action,
    printer: Printer,
}

/// Sends the request, as a change if the flags say so.
pub(super) fn run(context: &Context, matches: &ArgMatches, action: Action) -> Outcome {
    let write = KvWrite {
        action,
        printer: context.printer,
    };
    if flags::is_change(matches) {
        return run_change(context, matches, &write.describe());
    }

    context.run(async |session| {
        key_write::prepare(session, matches, &write.describe()).await?;
        let client = session.with_secrecy(flags::is_secret(matches)).client;
        match &write.action {
            Action::Put(request) => write.printer.print(&client.call(request).await?),
            Action::Delete(request) => write.printer.print(&client.call(request).await?),
            Action::Transaction(request) => write.printer.print(&client.call(request).await?),
            Action::Revoke(id) => revoke(&client, write.printer, *id)
                .await?
                .print(write.printer),
        }
    })
}

async fn revoke(client: &Client, printer: Printer, id: i64) -> Outcome<Report> {
    let revoked = client.call(&LeaseRevokeRequest { id }).await;
    let response = revoked.map_err(|error| Failure::from(error).during("revoke lease"))?;
    let line = format!("lease {} revoked", format_lease(id));
    Ok(Report::done(printer, line, response.header))
}

/// Makes `write` a change. In etcd's mode too, the exit status is that of `apply`.
fn run_change(context: &Context, matches: &ArgMatches, write: &KeyWrite<'_>) -> Outcome {
    let output = match context.printer.format {
        Format::Simple if !context.printer.is_hex => Output::Simple,
        Format::Json => Output::Json,
        Format::Simple | Format::Fields | Format::Table => {
            let message = "with --wait, --undo-on-failure or -m, the output is plain text or JSON";
            return Err(Status::BadArguments.usage(message));
        }
    };

    let mut global = GlobalOptions {
        output,
        ..context.global.clone()
    };
    if global.is_etcd_command {
        global.is_etcd_command = false;
        // As in etcd, use only the given endpoints, and let `--command-timeout` limit each call.
        global.sync = false;
        global.timeout = global.timeout.or(global.total_timeout.take());
    }

    key_write::run_change(&global, matches, write).map_err(|exit| Failure {
        status: exit.code,
        ..exit.into()
    })
}

impl KvWrite {
    fn describe(&self) -> KeyWrite<'_> {
        let edit = match &self.action {
            Action::Put(put) => {
                let has_options =
                    put.lease != 0 || put.prev_kv || put.ignore_value || put.ignore_lease;
                if !has_options {
                    return KeyWrite::new(Api::V3, describe_put(put), None);
                }
                describe_put(put)
            }
            Action::Delete(delete) => describe_delete(delete),
            Action::Revoke(id) => Edit::Remove(Keys::Leased(*id)),
            Action::Transaction(transaction) => {
                return KeyWrite {
                    api: Api::V3,
                    edits: list_edits(&transaction.success),
                    other_edits: list_edits(&transaction.failure),
                    request: Some(self),
                };
            }
        };
        KeyWrite::new(Api::V3, edit, Some(self))
    }

    /// Sends the request. Prints the response only if that has more to say than the change.
    async fn send_quietly(&self, session: &Session) -> Outcome<Sent> {
        let client = &session.client;
        let (header, has_written) = match &self.action {
            Action::Put(request) => {
                let response = client.call(request).await?;
                if request.prev_kv {
                    self.printer.print(&response)?;
                }
                (response.header, true)
            }
            Action::Delete(request) => {
                let response = client.call(request).await?;
                if request.prev_kv {
                    self.printer.print(&response)?;
                }
                (response.header, response.deleted > 0)
            }
            Action::Transaction(request) => {
                let response = client.call(request).await?;
                self.printer.print(&response)?;
                (response.header, response.responses.iter().any(is_write))
            }
            // The keys of a lease are never in the history.
            Action::Revoke(id) => (
                client.call(&LeaseRevokeRequest { id: *id }).await?.header,
                false,
            ),
        };

        let index = header.map_or(0, |header: ResponseHeader| header.revision.unsigned_abs());
        Ok(Sent { index, has_written })
    }
}

impl WriteRequest for KvWrite {
    fn test<'a>(&'a self, session: &'a Session) -> LocalBoxFuture<'a, Result<bool, Exit>> {
        Box::pin(async {
            let Action::Transaction(transaction) = &self.action else {
                return Ok(true);
            };
            let comparisons = TxnRequest {
                compare: transaction.compare.clone(),
                ..TxnRequest::default()
            };
            Ok(session.client.call(&comparisons).await?.succeeded)
        })
    }

    fn send<'a>(&'a self, session: &'a Session) -> LocalBoxFuture<'a, Result<Sent, Exit>> {
        Box::pin(async {
            self.send_quietly(session)
                .await
                .map_err(|failure| *failure.own)
        })
    }
}

fn list_edits(operations: &[RequestOp]) -> Vec<Edit> {
    let to_edit = |operation: &RequestOp| match operation.request.as_ref()? {
        OpRequest::RequestPut(put) => Some(describe_put(put)),
        OpRequest::RequestDeleteRange(delete) => Some(describe_delete(delete)),
        // The syntax of `txn` has no nested transactions.
        OpRequest::RequestRange(_) | OpRequest::RequestTxn(_) => None,
    };
    operations.iter().filter_map(to_edit).collect()
}

fn describe_put(put: &PutRequest) -> Edit {
    Edit::Put {
        key: put.key.clone(),
        value: (!put.ignore_value).then(|| put.value.clone()),
        expires: (!put.ignore_lease).then_some(put.lease != 0),
    }
}

fn describe_delete(delete: &DeleteRangeRequest) -> Edit {
    let (start, end) = (delete.key.clone(), delete.range_end.clone());
    Edit::Remove(if end.is_empty() {
        Keys::One(start)
    } else {
        Keys::Range { start, end }
    })
}

fn is_write(result: &ResponseOp) -> bool {
    match &result.response {
        Some(OpResponse::ResponsePut(_)) => true,
        Some(OpResponse::ResponseDeleteRange(response)) => response.deleted > 0,
        Some(OpResponse::ResponseRange(_) | OpResponse::ResponseTxn(_)) | None => false,
    }
}
