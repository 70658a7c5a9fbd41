//! `etcdctl v3 txn`, and the syntax of its input.

use std::ffi::OsString;
use std::io::{BufRead, Read, StdinLock, Take, stdin};
use std::os::unix::ffi::OsStringExt;

use clap::{ArgMatches, Command};

use oxetcd_base::proto::{
    Compare, CompareResult, CompareTarget, OpRequest, RequestOp, TargetUnion, TxnRequest,
};
use oxetcd_base::util::user_file;
use oxetcd_system::config::argv;

use super::failure::Status;
use super::write::{self, Action};
use super::{Context, Outcome, describe, grants, kv, parse_lease};
use crate::change::key_write::flags;
use crate::frame::args;
use crate::frame::terminal::output;

/// The maximum number of comparisons, or of requests in one branch. Servers accept 128 by default.
const PART_LINES_MAX: usize = 100_000;

/// The text of a transaction on stdin.
struct Input {
    lines: Take<StdinLock<'static>>,
    is_interactive: bool,
}

pub(super) fn command() -> Command {
    let command = describe("txn", "Apply a transaction from stdin.", 0)
        .after_help(
            "Example: printf 'value(\"a\") = \"1\"\\n\\nput a 2\\n\\nget a\\n\\n' | etcdctl v3 txn\n\
             \n\
             The input has three parts, each ended by an empty line: the comparisons, the requests if all of them hold, and \
             the requests otherwise. A comparison is TARGET(\"KEY\") OPERATOR \"VALUE\", with the targets value, version, \
             create, mod and lease, and the operators =, !=, < and >. A request is put, get or del with its arguments.",
        )
        .arg(args::switch("interactive", "Print a prompt before each part.").short('i'));
    flags::add(command.args(flags::secret_values()).arg(flags::yes()))
}

pub(super) fn run(context: &Context, matches: &ArgMatches) -> Outcome {
    let mut input = Input {
        lines: stdin().lock().take(args::INPUT_BYTES_MAX),
        is_interactive: matches.get_flag("interactive"),
    };
    let parse = |line: &[u8]| parse_request(context, line);
    let request = TxnRequest {
        compare: input.read_part("compares:\n", |line| parse_comparison(line).map(Ok))?,
        success: input.read_part("success requests (get, put, del):\n", parse)?,
        failure: input.read_part("failure requests (get, put, del):\n", parse)?,
    };

    let context = context.with_grants(grants::list_for_txn(&request));
    write::run(&context, matches, Action::Transaction(request))
}

impl Input {
    /// Reads and parses the lines up to an empty one.
    fn read_part<T>(
        &mut self,
        prompt: &str,
        parse: impl Fn(&[u8]) -> Option<Outcome<T>>,
    ) -> Outcome<Vec<T>> {
        if self.is_interactive {
            output::print(prompt)?;
        }

        // Parse only a complete part, because parsing is slow, and an endless input must be refused quickly.
        let lines = self
            .read_lines()
            .map_err(|message| Status::InvalidInput.usage(message))?;
        let items = lines.iter().map(|line| {
            parse(line).ok_or_else(|| {
                let line = user_file::excerpt(&String::from_utf8_lossy(line));
                Status::InvalidInput.usage(format!(
                    "invalid comparison or request: {line}; see 'etcdctl v3 txn --help'"
                ))
            })?
        });
        items.collect()
    }

    fn read_lines(&mut self) -> Result<Vec<Vec<u8>>, String> {
        let mut lines = Vec::new();
        while lines.len() <= PART_LINES_MAX {
            let mut line = Vec::new();
            let read = self.lines.read_until(b'\n', &mut line);
            read.map_err(|error| format!("cannot read stdin: {error}"))?;

            if !line.ends_with(b"\n") {
                return Err(self.explain_end());
            }
            match line.trim_ascii() {
                [] => return Ok(lines),
                line => lines.push(line.to_vec()),
            }
        }
        Err(format!(
            "a part of the transaction is longer than the limit of {PART_LINES_MAX} lines"
        ))
    }

    /// Explains why the input has ended within a part.
    fn explain_end(&self) -> String {
        if self.lines.limit() == 0 {
            let limit = args::INPUT_BYTES_MAX / user_file::MIB;
            return format!("the transaction is larger than the limit of {limit} MiB");
        }
        String::from("EOF: each of the three parts of a transaction must end with an empty line")
    }
}

