//! The output of the commands that administer a cluster. Most lack some formats, as in etcd's program.

use oxetcd_base::proto::ResponseHeader;

use super::Outcome;
use super::json::Object;
use super::print::{Format, Printer};
use crate::frame::terminal::{output, table};

/// A result in each format that it has.
#[derive(Default)]
pub(super) struct Report {
    pub(super) simple: Vec<u8>,
    pub(super) json: Option<String>,
    pub(super) fields: Option<String>,
    pub(super) table: Option<String>,
}

impl Report {
    /// Creates a report of one line.
    pub(super) fn line(line: impl AsRef<[u8]>) -> Self {
        Self {
            simple: [line.as_ref(), b"\n"].concat(),
            ..Self::default()
        }
    }

    /// Creates a report of several lines.
    pub(super) fn lines(lines: &[String]) -> Self {
        let lines = lines.iter().map(|line| format!("{line}\n"));
        Self {
            simple: lines.collect::<String>().into_bytes(),
            ..Self::default()
        }
    }

    /// Creates the report of a change, whose response has only a header.
    pub(super) fn done(
        printer: Printer,
        line: impl AsRef<[u8]>,
        header: Option<ResponseHeader>,
    ) -> Self {
        let header = header.as_ref();
        Self::line(line)
            .json(Object::with_header(header))
            .fields(printer.header_fields(header))
    }

    /// Creates a report whose simple format has the cells of a row separated by commas.
    pub(super) fn rows<const N: usize>(head: [&str; N], rows: &[[String; N]]) -> Self {
        let lines = Vec::from_iter(rows.iter().map(|row| row.join(", ")));
        Self {
            table: Some(format_table(head, rows)),
            ..Self::lines(&lines)
        }
    }

    pub(super) fn json(self, json: impl ToString) -> Self {
        let json = Some(json.to_string() + "\n");
        Self { json, ..self }
    }

    pub(super) fn fields(self, fields: String) -> Self {
        let fields = Some(fields);
        Self { fields, ..self }
    }

    pub(super) fn print(self, printer: Printer) -> Outcome {
        let bytes = match printer.format {
            Format::Simple => Some(self.simple),
            Format::Json => self.json.map(String::into_bytes),
            Format::Fields => self.fields.map(String::into_bytes),
            Format::Table => self.table.map(String::into_bytes),
        };
        Ok(output::print_bytes(
            &bytes.ok_or_else(|| printer.unsupported())?,
        )?)
    }
}

fn format_table<const N: usize>(head: [&str; N], rows: &[[String; N]]) -> String {
    let widths = table::measure_columns(head, rows);
    let line = |cell: &dyn Fn(usize, usize) -> String| {
        let cells = (0..N).map(|column| format!("│ {} ", cell(column, widths[column])));
        cells.collect::<String>() + "│\n"
    };
    let rule = |joint| widths.map(|width| "─".repeat(width + 2)).join(joint);
    let head = line(&|column, width| format!("{:^width$}", head[column]));
    let rows = rows
        .iter()
        .map(|row| line(&|column, width| format!("{:>width$}", row[column])));
    let rows: String = rows.collect();

    let mut table = format!("┌{}┐\n{head}", rule("┬"));
    if !rows.is_empty() {
        table += &format!("├{}┤\n{rows}", rule("┼"));
    }
    table + &format!("└{}┘\n", rule("┴"))
}

/// Formats a size as etcd's program does: with a decimal only below 10.
pub(super) fn format_size(bytes: u64) -> String {
    if bytes < 10 {
        return format!("{bytes} B");
    }
    let power = bytes.ilog(1000);
    let unit = ["B", "kB", "MB", "GB", "TB", "PB", "EB"][power as usize];
    let size = (bytes as f64 / 1000_u64.pow(power) as f64 * 10.0).round() / 10.0;
    let decimals = usize::from(size < 10.0);
    format!("{size:.decimals$} {unit}")
}

#[cfg(test)]
mod tests {
    #[test]
    fn sizes_have_two_digits_or_more() {
        let sizes = [9, 10, 999, 1000, 9949, 9950, 20_480, 24_576, 2_147_483_648];
        assert_eq!(
            sizes.map(super::format_size).join(", "),
            "9 B, 10 B, 999 B, 1.0 kB, 9.9 kB, 10 kB, 20 kB, 25 kB, 2.1 GB"
        );
    }
}
