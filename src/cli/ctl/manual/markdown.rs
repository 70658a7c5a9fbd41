//! `etcdctl man --markdown`: the generated parts of the manual's reference, from the same tables as the man pages.
//!
//! `tests/docs/reference` puts each part below the introduction of its page.

use std::fs;
use std::io;
use std::path::Path;

use clap::{Arg, Command};

use oxetcd_base::metrics::{ETCD_TABLE, HOOK_TABLE, Metric, TABLE};
use oxetcd_site::SettingGroup;
use oxetcd_system::config::summary::to_text;
use oxetcd_system::config::table::help::list_etcd3_outcomes;
use oxetcd_system::config::table::{DISCOVERY_OPTIONS, ETCD_OPTIONS, Form, OptionSpec, Section};

use super::description::describe;
use super::man_files;
use crate::frame::global;
use crate::frame::mode::Mode;

/// Writes one file for each page, and returns their number.
pub(super) fn write_all(directory: &Path) -> io::Result<usize> {
    let pages = [
        ("commands", format_commands()),
        ("options", format_options()),
        ("settings", format_settings()),
        (
            "cloud-config-keys",
            format_groups(oxetcd_cloudinit::keys::list_keys()),
        ),
        ("metrics", format_metrics()),
    ];

    fs::create_dir_all(directory)?;
    for (name, text) in &pages {
        fs::write(directory.join(name).with_extension("md"), text)?;
    }
    Ok(pages.len())
}

fn format_commands() -> String {
    let etcdctl = crate::command(Mode::Own);
    let mut page = format!("\n## {}\n", global::HEADING);
    page += &format_arguments(etcdctl.get_arguments());

    for (heading, commands) in crate::groups(Mode::Own) {
        page += &format!("\n## {heading}\n");
        for command in commands {
            // Only the built copy of a command knows its full name and its usage.
            if let Some(built) = etcdctl.find_subcommand(command.get_name()) {
                page += &format_command(built, None);
            }
        }
    }

    page += "\n## Other programs\n";
    for mut program in [
        crate::keys::v3::etcdutl::command(),
        oxetcd_cloudinit::command::command(),
    ] {
        program.build();
        page += &format_command(&program, None);
    }
    page
}

/// Formats a command and its subcommands. A hidden command gives no text.
fn format_command(command: &Command, parent: Option<&Command>) -> String {
    if command.is_hide_set() || command.get_name() == "help" {
        return String::new();
    }

    let name = command.get_bin_name().unwrap_or(command.get_name());
    let usage = command.clone().render_usage().to_string();
    let own_arguments = command
        .get_arguments()
        .filter(|argument| argument.get_help_heading() != Some(global::HEADING))
        .filter(|argument| !parent.is_some_and(|parent| is_inherited(argument, parent)));

    // Leave out the notes that a subcommand repeats.
    let notes = command.get_after_help().filter(|notes| {
        let mut subcommands = command.get_subcommands();
        !subcommands.any(|inner| !inner.is_hide_set() && inner.get_after_help() == Some(notes))
    });
    let notes = notes.map(ToString::to_string);

    let mut text = format!("\n### {name}\n");
    text += &format_paragraphs(&describe(command));
    text += &format_block(&usage);
    text += &format_arguments(own_arguments);
    text += &format_paragraphs(&notes.unwrap_or_default());
    for subcommand in command.get_subcommands() {
        text += &format_command(subcommand, Some(command));
    }
    text
}

/// Returns whether a subcommand has this argument only because `parent` passes it on.
fn is_inherited(argument: &Arg, parent: &Command) -> bool {
    // Compare the help too, because a subcommand may give the name a meaning of its own.
    parent.get_arguments().any(|passed| {
        let is_same =
            passed.get_id() == argument.get_id() && passed.get_help() == argument.get_help();
        passed.is_global_set() && is_same
    })
}

fn format_arguments<'a>(arguments: impl Iterator<Item = &'a Arg>) -> String {
    let rows = arguments
        .filter(|argument| !argument.is_hide_set() && argument.get_id() != "help")
        .map(|argument| [format_spellings(argument), describe_argument(argument)]);
    format_table(["argument", "meaning"], rows)
}

fn format_spellings(argument: &Arg) -> String {
    let mut spellings = Vec::new();
    if let (Some(short), Some(_)) = (argument.get_short(), argument.get_long()) {
        spellings.push(format!("-{short}"));
    }
    spellings.push(argument.to_string());
    for alias in argument.get_visible_aliases().unwrap_or_default() {
        spellings.push(format!("--{alias}"));
    }
    format_code(spellings)
}

