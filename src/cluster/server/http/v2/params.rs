//! Parses the query string and form of a v2 keys request into a validated operation.

use std::time::Duration;

use bytes::Bytes;
use hyper::Method;
use memchr::{memchr, memchr_iter, memchr2};

use oxetcd_store::{Command, Condition, Content, Interest, Path};
use oxetcd_system::limits::Exceeded;

/// Maximum time to live, in seconds; a longer one is rejected.
pub const TTL_MAX: u64 = 9_223_372_036;

/// Maximum number of fields in a form or a query string. A request with more is rejected.
pub const FIELDS_MAX: usize = 64;

/// The reason that a request is invalid. The `reply` module maps each variant to a response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Rejection {
    /// The query string, the form or the key cannot be parsed; the text is the reason.
    Form(String),
    /// The content type of the body is not a form.
    BodyType,
    /// The content type of the body is not JSON.
    NotJson,
    /// A value or the body is longer than this number of bytes.
    TooLarge(usize),
    /// The body was not received before the timeout.
    Slow,
    /// The memory budget for incoming requests is exhausted.
    Exceeded(Exceeded),
    /// The named boolean parameter is neither `true` nor `false`.
    Flag(&'static str),
    /// The TTL is not a number or is out of range. Holds the operation's name, for the error message.
    Ttl(&'static str),
    /// An index is not a number. Holds the operation's name, for the error message.
    Index(&'static str),
    /// `prevValue` is empty. Holds the operation's name, for the error message.
    PrevValue(&'static str),
    /// An update without a value and without a time to live.
    ValueOrTtl,
    /// `refresh=true` with a value.
    RefreshValue,
    /// `refresh=true` without a time to live.
    RefreshTtl,
}

/// A parsed and validated v2 keys request.
#[derive(Clone, Debug, PartialEq)]
pub enum Operation {
    /// Read a key or a directory.
    Read {
        /// The key or directory.
        path: Path,
        /// Whether to list all descendants, rather than only direct children.
        recursive: bool,
        /// Whether to list hidden nodes, whose names begin with `_`.
        hidden: bool,
        /// Whether this member must apply all committed writes before it reads.
        linearizable: bool,
    },
    /// Wait for events.
    Watch {
        /// The nodes to watch.
        interest: Interest,
        /// Whether to keep sending events, rather than end after the first.
        stream: bool,
        /// The index to start from, or `None` to wait for the next event.
        since: Option<u64>,
        /// Whether this member must apply all committed writes before the watch starts.
        linearizable: bool,
    },
    /// Change the store with this command.
    Write(Command),
}

/// The unvalidated values of a request's known parameters. If a parameter is repeated, its first value wins.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Params {
    fields: [Option<Bytes>; NAMES.len()],
}

/// The index of a parameter in [`Params`], and of its name in [`NAMES`].
#[derive(Clone, Copy, Debug)]
enum Field {
    Recursive,
    Sorted,
    Quorum,
    Consistent,
    Wait,
    Stream,
    Dir,
    PrevExist,
    Refresh,
    Hidden,
    NoValueOnSuccess,
    Value,
    Ttl,
    PrevValue,
    PrevIndex,
    WaitIndex,
}

/// The parameter names, indexed by [`Field`]. The flags come first, in the order in which they are validated.
const NAMES: [&str; 16] = [
    "recursive",
    "sorted",
    "quorum",
    "consistent",
    "wait",
    "stream",
    "dir",
    "prevExist",
    "refresh",
    "hidden",
    "noValueOnSuccess",
    "value",
    "ttl",
    "prevValue",
    "prevIndex",
    "waitIndex",
];

/// The flags of a request; all but `prevExist` are false when absent or empty.
struct Flags {
    recursive: bool,
    linearizable: bool,
    quorum: bool,
    wait: bool,
    stream: bool,
    dir: bool,
    prev_exist: Option<bool>,
    refresh: bool,
    hidden: bool,
}

impl Params {
    /// Adds the parameters of a query string or URL-encoded form. Parameters that are already set keep their values, so
    /// the form, which is read first, overrides the query string.
    ///
    /// # Errors
    ///
    /// [`Rejection::Form`]: a percent sign is not followed by two hex digits.
    pub fn read(&mut self, text: &Bytes) -> Result<(), Rejection> {
        let mut start = 0;
        let ends = memchr_iter(b'&', text).chain([text.len()]);
        for (count, end) in ends.enumerate() {
            if count == FIELDS_MAX {
                return Err(Rejection::Form(format!(
                    "more than {FIELDS_MAX} parameters"
                )));
            }

            let pair = &text[start..end];
            start = end + 1;
            if pair.is_empty() {
                continue;
            }

            let (name, value) = pair.split_at(memchr(b'=', pair).unwrap_or(pair.len()));
            let value = value.get(1..).unwrap_or_default();
            let name = decode(text, name)?;
            let value = decode(text, value)?;
            self.add(&name, value);
        }
        Ok(())
    }

    /// Adds one parameter, unless it is already set or unknown.
    pub fn add(&mut self, name: &[u8], value: Bytes) {
        let index = NAMES.iter().position(|known| known.as_bytes() == name);
        if let Some(field) = index.and_then(|index| self.fields.get_mut(index)) {
            field.get_or_insert(value);
        }
    }

    /// Returns the length of the longest parameter value, in bytes.
    pub fn longest(&self) -> usize {
        let fields = self.fields.iter().flatten();
        fields.map(Bytes::len).max().unwrap_or(0)
    }

    /// Returns whether the response to a write of a value must leave out the nodes.
    pub(crate) fn omits_nodes(&self) -> bool {
        self.flag(Field::NoValueOnSuccess) == Ok(true)
    }

    /// Validates the parameters and converts them to an operation. Any method other than PUT, POST and DELETE is a read.
    ///
    /// # Errors
    ///
    /// The [`Rejection`] of the first parameter that is not valid: flags are validated first, in the order of
    /// `NAMES`.
    pub fn into_operation(self, method: &Method, path: Path) -> Result<Operation, Rejection> {
        let flags = self.flags()?;
        match *method {
            Method::PUT => self.put(&flags, path).map(Operation::Write),
            Method::POST => self.post(&flags, path).map(Operation::Write),
            Method::DELETE => self.delete(&flags, path).map(Operation::Write),
            _ => self.get(&flags, path),
        }
    }

    fn get(&self, flags: &Flags, path: Path) -> Result<Operation, Rejection> {
        if !flags.wait || flags.quorum {
            return Ok(Operation::Read {
                path,
                recursive: flags.recursive,
                hidden: flags.hidden,
                linearizable: flags.linearizable,
            });
        }

        let since = match self.field(Field::WaitIndex) {
            None | Some([]) => None,
            Some(text) => Some(parse_index(text).ok_or(Rejection::Index("Watch From Index"))?),
        };
        Ok(Operation::Watch {
            interest: Interest {
                path,
                recursive: flags.recursive,
            },
            stream: flags.stream,
            // Treat `waitIndex=0` as absent, because no event has index 0.
            since: since.filter(|&since| since != 0),
            linearizable: flags.linearizable,
        })
    }

    fn put(self, flags: &Flags, path: Path) -> Result<Command, Rejection> {
        let ttl = self.ttl("Update")?;
        if flags.refresh {
            if !self.field(Field::Value).unwrap_or_default().is_empty() {
                return Err(Rejection::RefreshValue);
            }
            if ttl.is_none() {
                return Err(Rejection::RefreshTtl);
            }
        }

        let is_conditional = self.has(Field::PrevValue) || self.has(Field::PrevIndex);
        match flags.prev_exist {
            Some(false) => Ok(Command::Create {
                path,
                content: self.content(flags),
                ttl,
            }),
            Some(true) if !is_conditional && !flags.refresh => self.update(flags, path, ttl),
            Some(true) | None if flags.refresh => Ok(Command::Refresh {
                path,
                condition: self.condition("CompareAndSwap")?,
                ttl,
            }),
            None if !is_conditional => Ok(Command::Set {
                path,
                content: self.content(flags),
                ttl,
            }),
            exists => {
                let mut condition = self.condition("CompareAndSwap")?;
                if exists.is_none() {
                    // Ignore `prevIndex=0`, so that it can create the node as in etcd 2.x. Patroni relies on this.
                    condition.index = condition.index.filter(|&index| index != 0);
                    if flags.dir && condition == Condition::default() {
                        let content = self.content(flags);
                        return Ok(Command::Set { path, content, ttl });
                    }
                }
                Ok(Command::CompareAndSwap {
                    path,
                    condition,
                    value: self.value(),
                    ttl,
                })
            }
        }
    }

    fn update(
        self,
        flags: &Flags,
        path: Path,
        ttl: Option<Duration>,
    ) -> Result<Command, Rejection> {
        let value = self.value();
        if value.is_empty() && ttl.is_none() {
            return Err(Rejection::ValueOrTtl);
        }

        Ok(Command::Update {
            path,
            value: Some(value),
            directory: flags.dir,
            ttl,
        })
    }

    fn post(self, flags: &Flags, directory: Path) -> Result<Command, Rejection> {
        let ttl = self.ttl("Create")?;
        Ok(Command::CreateInOrder {
            directory,
            content: self.content(flags),
            ttl,
        })
    }

    fn delete(&self, flags: &Flags, path: Path) -> Result<Command, Rejection> {
        if self.has(Field::PrevValue) || self.has(Field::PrevIndex) {
            let condition = self.condition("CompareAndDelete")?;
            return Ok(Command::CompareAndDelete { path, condition });
        }

        Ok(Command::Delete {
            path,
            directory: flags.dir,
            recursive: flags.recursive,
        })
    }

    fn condition(&self, operation: &'static str) -> Result<Condition, Rejection> {
        let index = match self.field(Field::PrevIndex) {
            None => None,
            Some(text) => Some(parse_index(text).ok_or(Rejection::Index(operation))?),
        };
        if self.field(Field::PrevValue).is_some_and(<[u8]>::is_empty) {
            return Err(Rejection::PrevValue(operation));
        }

        Ok(Condition {
            value: self.fields[Field::PrevValue as usize].clone(),
            index,
        })
    }

    fn content(self, flags: &Flags) -> Content {
        if flags.dir {
            Content::Directory
        } else {
            Content::Value(self.value())
        }
    }

    fn value(mut self) -> Bytes {
        self.fields[Field::Value as usize]
            .take()
            .unwrap_or_default()
    }

    fn ttl(&self, operation: &'static str) -> Result<Option<Duration>, Rejection> {
        let text = match self.field(Field::Ttl) {
            None | Some([]) => return Ok(None),
            Some(text) => text,
        };

        // Parse as signed to accept a leading sign, as Go's Atoi does, and then reject negative numbers.
        let seconds = std::str::from_utf8(text)
            .ok()
            .and_then(|text| text.parse::<i64>().ok())
            .and_then(|seconds| u64::try_from(seconds).ok())
            .filter(|&seconds| seconds <= TTL_MAX)
            .ok_or(Rejection::Ttl(operation))?;
        Ok(Some(Duration::from_secs(seconds)))
    }

    fn flags(&self) -> Result<Flags, Rejection> {
        let recursive = self.flag(Field::Recursive)?;
        self.flag(Field::Sorted)?;
        let quorum = self.flag(Field::Quorum)?;
        let consistent = self.flag(Field::Consistent)?;
        self.flag(Field::NoValueOnSuccess)?;

        Ok(Flags {
            recursive,
            linearizable: quorum || consistent,
            quorum,
            wait: self.flag(Field::Wait)?,
            stream: self.flag(Field::Stream)?,
            dir: self.flag(Field::Dir)?,
            prev_exist: match self.field(Field::PrevExist) {
                None => None,
                Some([]) => return Err(Rejection::Flag(NAMES[Field::PrevExist as usize])),
                Some(_) => Some(self.flag(Field::PrevExist)?),
            },
            refresh: self.flag(Field::Refresh)?,
            hidden: self.flag(Field::Hidden)?,
        })
    }

    fn flag(&self, field: Field) -> Result<bool, Rejection> {
        match self.field(field) {
            None | Some([]) => Ok(false),
            Some(text) if text.eq_ignore_ascii_case(b"true") => Ok(true),
            Some(text) if text.eq_ignore_ascii_case(b"false") => Ok(false),
            Some(_) => Err(Rejection::Flag(NAMES[field as usize])),
        }
    }

    fn has(&self, field: Field) -> bool {
        self.field(field).is_some()
    }

    fn field(&self, field: Field) -> Option<&[u8]> {
        self.fields[field as usize].as_deref()
    }
}

/// Parses an index: digits only, below 2^64.
fn parse_index(text: &[u8]) -> Option<u64> {
    if !text.iter().all(u8::is_ascii_digit) {
        return None;
    }
    std::str::from_utf8(text).ok()?.parse().ok()
}

/// URL-decodes `part`, which must be a slice of `whole`. Avoids a copy if it contains no escapes.
fn decode(whole: &Bytes, part: &[u8]) -> Result<Bytes, Rejection> {
    if memchr2(b'%', b'+', part).is_none() {
        return Ok(whole.slice_ref(part));
    }

    let spaced: Vec<u8> = part
        .iter()
        .map(|&byte| if byte == b'+' { b' ' } else { byte })
        .collect();
    percent_decode(&spaced).map(Bytes::from)
}

/// Replaces each `%XX` by its byte.
///
/// # Errors
///
/// [`Rejection::Form`]: a percent sign is not followed by two hex digits.
pub(crate) fn percent_decode(text: &[u8]) -> Result<Vec<u8>, Rejection> {
    let mut plain = Vec::with_capacity(text.len());
    let mut rest = text;
    while let Some((&byte, after)) = rest.split_first() {
        rest = after;
        if byte != b'%' {
            plain.push(byte);
            continue;
        }

        let Some(([high, low], after_digits)) = after.split_first_chunk::<2>() else {
            return Err(invalid_escape(after));
        };
        let (Some(high), Some(low)) = (parse_hex_digit(*high), parse_hex_digit(*low)) else {
            return Err(invalid_escape(after));
        };
        plain.push(high << 4 | low);
        rest = after_digits;
    }
    Ok(plain)
}

fn parse_hex_digit(digit: u8) -> Option<u8> {
    match digit {
        b'0'..=b'9' => Some(digit - b'0'),
        b'a'..=b'f' => Some(digit - b'a' + 10),
        b'A'..=b'F' => Some(digit - b'A' + 10),
        _ => None,
    }
}

fn invalid_escape(after: &[u8]) -> Rejection {
    let shown = String::from_utf8_lossy(after.get(..2).unwrap_or(after));
    Rejection::Form(format!("invalid URL escape \"%{shown}\""))
}

/// Returns the first value of a parameter, for the endpoints that need not decode a query as Go does.
pub(super) fn find_parameter(query: &str, wanted: &str) -> Option<String> {
    let mut pairs = form_urlencoded::parse(query.as_bytes());
    let (_, value) = pairs.find(|(name, _)| name == wanted)?;
    Some(value.into_owned())
}

/// Returns whether a query contains `pair`, such as `force=true`, in exactly that spelling.
pub(crate) fn has_pair(query: Option<&str>, pair: &str) -> bool {
    query.is_some_and(|query| query.split('&').any(|given| given == pair))
}

#[cfg(test)]
#[path = "params_tests.rs"]
mod tests;
