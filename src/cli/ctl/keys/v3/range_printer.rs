//! The output of `get --stream`: the same bytes as for a whole range, printed as the pieces arrive.

use oxetcd_base::proto::{KeyValue, RangeResponse};
use oxetcd_client::v3::RangeStream;

use super::Outcome;
use super::json::{self, Object};
use super::print::{Format, Lines, Printer};

/// Prints a range, and returns the number of its keys. It holds only one piece in memory.
pub(super) async fn print(printer: Printer, mut stream: RangeStream) -> Outcome<i64> {
    // Print nothing before the first piece, because the member may still refuse the request.
    let mut lines = Lines::new(printer);
    let header = Some(&stream.header);
    match printer.format {
        Format::Simple => {}
        Format::Fields => lines.header(header),
        Format::Json => lines.text(&format!("{{\"header\":{}", Object::from_header(header))),
        Format::Table => return Err(printer.unsupported()),
    }

    let (mut last, mut has_keys) = (RangeResponse::default(), false);
    while let Some(piece) = stream.next().await? {
        add_keys(&mut lines, printer.format, &piece.kvs, has_keys);
        std::mem::replace(&mut lines, Lines::new(printer)).print()?;
        has_keys |= !piece.kvs.is_empty();
        (last.more, last.count) = (piece.more, piece.count);
    }

    add_end(&mut lines, printer.format, &last, has_keys);
    lines.print()?;
    Ok(last.count)
}

fn add_keys(lines: &mut Lines, format: Format, kvs: &[KeyValue], has_earlier_keys: bool) {
    match format {
        Format::Simple | Format::Table => lines.pairs(kvs),
        Format::Fields => lines.keys("", kvs),
        Format::Json => {
            for (index, kv) in kvs.iter().enumerate() {
                let is_first = index == 0 && !has_earlier_keys;
                lines.text(if is_first { ",\"kvs\":[" } else { "," });
                lines.text(&json::key_value(kv));
            }
        }
    }
}

fn add_end(lines: &mut Lines, format: Format, last: &RangeResponse, has_keys: bool) {
    match format {
        Format::Simple | Format::Table => {}
        Format::Fields => {
            lines.field("More", last.more);
            lines.field("Count", last.count);
        }
        Format::Json => {
            if has_keys {
                lines.text("]");
            }
            if last.more {
                lines.text(",\"more\":true");
            }
            if last.count != 0 {
                lines.text(&format!(",\"count\":{}", last.count));
            }
            lines.text("}\n");
        }
    }
}
