//! Decompresses a document if necessary, and detects its format from the first line.

use std::io::Read;

use flate2::read::MultiGzDecoder;

use oxetcd_base::yaml::report::{Position, Report};

/// Maximum size of a document, before and after decompression, in bytes.
pub(crate) const DOCUMENT_BYTES_MAX: usize = 1 << 20;

/// The first line of a cloud-config; trailing white space is ignored.
const HEADER: &str = "#cloud-config";

/// An input document after decompression and format detection. Its YAML is not parsed yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    /// The text of a cloud-config, including the `#cloud-config` line.
    CloudConfig(String),
    /// An empty document, which is not an error.
    Empty,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum GunzipError {
    #[error("not valid gzip: {0}")]
    Invalid(std::io::Error),
    /// Decompression was stopped at the size limit, which protects against gzip bombs. Holds the
    /// limit in bytes.
    #[error("larger than {0} bytes decompressed")]
    TooLarge(usize),
}

/// Detects the format of a document. Reports an error and returns `None` if the format is not supported.
pub(crate) fn detect(bytes: &[u8], report: &mut Report) -> Option<Form> {
    let content = match unpack(bytes) {
        Ok(content) => content,
        Err(error) => {
            let message = format!("cannot decompress the document: {error}");
            return report.reject(Position::default(), message);
        }
    };
    if content.len() > DOCUMENT_BYTES_MAX {
        let message = format!("the document is larger than {DOCUMENT_BYTES_MAX} bytes");
        return report.reject(Position::default(), message);
    }

    let text = match String::from_utf8(content) {
        Ok(text) => text,
        Err(error) => {
            let good = error.utf8_error().valid_up_to();
            let above = error.as_bytes().get(..good).unwrap_or_default();
            let line = 1 + above.iter().filter(|byte| **byte == b'\n').count();
            return report.reject(Position::line(line), "not valid UTF-8");
        }
    };
    if text.is_empty() {
        return Some(Form::Empty);
    }

    let first = text.lines().next().unwrap_or_default();
    if first.trim_end() == HEADER {
        return Some(Form::CloudConfig(text));
    }

    let message = match first {
        _ if first.starts_with(&format!("{HEADER}\r")) => {
            "the first line ends in a carriage return without a line feed; save the file with Unix line endings"
        }
        _ if is_ignition(&text) => {
            "Ignition configurations are not supported; let Ignition write a cloud-config to \
             /etc/credstore/etcd.cloud-config, as in /usr/share/doc/oxetcd/docs/start/install.md#flatcar"
        }
        _ if first.starts_with("## template:") => {
            "templates are rendered only by cloud-init, which drops one that it cannot render; put {% raw %} and \
             {% endraw %} around the braces of a hook's own template, or remove this line and write values in place of the variables"
        }
        _ if first.starts_with("#!") => {
            "scripts are not supported; expected a document whose first line is #cloud-config"
        }
        _ if text.starts_with("Content-Type:") || text.starts_with("MIME-Version:") => {
            "MIME messages are not supported; use the part whose first line is #cloud-config"
        }
        _ if text.starts_with('\u{feff}') => {
            "byte order mark before the first line; save the file as UTF-8 without one"
        }
        _ if first.starts_with("#cloud-config-archive") => {
            "cloud-config archives are not supported; use the part whose first line is #cloud-config"
        }
        _ => "the first line is not #cloud-config",
    };
    report.reject(Position::line(1), message)
}

/// Returns whether the document starts with the `#cloud-config` line, without validating the rest.
pub(super) fn is_cloud_config(bytes: &[u8]) -> bool {
    // Count invalid gzip as a cloud-config, so that `detect` reports the error later.
    let Ok(content) = unpack(bytes) else {
        return true;
    };

    let first = content.split(|byte| *byte == b'\n').next();
    first.is_some_and(|line| line.trim_ascii_end() == HEADER.as_bytes())
}

/// Decompresses a document if it begins with the magic number of gzip.
fn unpack(bytes: &[u8]) -> Result<Vec<u8>, GunzipError> {
    if bytes.starts_with(&[0x1f, 0x8b]) {
        return gunzip(bytes, DOCUMENT_BYTES_MAX);
    }
    Ok(bytes.to_vec())
}

fn is_ignition(text: &str) -> bool {
    let Ok(config) = serde_json::from_str::<serde_json::Value>(text) else {
        return false;
    };

    config["ignitionVersion"].is_u64() || config["ignition"]["version"].is_string()
}

/// Decompresses gzip data to at most `bytes_max` bytes.
///
/// # Errors
///
/// - [`GunzipError::Invalid`]: the bytes are damaged or cut short.
/// - [`GunzipError::TooLarge`]: the result exceeds `bytes_max`.
pub(super) fn gunzip(bytes: &[u8], bytes_max: usize) -> Result<Vec<u8>, GunzipError> {
    let mut content = Vec::new();
    let limit = u64::try_from(bytes_max)
        .unwrap_or(u64::MAX)
        .saturating_add(1);
    MultiGzDecoder::new(bytes)
        .take(limit)
        .read_to_end(&mut content)
        .map_err(GunzipError::Invalid)?;

    if content.len() > bytes_max {
        Err(GunzipError::TooLarge(bytes_max))
    } else {
        Ok(content)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    fn form(bytes: &[u8]) -> Result<Form, String> {
        let mut report = Report::default();
        detect(bytes, &mut report).ok_or_else(|| report.to_text("f"))
    }

    fn gzip(bytes: &[u8]) -> Vec<u8> {
        let mut packer = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        packer.write_all(bytes).expect("memory");
        packer.finish().expect("memory")
    }

    #[test]
    fn the_first_line_sets_the_form() {
        let good =
            |text: &str| assert_eq!(form(text.as_bytes()), Ok(Form::CloudConfig(text.into())));
        good("#cloud-config");
        good("#cloud-config \t\r\nhostname: x\r\n");
        assert_eq!(form(b""), Ok(Form::Empty));
        for (bad, word) in [
            (" #cloud-config\n", "f:1: error: the first line"),
            ("#Cloud-Config\n", "the first line"),
            ("hostname: x\n", "the first line"),
            ("#!/bin/sh\n", "scripts"),
            (
                "{\"ignitionVersion\": 1}",
                "/etc/credstore/etcd.cloud-config",
            ),
            ("{\"ignition\": {\"version\": \"2.0.0\"}}", "Ignition"),
            ("## template: jinja\n#cloud-config\n", "templates"),
            ("\u{feff}#cloud-config\n", "f:1: error: byte order mark"),
            ("#cloud-config-archive\n- x\n", "archives"),
            ("Content-Type: multipart/mixed\n", "MIME messages"),
        ] {
            let error = form(bad.as_bytes()).expect_err(bad);
            assert!(error.contains(word), "{error}");
        }
        let error = form(b"#cloud-config\nx: caf\xe9\n").expect_err("not text");
        assert_eq!(error, "f:2: error: not valid UTF-8\n");
    }

    #[test]
    fn the_size_of_a_compressed_document_is_bounded() {
        let text = b"#cloud-config\n";
        assert_eq!(form(&gzip(text)), form(text));
        assert!(form(&gzip(text)[..20]).is_err());
        assert!(is_cloud_config(&gzip(text)) && is_cloud_config(&gzip(text)[..20]));
        assert!(!is_cloud_config(&gzip(b"MIME-Version: 1.0\n")));
        assert!(form(&gzip(&vec![b'#'; DOCUMENT_BYTES_MAX + 1])).is_err());
        assert!(form(&vec![b'#'; DOCUMENT_BYTES_MAX + 1]).is_err());
    }
}
