//! The output of `etcd -print-config`: an equivalent configuration file, with the source of each value in a
//! comment.

use std::fmt::Write;

use toml::Value;

use super::Merged;
use super::member::MemberConfig;
use crate::config::origin::Source;
use crate::config::table::{ETCD_OPTIONS, Kind, OptionId, OptionSpec, Section, etcd2, etcd3};
use crate::config::values;

/// Returns the output with the options of etcd 3, as variables, in place of the `derived` ones of ours.
pub(crate) fn print_with_etcd3(
    mut merged: Merged,
    derived: &[OptionId],
    config: &MemberConfig,
) -> String {
    let mut text = String::new();
    // The values of etcd's file are printed themselves.
    for (name, source, value) in merged
        .0
        .etcd_values()
        .filter(|(name, ..)| *name != "config-file")
    {
        let is_printed_as_ours = !config.is_etcd3 && etcd2::find_honoured(name).is_some();
        if let Some(option) = etcd3::find(name).filter(|_| !is_printed_as_ours) {
            let quote = if value.contains('\'') { '"' } else { '\'' };
            let _ = writeln!(
                text,
                "{}={quote}{value}{quote}  # {source}",
                option.variable()
            );
        }
    }
    for id in derived {
        merged.0.remove(*id);
    }
    text + &print(&merged, config)
}

/// The output, for the merged values and the configuration made from them.
pub(crate) fn print(merged: &Merged, config: &MemberConfig) -> String {
    let mut text = String::new();
    for section in [None, Some("peer"), Some("cluster")] {
        if let Some(name) = section {
            // Writing to a string cannot fail.
            let _ = writeln!(text, "\n[{name}]");
        }
        for option in ETCD_OPTIONS {
            let Some(key) = option.file_keys().into_iter().next() else {
                continue;
            };
            if key.section == section {
                text.push_str(&format_line(option, &key.key, merged, config));
            }
        }
    }
    for option in ETCD_OPTIONS
        .iter()
        .filter(|option| option.file_keys().is_empty())
    {
        if let Some((source @ Source::Flag(_), value)) = merged.find(option.id)
            && option.id != OptionId::PrintConfig
        {
            let _ = writeln!(text, "# {source}={value} (cannot be set in a file)");
        }
    }
    text
}

fn format_line(option: &OptionSpec, key: &str, merged: &Merged, config: &MemberConfig) -> String {
    let derived =
        |value: String, from: &str| format!("{key} = {}  # {from}\n", format_text(&value));
    match merged.find(option.id) {
        Some((source, text)) => {
            let from = match source {
                Source::Default(_) => String::from("default"),
                Source::File { path, line, key: _ } => format!("{path}:{line}"),
                Source::Flag(_) | Source::Variable(_) | Source::Credential(_) => source.to_string(),
            };
            format!(
                "{key} = {}  # {from}\n",
                format_value(option.form.kind(), text)
            )
        }
        None if option.id == OptionId::Name => {
            let from = if config.is_etcd3 {
                "default"
            } else {
                "host name"
            };
            derived(config.name.clone(), from)
        }
        None if option.id == OptionId::DataDir => {
            derived(config.data_dir.display().to_string(), "from the name")
        }
        None if option.id == OptionId::BindAddr => {
            format!("# {key} is not set: listens on {}\n", config.client.listen)
        }
        None if option.id == OptionId::PeerBindAddr => {
            format!("# {key} is not set: listens on {}\n", config.peer.listen)
        }
        None if option.section == Section::Ignored => String::new(),
        None => format!("# {key} is not set\n"),
    }
}

/// Format a valid value as TOML.
fn format_value(kind: Kind, text: &str) -> String {
    match kind {
        Kind::Bool => values::parse_bool(text).unwrap_or_default().to_string(),
        Kind::Number => match (values::parse_count(text), text.parse::<f64>()) {
            (Ok(number), _) => number.to_string(),
            (Err(_), Ok(number)) => number.to_string(),
            (Err(_), Err(_)) => format_text(text),
        },
        Kind::List => {
            let items = text
                .split(',')
                .map(str::trim)
                .filter(|item| !item.is_empty());
            format!("[{}]", Vec::from_iter(items.map(format_text)).join(", "))
        }
        Kind::Text => format_text(text),
    }
}

/// Formats a TOML string on one line, so that no part of it looks like a comment or a variable.
fn format_text(text: &str) -> String {
    if !text.contains('\n') {
        return Value::String(String::from(text)).to_string();
    }

    let mut escaped = String::new();
    for character in text.chars() {
        if character.is_control() || matches!(character, '"' | '\\') {
            let _ = write!(escaped, "\\u{:04X}", u32::from(character));
        } else {
            escaped.push(character);
        }
    }
    format!("\"{escaped}\"")
}
