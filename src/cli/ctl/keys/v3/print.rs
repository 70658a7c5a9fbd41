//! Responses in the formats of etcd's `etcdctl`, byte for byte.

use std::fmt::Display;

use clap::ArgMatches;

use oxetcd_base::proto::{
    DeleteRangeResponse, Event, EventType, KeyValue, OpResponse, PutResponse, RangeResponse,
    ResponseHeader, TxnResponse, WatchResponse,
};
use oxetcd_base::util::escape::{escape_bytes, quote_go};

use super::failure::{Failure, Status};
use super::json::{self, Object};
use super::{Outcome, format_lease};
use crate::Output;
use crate::frame::args;
use crate::frame::terminal::output;

/// A value of `--write-out`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    Simple,
    Json,
    Fields,
    Table,
}

/// The output settings.
#[derive(Clone, Copy)]
pub(super) struct Printer {
    pub(super) format: Format,
    pub(super) omits_keys: bool,
    pub(super) is_hex: bool,
}

/// The output for one response.
pub(super) struct Lines {
    printer: Printer,
    bytes: Vec<u8>,
}

/// A response in each format.
pub(super) trait Print {
    fn write_simple(&self, lines: &mut Lines);
    fn write_fields(&self, lines: &mut Lines);
    fn to_json(&self) -> Object;
}

impl Printer {
    /// Reads `--write-out` and `--hex`.
    pub(super) fn new(output: Output, matches: &ArgMatches) -> Self {
        let format = match (args::text(matches, "write-out"), output) {
            (Some("json"), _) | (None, Output::Json) => Format::Json,
            (Some("fields"), _) | (None, Output::Extended) => Format::Fields,
            (Some("table"), _) => Format::Table,
            (Some(_), _) | (None, Output::Simple) => Format::Simple,
        };
        Self {
            format,
            omits_keys: false,
            is_hex: matches.get_flag("hex"),
        }
    }

    /// Returns the failure for a result that lacks the format.
    pub(super) fn unsupported(self) -> Failure {
        let name = if self.format == Format::Fields {
            "fields"
        } else {
            "table"
        };
        Status::BadFeature.usage(format!("{name} not supported as output format"))
    }

    /// Prints a response.
    ///
    /// # Errors
    ///
    /// The format is a table, or stdout cannot be written.
    pub(super) fn print(self, response: &impl Print) -> Outcome {
        let mut lines = Lines::new(self);
        match self.format {
            Format::Simple => response.write_simple(&mut lines),
            Format::Fields => response.write_fields(&mut lines),
            Format::Json => lines.line(response.to_json().to_string()),
            Format::Table => return Err(self.unsupported()),
        }
        lines.print()
    }

    /// Returns a header in the format `fields`. A response that is not about keys has no revision.
    pub(super) fn header_fields(self, header: Option<&ResponseHeader>) -> String {
        let header = header.cloned().unwrap_or_default();
        let mut fields = self.id_field("ClusterID", header.cluster_id);
        fields += &self.id_field("MemberID", header.member_id);
        if header.revision > 0 {
            fields += &field("Revision", header.revision);
        }
        fields + &field("RaftTerm", header.raft_term)
    }

    /// Returns the field with the ID of a member or a cluster.
    pub(super) fn id_field(self, name: &str, id: u64) -> String {
        if self.is_hex {
            return field(name, format_args!("{id:x}"));
        }
        field(name, id)
    }

    /// Returns the field with the ID of a lease.
    pub(super) fn lease_field(self, name: impl Display, id: i64) -> String {
        if self.is_hex {
            return field(name, format_lease(id));
        }
        field(name, id)
    }
}

impl Lines {
    pub(super) fn new(printer: Printer) -> Self {
        Self {
            printer,
            bytes: Vec::new(),
        }
    }

    pub(super) fn print(self) -> Outcome {
        Ok(output::print_bytes(&self.bytes)?)
    }

    /// Adds a text without a line break.
    pub(super) fn text(&mut self, text: &str) {
        self.bytes.extend_from_slice(text.as_bytes());
    }

    fn line(&mut self, line: impl AsRef<[u8]>) {
        self.bytes.extend_from_slice(line.as_ref());
        self.bytes.push(b'\n');
    }

    /// Adds keys and their values in the simple format.
    pub(super) fn pairs<'a>(&mut self, kvs: impl IntoIterator<Item = &'a KeyValue>) {
        let Printer {
            omits_keys, is_hex, ..
        } = self.printer;
        for kv in kvs {
            for bytes in [&kv.key, &kv.value].into_iter().skip(omits_keys.into()) {
                if is_hex {
                    self.line(escape_bytes(bytes));
                } else {
                    self.line(bytes);
                }
            }
        }
    }

    pub(super) fn field(&mut self, name: impl Display, value: impl Display) {
        self.bytes.extend(field(name, value).bytes());
    }

    pub(super) fn header(&mut self, header: Option<&ResponseHeader>) {
        self.text(&self.printer.header_fields(header));
    }

    /// Adds the fields of keys, with `prefix` before each name.
    pub(super) fn keys<'a>(&mut self, prefix: &str, kvs: impl IntoIterator<Item = &'a KeyValue>) {
        for kv in kvs {
            self.field(format_args!("{prefix}Key"), quote_go(&kv.key));
            self.field(format_args!("{prefix}CreateRevision"), kv.create_revision);
            self.field(format_args!("{prefix}ModRevision"), kv.mod_revision);
            self.field(format_args!("{prefix}Version"), kv.version);
            self.field(format_args!("{prefix}Value"), quote_go(&kv.value));
            self.text(&self.printer.lease_field(format!("{prefix}Lease"), kv.lease));
        }
    }
}

