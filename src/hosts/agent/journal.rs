//! Reads the last journal lines of systemd units. When a service fails to start, the cause is in
//! the journal, not in the output of `systemctl`.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::process::Command;

use oxetcd_base::util::escape::escape_controls;
use oxetcd_fleet::masking::Secrets;
use oxetcd_fleet::report::{JOURNAL_BYTES_MAX, JOURNAL_HEADING};

use crate::process;

/// The timeout for `journalctl --sync`. It is short, because the wait delays a rollback.
const SYNC_TIMEOUT: Duration = Duration::from_secs(1);

/// The timeout for reading one unit's journal. It is short, because the wait delays a rollback.
const READ_TIMEOUT: Duration = Duration::from_secs(4);

const UNITS_MAX: usize = 8;

/// The number of journal entries to read per unit. It is large enough to include the actual error
/// even if a stack trace and systemd's own messages follow it.
const ENTRIES_MAX: usize = 60;

const LINE_BYTES_MAX: usize = 300;

/// The maximum number of bytes to read from one unit's journal. It leaves room for `ENTRIES_MAX`
/// entries, each of which can be as large as 48 KiB.
const READ_BYTES_MAX: usize = 4 << 20;

/// Returns each unit's last journal lines after the Unix time `since`, under a heading with the unit's name.
///
/// `secrets` are masked before any line is shortened. The result is empty if the host has no journal.
pub(crate) async fn read_last_lines(
    units: &BTreeSet<String>,
    since: u64,
    secrets: &Secrets,
) -> String {
    let _ = process::read_output(Command::new("journalctl").arg("--sync"), SYNC_TIMEOUT).await;

    let reads = units.iter().take(UNITS_MAX).map(async |unit| {
        let text = read_unit(unit, since).await?;
        Some((unit, secrets.mask(&text)))
    });
    let mut journals = Vec::from_iter(join_all(reads).await.into_iter().flatten());
    journals.retain(|(_, text)| !text.trim().is_empty());

    // Give each unit an equal share of the size limit, so that a verbose unit cannot crowd out the unit that failed.
    let sections = journals
        .iter()
        .map(|(unit, text)| format_section(unit, text, JOURNAL_BYTES_MAX / journals.len()));
    Vec::from_iter(sections).join("\n")
}

async fn read_unit(unit: &str, since: u64) -> Option<String> {
    // Use `--reverse` to get the newest entries, because with `--since` some systemd releases apply `--lines` to the oldest.
    let mut command = Command::new("journalctl");
    command
        .args(["--reverse", "--all"])
        .args(["--output=json", "--output-fields=MESSAGE"])
        .arg(format!("--unit={unit}"))
        .arg(format!("--since=@{since}"))
        .arg(format!("--lines={ENTRIES_MAX}"));

    let mut output = Vec::new();
    let keep = |bytes: &[u8]| {
        output.extend_from_slice(bytes);
        output.truncate(READ_BYTES_MAX);
    };
    process::run(&mut command, READ_TIMEOUT, keep, |_| {})
        .await
        .ok()?;

    let entries = String::from_utf8_lossy(&output);
    let messages = entries.lines().rev().filter_map(parse_message);
    Some(Vec::from_iter(messages).join("\n"))
}

/// Returns the message of a JSON journal entry. journalctl encodes unprintable messages as byte arrays.
fn parse_message(entry: &str) -> Option<String> {
    let mut entry: serde_json::Value = serde_json::from_str(entry).ok()?;
    let message = entry.get_mut("MESSAGE")?.take();
    if let Some(text) = message.as_str() {
        return Some(text.to_owned());
    }

    let bytes: Vec<u8> = serde_json::from_value(message).ok()?;
    Some(String::from_utf8_lossy_owned(bytes))
}

/// Formats a heading for `unit`, followed by as many of the last lines of `text` as fit in `bytes_max`.
fn format_section(unit: &str, text: &str, bytes_max: usize) -> String {
    let heading = format!("{JOURNAL_HEADING}{unit} --");
    let mut size = heading.len() + 1;

    let mut lines = Vec::new();
    for line in escape_controls(text).lines().rev() {
        let line = shorten(line);
        size += line.len() + 1;
        if size > bytes_max {
            break;
        }
        lines.push(line);
    }

    lines.push(heading);
    lines.reverse();
    lines.join("\n")
}

fn shorten(line: &str) -> String {
    if line.len() <= LINE_BYTES_MAX {
        return line.to_owned();
    }
    format!("{}...", &line[..line.floor_char_boundary(LINE_BYTES_MAX)])
}