/// Parses `TARGET("KEY") OPERATOR "VALUE"`.
fn parse_comparison(line: &[u8]) -> Option<Compare> {
    let (target, rest) = line.split_at(line.iter().position(|byte| *byte == b'(')?);
    let (key, rest) = unquote(rest[1..].trim_ascii_start())?;
    let rest = rest.strip_prefix(b")")?.trim_ascii_start();
    let (operator, rest) = split_word(rest);
    // Refuse further text, which may be a second condition that would not be checked.
    let (value, []) = unquote(rest.trim_ascii_start())? else {
        return None;
    };
    let text = str::from_utf8(&value).unwrap_or_default();
    let (target, union) = match target {
        b"ver" | b"version" => (
            CompareTarget::Version,
            TargetUnion::Version(text.parse().ok()?),
        ),
        b"c" | b"create" => (
            CompareTarget::Create,
            TargetUnion::CreateRevision(text.parse().ok()?),
        ),
        b"m" | b"mod" => (
            CompareTarget::Mod,
            TargetUnion::ModRevision(text.parse().ok()?),
        ),
        b"lease" => (
            CompareTarget::Lease,
            TargetUnion::Lease(parse_lease(text).ok()?),
        ),
        b"val" | b"value" => (CompareTarget::Value, TargetUnion::Value(value.into())),
        _ => return None,
    };
    let result = match operator {
        b"=" => CompareResult::Equal,
        b"!=" => CompareResult::NotEqual,
        b"<" => CompareResult::Less,
        b">" => CompareResult::Greater,
        _ => return None,
    };
    Some(Compare {
        result: result as i32,
        target: target as i32,
        key: key.into(),
        target_union: Some(union),
        ..Compare::default()
    })
}

/// Parses a command line of `put`, `get` or `del`. Returns none for invalid syntax, and an error for a refused request.
fn parse_request(context: &Context, mut line: &[u8]) -> Option<Outcome<RequestOp>> {
    let mut words = vec![OsString::from("txn")];
    while !line.is_empty() {
        let (word, rest) = if matches!(line[0], b'"' | b'\'') {
            unquote(line)?
        } else {
            let (word, rest) = split_word(line);
            (word.to_vec(), rest)
        };
        words.push(OsString::from_vec(word));
        line = rest.trim_ascii_start();
    }
    let commands = [
        kv::plain_put_command(),
        kv::get_command(),
        kv::plain_del_command(),
    ];
    let mut command = Command::new("txn").subcommands(commands);
    command.build();
    let words = argv::normalize(&command, words).ok()?;
    let request = match command.try_get_matches_from(words).ok()?.subcommand()? {
        // Stdin has the transaction, not a missing value.
        ("put", matches) => OpRequest::RequestPut(kv::to_put(matches)?),
        ("get", matches) => OpRequest::RequestRange(kv::to_range(matches)),
        (_, matches) => {
            if let Err(failure) = context.refuse_empty_key(matches) {
                return Some(Err(failure));
            }
            OpRequest::RequestDeleteRange(kv::to_delete(matches))
        }
    };
    Some(Ok(RequestOp {
        request: Some(request),
    }))
}

fn split_word(text: &[u8]) -> (&[u8], &[u8]) {
    text.split_at(
        text.iter()
            .position(u8::is_ascii_whitespace)
            .unwrap_or(text.len()),
    )
}

/// Reads a string at the start of `text`: in double quotes with Go's escapes, or literally in other quotes. Also returns the rest.
fn unquote(text: &[u8]) -> Option<(Vec<u8>, &[u8])> {
    let (quote, mut rest) = text
        .split_first()
        .filter(|(quote, _)| b"\"'`".contains(quote))?;
    let mut bytes = Vec::new();
    loop {
        let (byte, after) = rest.split_first()?;
        rest = match byte {
            _ if byte == quote => return Some((bytes, after)),
            b'\\' if *quote == b'"' => unescape(after, &mut bytes)?,
            _ => {
                bytes.push(*byte);
                after
            }
        };
    }
}

/// Appends the meaning of what follows a backslash, and returns the rest.
fn unescape<'a>(text: &'a [u8], bytes: &mut Vec<u8>) -> Option<&'a [u8]> {
    let (kind, rest) = text.split_first()?;
    let (digits, radix, length) = match kind {
        b'x' => (rest, 16, 2),
        b'u' => (rest, 16, 4),
        b'U' => (rest, 16, 8),
        b'0'..=b'7' => (text, 8, 3),
        _ => {
            let index = b"abtnvfr\\\"".iter().position(|letter| letter == kind)?;
            bytes.push(b"\x07\x08\t\n\x0b\x0c\r\\\""[index]);
            return Some(rest);
        }
    };
    let (digits, rest) = digits.split_at_checked(length)?;
    let code = u32::from_str_radix(str::from_utf8(digits).ok()?, radix).ok()?;
    if length > 3 {
        bytes.extend(char::from_u32(code)?.to_string().bytes());
    } else {
        bytes.push(u8::try_from(code).ok()?);
    }
    Some(rest)
}