impl Print for PutResponse {
    fn write_simple(&self, lines: &mut Lines) {
        lines.line("OK");
        lines.pairs(&self.prev_kv);
    }

    fn write_fields(&self, lines: &mut Lines) {
        lines.header(self.header.as_ref());
        lines.keys("Prev", &self.prev_kv);
    }

    fn to_json(&self) -> Object {
        Object::with_header(self.header.as_ref()).key("prev_kv", self.prev_kv.as_ref())
    }
}

impl Print for RangeResponse {
    fn write_simple(&self, lines: &mut Lines) {
        lines.pairs(&self.kvs);
    }

    fn write_fields(&self, lines: &mut Lines) {
        lines.header(self.header.as_ref());
        lines.keys("", &self.kvs);
        lines.field("More", self.more);
        lines.field("Count", self.count);
    }

    fn to_json(&self) -> Object {
        Object::with_header(self.header.as_ref())
            .optional("kvs", json::list(self.kvs.iter().map(json::key_value)))
            .optional("more", self.more)
            .optional("count", self.count)
    }
}

impl Print for DeleteRangeResponse {
    fn write_simple(&self, lines: &mut Lines) {
        lines.line(self.deleted.to_string());
        lines.pairs(&self.prev_kvs);
    }

    fn write_fields(&self, lines: &mut Lines) {
        lines.header(self.header.as_ref());
        lines.field("Deleted", self.deleted);
        lines.keys("Prev", &self.prev_kvs);
    }

    fn to_json(&self) -> Object {
        Object::with_header(self.header.as_ref())
            .optional("deleted", self.deleted)
            .optional(
                "prev_kvs",
                json::list(self.prev_kvs.iter().map(json::key_value)),
            )
    }
}

impl Print for TxnResponse {
    fn write_simple(&self, lines: &mut Lines) {
        lines.line(if self.succeeded { "SUCCESS" } else { "FAILURE" });
        for (_, response) in parts(self) {
            lines.line("");
            response.write_simple(lines);
        }
    }

    fn write_fields(&self, lines: &mut Lines) {
        lines.header(self.header.as_ref());
        lines.field("Succeeded", self.succeeded);
        parts(self).for_each(|(_, response)| response.write_fields(lines));
    }

    fn to_json(&self) -> Object {
        let responses = parts(self).map(|(name, response)| {
            Object::default().field(
                "Response",
                Object::default().field(name, response.to_json()),
            )
        });
        Object::with_header(self.header.as_ref())
            .optional("succeeded", self.succeeded)
            .optional("responses", json::list(responses))
    }
}

/// Returns the responses in a transaction, each with its name in JSON.
fn parts(txn: &TxnResponse) -> impl Iterator<Item = (&'static str, &dyn Print)> {
    txn.responses
        .iter()
        .filter_map(|one| -> Option<(_, &dyn Print)> {
            Some(match one.response.as_ref()? {
                OpResponse::ResponseRange(range) => ("response_range", range),
                OpResponse::ResponsePut(put) => ("response_put", put),
                OpResponse::ResponseDeleteRange(deletion) => ("response_delete_range", deletion),
                OpResponse::ResponseTxn(nested) => ("response_txn", nested),
            })
        })
}

impl Print for WatchResponse {
    fn write_simple(&self, lines: &mut Lines) {
        for event in &self.events {
            lines.line(event_type(event));
            lines.pairs(event.prev_kv.iter().chain(&event.kv));
        }
    }

    fn write_fields(&self, lines: &mut Lines) {
        lines.header(self.header.as_ref());
        for event in &self.events {
            lines.field("Type", event_type(event));
            lines.keys("Prev", &event.prev_kv);
            lines.keys("", &event.kv);
        }
    }

    fn to_json(&self) -> Object {
        let events = self.events.iter().map(|event| {
            Object::default()
                .optional("type", event.r#type)
                .key("kv", event.kv.as_ref())
                .key("prev_kv", event.prev_kv.as_ref())
        });
        let events = if self.events.is_empty() {
            String::from("null")
        } else {
            json::list(events)
        };
        Object::default()
            .field("Header", Object::from_header(self.header.as_ref()))
            .field("Events", events)
            .field("CompactRevision", self.compact_revision)
            .field("Canceled", self.canceled)
            .field("Created", self.created)
            .field("CancelReason", json::text(&self.cancel_reason))
    }
}

/// Returns a line of the format `fields`.
pub(super) fn field(name: impl Display, value: impl Display) -> String {
    format!("\"{name}\" : {value}\n")
}

pub(super) fn event_type(event: &Event) -> &'static str {
    if event.r#type == EventType::Delete as i32 {
        "DELETE"
    } else {
        "PUT"
    }
}