fn describe_argument(argument: &Arg) -> String {
    let help = argument.get_long_help().or(argument.get_help());
    let mut text = escape(&to_text(help));

    if argument.get_action().takes_values() {
        let values = argument.get_possible_values();
        let shown = values.iter().filter(|value| !value.is_hide_set());
        let names = format_code(shown.map(|value| value.get_name()));
        if !names.is_empty() && !argument.is_hide_possible_values_set() {
            text += &format!(" Values: {names}.");
        }
        if let Some(default) = argument.get_default_values().first() {
            text += &format!(" Default: `{}`.", default.to_string_lossy());
        }
    }
    if let Some(variable) = argument.get_env() {
        text += &format!(" Variable: `{}`.", variable.to_string_lossy());
    }
    text
}

fn format_options() -> String {
    let mut page = String::new();
    for section in Section::ALL {
        let options = ETCD_OPTIONS
            .iter()
            .filter(|option| option.section == section);
        page += &format_option_table(section.title(), options);
    }

    let rows = list_etcd3_outcomes()
        .into_iter()
        .map(|(names, outcome, note)| [format_code(names), outcome.to_owned(), escape(&note)]);
    page += "\n## Options of etcd 3\n";
    page += &format_table(["options", "outcome", "note"], rows);

    page += &format_option_table("Options of etcd-discovery", DISCOVERY_OPTIONS.iter());
    page
}

fn format_option_table<'a>(heading: &str, options: impl Iterator<Item = &'a OptionSpec>) -> String {
    let rows = options.map(|option| {
        let flag = match option.form {
            Form::Switch => option.flag(),
            Form::Value(placeholder) => format!("{} {placeholder}", option.flag()),
        };
        [
            format_code([flag]),
            format_code(option.variables.first()),
            format_code(option.default),
            escape(option.help),
        ]
    });

    let table = format_table(["flag", "variable", "default", "meaning"], rows);
    format!("\n## {heading}\n{table}")
}

fn format_settings() -> String {
    let groups = oxetcd_site::list_settings()
        .into_iter()
        .chain(man_files::list_hook_settings());
    format_groups(groups)
}

fn format_groups(groups: impl IntoIterator<Item = SettingGroup>) -> String {
    let mut page = String::new();
    for (heading, settings) in groups {
        let rows = settings
            .into_iter()
            .map(|(name, help)| [format_code([name]), escape(&help)]);
        page += &format!("\n## {heading}\n");
        page += &format_table(["setting", "meaning"], rows);
    }
    page
}

fn format_metrics() -> String {
    let tables: [(&str, &[Metric]); 3] = [
        ("Members", TABLE),
        ("Hooks and backups", HOOK_TABLE),
        ("Other metrics of etcd", ETCD_TABLE),
    ];

    let mut page = String::new();
    for (heading, metrics) in tables {
        let rows = metrics.iter().map(|metric| {
            [
                format_code([metric.name]),
                metric.kind.name().to_owned(),
                format_code(metric.labels),
                escape(metric.help),
            ]
        });
        page += &format!("\n## {heading}\n");
        page += &format_table(["name", "type", "labels", "meaning"], rows);
    }
    page
}

/// Formats a table whose cells are Markdown. A table without rows gives no text.
fn format_table<const N: usize>(
    columns: [&str; N],
    rows: impl Iterator<Item = [String; N]>,
) -> String {
    let mut body = String::new();
    for row in rows {
        let cells = row.map(|cell| cell.replace('|', "\\|").replace('\n', " "));
        body += &format!("| {} |\n", cells.join(" | "));
    }

    if body.is_empty() {
        return body;
    }
    format!(
        "\n| {} |\n|{}\n{body}",
        columns.join(" | "),
        "---|".repeat(N)
    )
}

/// Formats help text. Examples and indented paragraphs keep their layout.
fn format_paragraphs(help: &str) -> String {
    let mut text = String::new();
    for paragraph in help.split("\n\n").filter(|part| !part.trim().is_empty()) {
        let is_indented = paragraph.lines().any(|line| line.starts_with("  "));
        if is_indented || paragraph.starts_with("Example") {
            text += &format_block(paragraph);
        } else {
            text += &format!("\n{}\n", escape(paragraph.trim()));
        }
    }
    text
}

fn format_block(text: &str) -> String {
    format!("\n```text\n{}\n```\n", text.trim_end())
}

/// Formats each item as inline code, with commas between them.
fn format_code(items: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    let spans = items.into_iter().map(|item| format!("`{}`", item.as_ref()));
    Vec::from_iter(spans).join(", ")
}

/// Escapes the characters that Markdown would read as markup, except in inline code.
fn escape(text: &str) -> String {
    let mut escaped = String::new();
    let mut is_in_code = false;
    for character in text.chars() {
        if character == '`' {
            is_in_code = !is_in_code;
        } else if !is_in_code && matches!(character, '\\' | '*' | '<' | '~') {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn help_text_stays_text_in_a_table() {
        let row = [format_code(["a|b"]), escape("<KEY> or `/a/*`,\nnot *.")];
        assert_eq!(
            format_table(["flag", "meaning"], [row].into_iter()),
            "\n| flag | meaning |\n|---|---|\n| `a\\|b` | \\<KEY> or `/a/*`, not \\*. |\n"
        );
    }
}
