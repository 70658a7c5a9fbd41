//! Splits user-data into the cloud-configs that cloud-init merges.

use std::collections::BTreeSet;

use oxetcd_base::yaml::scalar::decode_base64;

use crate::form::{self, DOCUMENT_BYTES_MAX};

/// Maximum number of parts that are examined.
const PARTS_MAX: usize = 100;

/// Returns the text of each cloud-config in a MIME message. Other user-data is its own only part.
///
/// The parts are cut off after [`PARTS_MAX`], or when they have the size of a document after decompression.
pub(super) fn list_cloud_configs(user_data: &[u8]) -> Vec<String> {
    let text = to_text(user_data);
    let head = text.split("\n\n").next().unwrap_or_default();
    if text.starts_with('#') || !head.to_ascii_lowercase().contains("content-type:") {
        return Vec::from_iter(is_cloud_config(&text).then_some(text));
    }

    let mut parts = Vec::new();
    let mut total_bytes = 0;
    for part in split_at_boundaries(&text).iter().take(PARTS_MAX) {
        let Some(body) = read_cloud_config(part) else {
            continue;
        };
        total_bytes += body.len();
        if total_bytes > DOCUMENT_BYTES_MAX {
            break;
        }
        parts.push(body);
    }
    parts
}

/// Splits a message at the boundaries of all its multiparts, including nested ones.
fn split_at_boundaries(text: &str) -> Vec<String> {
    let declared = text.split("boundary=").skip(1);
    let boundaries: BTreeSet<_> = declared
        .filter_map(|rest| rest.trim_start_matches('"').split(['"', ';', '\n']).next())
        .map(str::trim_end)
        .collect();
    let is_delimiter = |line: &str| {
        line.trim_end().strip_prefix("--").is_some_and(|rest| {
            let last = rest.trim_suffix("--");
            boundaries.contains(rest) || boundaries.contains(last)
        })
    };

    let lines = Vec::from_iter(text.split_inclusive('\n'));
    let parts = lines.split(|line| is_delimiter(line));
    parts.map(<[&str]>::concat).collect()
}

/// Returns the body of a part, if it is a cloud-config that applies to every host.
fn read_cloud_config(part: &str) -> Option<String> {
    let (headers, body) = match part.strip_prefix('\n') {
        Some(body) => ("", body),
        None => part.split_once("\n\n")?,
    };
    let headers = headers.to_ascii_lowercase();
    if headers.contains("launch-index:") {
        return None;
    }

    let body = if headers.replace(' ', "").contains("encoding:base64") {
        to_text(&decode_base64(body).ok()?)
    } else {
        body.to_owned()
    };
    let mut words = headers.split([' ', ':', ';', '\n']);
    let has_type = words.any(|word| word == "text/cloud-config");
    (has_type || is_cloud_config(&body)).then_some(body)
}

fn is_cloud_config(text: &str) -> bool {
    let text = text.trim_start();
    text.starts_with("## template:") || text.starts_with("#cloud-config")
}

fn to_text(bytes: &[u8]) -> String {
    let unpacked = form::gunzip(bytes, DOCUMENT_BYTES_MAX);
    String::from_utf8_lossy(unpacked.as_deref().unwrap_or(bytes)).replace('\r', "")
}
