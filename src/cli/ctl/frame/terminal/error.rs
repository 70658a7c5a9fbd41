//! Prints the failure of a command for people.

use std::io;

use anstream::{AutoStream, ColorChoice};
use clap::builder::styling::{AnsiColor, Style};

use oxetcd_base::util::escape::escape_controls;
use oxetcd_system::host::stderr;

use crate::frame::exit_code::Exit;

const HEADLINE: Style = AnsiColor::Red.on_default().bold();

/// Prints `exit` to stderr. On a terminal, its verdict or else its first line is red, unless `NO_COLOR` is set.
pub(crate) fn print_error(exit: &Exit) {
    let text = exit.to_text();
    if exit.code == 0 || AutoStream::choice(&io::stderr()) == ColorChoice::Never {
        return stderr::line(text);
    }

    let mut lines = Vec::from_iter(escape_controls(&text).split('\n').map(String::from));
    let headline = match exit.verdict {
        Some(_) => lines.last_mut(),
        None => lines.first_mut(),
    };
    if let Some(line) = headline {
        *line = format!("{HEADLINE}{line}{HEADLINE:#}");
    }
    stderr::print(lines.join("\n") + "\n");
}
