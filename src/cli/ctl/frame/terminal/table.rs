//! Text tables.

use std::io::{self, IsTerminal};

use console::Term;
use textwrap::{Options, WordSplitter};

/// The space between two columns.
const GAP: usize = 2;

/// The least width to which the last column is wrapped.
const WRAPPED_WIDTH_MIN: usize = 24;

/// The indentation of a cell that is shown below its row.
const INDENT: &str = "  ";

/// Formats a table with aligned columns, `head` first. On a terminal, it fits the width of the
/// screen. Any other output gets one line for each row.
pub(crate) fn aligned<const N: usize>(head: [&str; N], rows: &[[String; N]]) -> String {
    let mut screen = usize::MAX;
    if io::stdout().is_terminal() {
        screen = usize::from(Term::stdout().size().1);
    }
    fit(head, rows, screen)
}

/// Formats a table for `screen` columns, and omits no text: it wraps the last column, and moves
/// the cells of the widest columns below their rows.
fn fit<const N: usize>(head: [&str; N], rows: &[[String; N]], screen: usize) -> String {
    let widths = measure_columns(head, rows);
    let kept = select_columns(&widths, screen);
    let Some((&last, padded)) = kept.split_last() else {
        return String::new();
    };

    let format_row = |cells: [&str; N]| {
        let mut start = String::new();
        for &column in padded {
            start += &format!("{:1$}", cells[column], widths[column] + GAP);
        }
        wrap(&start, cells[last], screen)
    };

    let mut text = format_row(head);
    for row in rows {
        text += &format_row(row.each_ref().map(String::as_str));
        for (column, cell) in row.iter().enumerate() {
            if !kept.contains(&column) && !matches!(cell.as_str(), "" | "-") {
                let label = format!("{INDENT}{}: ", head[column].to_lowercase());
                text += &wrap(&label, cell, screen);
            }
        }
    }
    text
}

/// Returns the columns that fit side by side. The first one always stays, because it names the row.
fn select_columns(widths: &[usize], screen: usize) -> Vec<usize> {
    let mut kept = Vec::from_iter(0..widths.len());

    while let [padded @ .., last] = kept.as_slice() {
        let start: usize = padded.iter().map(|&column| widths[column] + GAP).sum();
        if start + widths[*last].min(WRAPPED_WIDTH_MIN) <= screen {
            break;
        }

        let movable = kept[1..].iter().copied();
        let Some(widest) = movable.max_by_key(|&column| widths[column]) else {
            break;
        };
        kept.retain(|&column| column != widest);
    }
    kept
}

/// Returns `cell` after `start`, continued on indented lines if it is too wide for the screen.
fn wrap(start: &str, cell: &str, screen: usize) -> String {
    let line = format!("{start}{cell}");
    if line.trim_end().chars().count() <= screen {
        return format!("{}\n", line.trim_end());
    }

    // Keep a suggested command on one line, so that it can be copied.
    let command_start = cell
        .rfind(": etcdctl ")
        .map_or(cell.len(), |colon| colon + 1);
    let (prose, command) = cell.split_at(command_start);

    let indent = " ".repeat(start.chars().count());
    let options = Options::new(screen)
        .initial_indent(start)
        .subsequent_indent(&indent)
        .word_splitter(WordSplitter::NoHyphenation)
        .break_words(false);
    let mut text = textwrap::fill(prose, options) + "\n";

    if !command.is_empty() {
        text += &format!("{indent}{}\n", command.trim_start());
    }
    text
}

/// Returns the width of each column, in characters.
pub(crate) fn measure_columns<const N: usize>(head: [&str; N], rows: &[[String; N]]) -> [usize; N] {
    std::array::from_fn(|column| {
        let cells = rows.iter().map(|row| row[column].chars().count());
        cells.fold(head[column].chars().count(), usize::max)
    })
}

/// Formats a cell that may have no value.
pub(crate) fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_aligned() {
        let rows = [
            ["n1", "http://10.0.0.1:4001", "x"].map(String::from),
            ["größer", "u", ""].map(String::from),
        ];
        assert_eq!(
            aligned(["NAME", "URL", "MORE"], &rows),
            "NAME    URL                   MORE\n\
             n1      http://10.0.0.1:4001  x\n\
             größer  u\n"
        );
    }

    #[test]
    fn a_narrow_screen_gets_every_cell() {
        let head = ["ID", "MESSAGE", "OUTCOME"];
        let rows = [
            [
                "5",
                "Move the shop to the new database",
                "failed, undone by 6",
            ]
            .map(String::from),
            ["4", "", "succeeded"].map(String::from),
        ];
        assert_eq!(
            fit(head, &rows, 40),
            "ID  OUTCOME\n\
             5   failed, undone by 6\n  message: Move the shop to the new\n           database\n\
             4   succeeded\n"
        );
    }

    #[test]
    fn the_last_column_is_wrapped_but_a_command_is_not() {
        let finding = "w1 is silent for two minutes; if it is gone: etcdctl host forget w1";
        let rows = [["warning", finding].map(String::from)];
        let table = fit(["RESULT", "FINDING"], &rows, 40);
        assert_eq!(
            Vec::from_iter(table.lines()),
            [
                "RESULT   FINDING",
                "warning  w1 is silent for two minutes;",
                "         if it is gone:",
                "         etcdctl host forget w1",
            ]
        );
    }
}
