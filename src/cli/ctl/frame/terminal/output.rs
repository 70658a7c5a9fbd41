//! The output formats.

use std::io::{self, IsTerminal, Write};

use serde::Serialize;

use oxetcd_base::util::escape::{escape_bytes, escape_controls};
use oxetcd_client::{Answer, Event, EventValues};
use oxetcd_system::host::client_name::{adapt_help, adapt_message};

use crate::frame::exit_code::Exit;

/// An output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Output {
    /// The value alone.
    Simple,
    /// The value, the key and the indices.
    Extended,
    /// The server's response, with the indices of its headers.
    Json,
}

impl Output {
    /// The names on the command line.
    pub(crate) const NAMES: [&'static str; 3] = ["simple", "extended", "json"];

    /// The format of this name; simple if there is none.
    pub(crate) fn from_name(name: &str) -> Self {
        match name {
            "extended" => Self::Extended,
            "json" => Self::Json,
            _ => Self::Simple,
        }
    }

    /// Print a file; a directory only as JSON.
    ///
    /// # Errors
    ///
    /// Stdout cannot be written.
    pub(crate) fn print_file(self, answer: &Answer, event: &Event) -> io::Result<()> {
        match self {
            Self::Json => self.print_directory(answer),
            Self::Simple | Self::Extended if event.node.dir => Ok(()),
            Self::Simple | Self::Extended => {
                let values: EventValues = serde_json::from_slice(&answer.body)?;
                let mut text = Vec::new();
                if self == Self::Extended {
                    write_details(&mut text, answer, event, &values)?;
                }
                text.extend(values.node.0);
                text.push(b'\n');
                print_bytes(&text)
            }
        }
    }

    /// Print the result of a command: `text`, or `json` on one line.
    ///
    /// # Errors
    ///
    /// Stdout cannot be written.
    pub(crate) fn print_result(self, text: &str, json: &impl Serialize) -> Result<(), Exit> {
        Ok(print(&self.format_result(text, json))?)
    }

    /// Prints a result whose text may advise commands, as [`Self::print_result`] does.
    pub(crate) fn print_report(self, text: &str, json: &impl Serialize) -> Result<(), Exit> {
        self.print_result(&adapt_message(text), json)
    }

    /// Returns the output of [`Self::print_result`].
    pub(crate) fn format_result(self, text: &str, json: &impl Serialize) -> String {
        match self {
            // Results consist of numbers and strings, which always have a JSON form.
            Self::Json => serde_json::to_string(json).unwrap_or_default() + "\n",
            Self::Simple | Self::Extended => text.to_owned(),
        }
    }

    /// Print a directory: only as JSON.
    ///
    /// # Errors
    ///
    /// Stdout cannot be written.
    pub(crate) fn print_directory(self, answer: &Answer) -> io::Result<()> {
        match self {
            Self::Json => print(&format_json(answer)),
            Self::Simple | Self::Extended => Ok(()),
        }
    }
}

/// Print a text to stdout.
///
/// # Errors
///
/// Stdout cannot be written.
pub(crate) fn print(text: &str) -> io::Result<()> {
    print_bytes(text.as_bytes())
}

/// Prints a text of the program's own, such as its help, with the name by which the program was called.
pub(crate) fn print_help(text: &str) -> io::Result<()> {
    print(&adapt_help(text))
}

/// Prints bytes to stdout. A terminal gets control characters, and bytes that are not UTF-8, as `\xNN`.
///
/// # Errors
///
/// Stdout cannot be written.
pub(crate) fn print_bytes(bytes: &[u8]) -> io::Result<()> {
    let mut stdout = io::stdout().lock();
    if stdout.is_terminal() {
        for chunk in bytes.utf8_chunks() {
            stdout.write_all(escape_controls(chunk.valid()).as_bytes())?;
            stdout.write_all(escape_bytes(chunk.invalid()).as_bytes())?;
        }
    } else {
        stdout.write_all(bytes)?
    }
    stdout.flush()
}

/// Writes the lines that the extended format has before the value.
fn write_details(
    text: &mut Vec<u8>,
    answer: &Answer,
    event: &Event,
    values: &EventValues,
) -> io::Result<()> {
    let node = &event.node;
    writeln!(text, "Key: {}", node.key)?;
    writeln!(text, "Created-Index: {}", node.created_index)?;
    writeln!(text, "Modified-Index: {}", node.modified_index)?;
    if let Some(previous) = &values.prev_node {
        text.extend([b"PrevNode.Value: ", &previous.0[..], b"\n"].concat());
    }
    writeln!(text, "TTL: {}", node.ttl.unwrap_or_default())?;
    writeln!(text, "Etcd-Index: {}", answer.index.unwrap_or_default())?;
    writeln!(
        text,
        "Raft-Index: {}",
        answer.raft_index.unwrap_or_default()
    )?;
    writeln!(
        text,
        "Raft-Term: {}\n",
        answer.raft_term.unwrap_or_default()
    )
}

/// The server's JSON, with the indices of the response's headers at the end.
fn format_json(answer: &Answer) -> String {
    let body = String::from_utf8_lossy(&answer.body);
    let body = body.trim_end();
    let object = body.trim_suffix('}');
    format!(
        "{object},\"etcdIndex\":{},\"raftIndex\":{},\"raftTerm\":{}}}\n",
        answer.index.unwrap_or_default(),
        answer.raft_index.unwrap_or_default(),
        answer.raft_term.unwrap_or_default()
    )
}

#[cfg(test)]
mod tests {
    use oxetcd_base::util::escape::escape_controls;

    #[test]
    fn a_value_cannot_control_the_terminal() {
        assert_eq!(
            escape_controls("\u{1b}]0;x\u{7}\r\u{9b}2J\u{7f}"),
            "\\x1b]0;x\\x07\\x0d\\x9b2J\\x7f"
        );
        assert_eq!(escape_controls("a\tb\n\u{fc}"), "a\tb\n\u{fc}");
    }
}
