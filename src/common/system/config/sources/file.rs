//! The configuration file: TOML, with `[peer]` and `[cluster]`.

use std::ffi::OsString;
use std::io::ErrorKind;
use std::path::Path;

use toml::Spanned;
use toml::de::{DeString, DeTable, DeValue};

use oxetcd_base::util::duration;
use oxetcd_base::util::nearest::nearest;
use oxetcd_base::util::redact::{self, excerpt};
use oxetcd_base::util::user_file::{self, SIZE_MAX};

use super::env;
use super::layer::Layer;
use super::protection;
use super::toml_strings::StringTracker;
use super::unknown::Unknown;
use super::variable_line;
use super::{Dialect, FileFaults};
use crate::config::errors::{ConfigError, FileError};
use crate::config::origin::Source;
use crate::config::table::{ETCD_OPTIONS, FileKey, Kind, OptionId, OptionSpec, deprecated, etcd3};

/// The configuration file that is read by default, if it exists.
pub const SYSTEM_PATH: &str = "/etc/etcd/etcd.conf";

/// Maximum number of warnings about a file; one with more is not a configuration of etcd.
const WARNINGS_MAX: usize = 100;

/// Read the file at `path`. Unknown keys are warnings in the layer.
///
/// # Errors
///
/// - [`ConfigError::File`]: the file cannot be read, is too long, or is not UTF-8.
/// - Those of [`parse`].
pub(crate) fn read(
    path: &str,
    dialect: Dialect,
    faults: &mut FileFaults<'_>,
) -> Result<Layer, ConfigError> {
    parse_as(dialect, path, &read_text(path)?, faults)
}

/// Reads the text of a configuration file.
pub(super) fn read_text(path: &str) -> Result<String, ConfigError> {
    user_file::read(Path::new(path), SIZE_MAX).map_err(|error| ConfigError::File {
        path: String::from(path),
        why: if error.kind() == ErrorKind::FileTooLarge {
            FileError::TooLong(SIZE_MAX)
        } else {
            error.into()
        },
    })
}

/// Read the file at [`SYSTEM_PATH`]; an empty layer if it does not exist.
///
/// # Errors
///
/// The same as for [`read`].
pub(crate) fn read_system(
    dialect: Dialect,
    faults: &mut FileFaults<'_>,
) -> Result<Layer, ConfigError> {
    // A broken link or a closed directory is an error: the file may ask for protection.
    match Path::new(SYSTEM_PATH).symlink_metadata() {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Layer::default()),
        _ => read(SYSTEM_PATH, dialect, faults),
    }
}

/// Parse `text`, the content of the file at `path`.
///
/// # Errors
///
/// - [`ConfigError::Syntax`]: the text is not valid TOML.
/// - [`ConfigError::Invalid`]: a value has the wrong type.
pub fn parse(path: &str, text: &str) -> Result<Layer, ConfigError> {
    parse_as(Dialect::Own, path, text, &mut FileFaults::Fail)
}

fn parse_as(
    dialect: Dialect,
    path: &str,
    text: &str,
    faults: &mut FileFaults<'_>,
) -> Result<Layer, ConfigError> {
    let mut layer = Layer::default();
    let text = &read_variables(
        dialect,
        path,
        &variable_line::join_lines(text),
        &mut layer,
        faults,
    )?;
    let table = DeTable::parse(text).map_err(|error| {
        let (line, column) = find_position(text, error.span().map_or(0, |span| span.start));
        let is_yaml = |line: &str| {
            line.split_once(':')
                .is_some_and(|(key, _)| etcd3::find(key).is_some())
        };
        ConfigError::Syntax {
            path: String::from(path),
            line,
            column,
            message: match find_unquoted(text, line) {
                _ if text.contains('\r') => {
                    String::from("a line ends in CR alone; save the file with LF or CRLF")
                }
                _ if text.lines().any(is_yaml) => {
                    String::from("this is etcd's YAML, not TOML: name it with -config-file")
                }
                Some(value) => format!("text must be in quotes: \"{}\"", excerpt(value)),
                // The message of the parser can have several lines.
                None => error
                    .message()
                    .split_whitespace()
                    .collect::<Vec<_>>()
                    .join(" "),
            },
        }
    })?;
    let mut parser = Parser { path, text, layer };
    for (key, value) in table.get_ref() {
        let section = SECTIONS.iter().find(|name| **name == *key.get_ref());
        match (section, value.get_ref()) {
            (Some(section), DeValue::Table(table)) => {
                for (key, value) in table {
                    faults.check(parser.set(Some(section), key, value))?;
                }
            }
            _ => faults.check(parser.set(None, key, value))?,
        }
    }
    Ok(parser.layer)
}

/// Set the options of lines such as `ETCD_ADDR="10.0.0.1:4001"`, as in the file of that name in Fedora, and return the
/// text with empty lines in their place.
fn read_variables(
    dialect: Dialect,
    path: &str,
    text: &str,
    layer: &mut Layer,
    faults: &mut FileFaults<'_>,
) -> Result<String, ConfigError> {
    let mut rest = String::with_capacity(text.len());
    let mut strings = StringTracker::default();
    for (index, line) in text.split_inclusive('\n').enumerate() {
        let is_in_string = strings.is_in_string();
        if !is_in_string && dialect == Dialect::Etcd3 && is_left_by_etcd(line) {
            rest.push('\n');
            continue;
        }

        let assignment = variable_line::parse(line).filter(|(name, _)| name.starts_with("ETCD_"));
        let (Some((name, value)), false) = (assignment, is_in_string) else {
            strings.read_line(line);
            rest.push_str(line);
            continue;
        };
        rest.push('\n');
        let name = &excerpt(name);
        let value = match value {
            Ok(value) => value,
            Err(problem) => {
                let error = line_error(path, index + 1, format!("{name}: {problem}"));
                faults.check(Err(error))?;
                continue;
            }
        };
        check_warnings(layer, path, index + 1)?;
        let source = Source::File {
            path: String::from(path),
            line: index + 1,
            key: String::from(name),
        };
        let lookup = |variable: &str| (variable == name).then(|| OsString::from(value));
        let Ok(found) = env::read(lookup) else {
            continue;
        };
        let keys: Vec<OptionId> = found.keys().collect();
        for key in &keys {
            layer.set(*key, source.clone(), String::from(value.trim()));
        }
        if let Some(honoured) = dialect.find_variable(name) {
            layer.set_etcd(honoured.name, source, value);
        } else if keys.is_empty() && !value.trim().is_empty() {
            faults.check(env::report_unknown(layer, dialect, &source, name, value))?;
        }
    }
    Ok(rest)
}

/// Tells whether a line is one that environment files of etcd have besides its options: the heading `[proxy]`, which is not
/// our option of that name, or a variable of `etcdctl` or of Go.
fn is_left_by_etcd(line: &str) -> bool {
    let is_foreign = |name: &str| name.starts_with("ETCDCTL_") || name.starts_with("GO");
    line.trim() == "[proxy]" || variable_line::parse(line).is_some_and(|(name, _)| is_foreign(name))
}

pub(super) fn check_warnings(layer: &Layer, path: &str, line: usize) -> Result<(), ConfigError> {
    if layer.notes().len() <= WARNINGS_MAX {
        return Ok(());
    }
    let message =
        format!("more than {WARNINGS_MAX} unknown options; etcd -help lists the known ones");
    Err(line_error(path, line, message))
}

pub(super) fn line_error(path: &str, line: usize, message: String) -> ConfigError {
    ConfigError::Syntax {
        path: String::from(path),
        line,
        column: 1,
        message,
    }
}

/// The valid sections.
const SECTIONS: [&str; 2] = ["peer", "cluster"];

struct Parser<'a> {
    path: &'a str,
    text: &'a str,
    layer: Layer,
}

impl Parser<'_> {
    fn set(
        &mut self,
        section: Option<&'static str>,
        key: &Spanned<DeString<'_>>,
        value: &Spanned<DeValue<'_>>,
    ) -> Result<(), ConfigError> {
        let file_key = FileKey {
            section,
            key: excerpt(key.get_ref()),
        };
        let (line, _) = find_position(self.text, key.span().start);
        check_warnings(&self.layer, self.path, line)?;
        let source = Source::File {
            path: String::from(self.path),
            line,
            key: file_key.to_string(),
        };
        let option = match find_option(&file_key) {
            Some(option) => option,
            None => match find_old_option(&file_key) {
                Some((option, current)) => {
                    self.layer
                        .note(deprecated::note(&source.to_string(), &current.to_string()));
                    option
                }
                None => return self.set_other(source, &file_key, value.get_ref()),
            },
        };
        let has_unit =
            option.form.is_duration() && value.get_ref().as_str().is_some_and(duration::has_unit);
        let kind = if has_unit {
            Kind::Text
        } else {
            option.form.kind()
        };
        let text =
            to_text(kind, value.get_ref()).map_err(|(shown, expected)| ConfigError::Invalid {
                source: source.clone(),
                value: shown,
                what: String::from("has the wrong type"),
                expected,
            })?;
        // An empty key of a sample file does not undo a variable in the same file.
        if !text.is_empty() || !self.layer.has_value(option.id) {
            self.layer.set(option.id, source, text);
        }
        Ok(())
    }

    /// Handles a key that is not in the table of options.
    fn set_other(
        &mut self,
        source: Source,
        key: &FileKey,
        value: &DeValue<'_>,
    ) -> Result<(), ConfigError> {
        let name = match key.section {
            Some(section) => format!("{section}_{}", key.key),
            None => key.key.clone(),
        };
        if let Some(honoured) = Dialect::Own.find_flag(&name) {
            if matches!(value, DeValue::Array(_) | DeValue::Table(_)) {
                return Err(ConfigError::Invalid {
                    source,
                    value: show(value),
                    what: String::from("has the wrong type"),
                    expected: "one value",
                });
            }
            self.layer.set_etcd(honoured.name, source, &show(value));
            return Ok(());
        }
        protection::check_prefix(&source, &key.key, &show(value))?;
        check_protection(&source, &name, value)?;
        check_protection(&source, &key.key, value)?;
        self.layer
            .add_unknown(describe_unknown(&source, key), &name, &show(value));
        Ok(())
    }
}

/// Fails if an unknown key, or one below it, asks for protection.
fn check_protection(source: &Source, name: &str, value: &DeValue<'_>) -> Result<(), ConfigError> {
    protection::check(source, name, &show(value))?;
    let mut below: Vec<_> = list_nested(value);
    for _ in 0..WARNINGS_MAX {
        let Some((name, value)) = below.pop() else {
            return Ok(());
        };
        protection::check(source, name, &show(value))?;
        below.extend(list_nested(value));
    }
    Err(ConfigError::Invalid {
        source: source.clone(),
        value: name.to_owned(),
        what: format!("has {WARNINGS_MAX} or more unknown options"),
        expected: "the options that -help lists",
    })
}

/// Returns the entries of a table, or of the tables in an array.
fn list_nested<'v, 't>(value: &'v DeValue<'t>) -> Vec<(&'v str, &'v DeValue<'t>)> {
    if let DeValue::Array(items) = value {
        return items
            .iter()
            .flat_map(|item| list_nested(item.get_ref()))
            .collect();
    }
    let entries = value.as_table().into_iter().flatten();
    entries
        .map(|(key, value)| (key.get_ref().as_ref(), value.get_ref()))
        .collect()
}

/// Convert a value to the text of a flag.
///
/// # Errors
///
/// The value has another type: the value as text, and the expected type.
fn to_text(kind: Kind, value: &DeValue<'_>) -> Result<String, (String, &'static str)> {
    match (kind, value) {
        (Kind::Bool, DeValue::Boolean(value)) => Ok(value.to_string()),
        (Kind::Bool, other) => Err((show(other), "true or false, without quotes")),
        (Kind::Number, DeValue::Integer(number)) if number.radix() == 10 => {
            Ok(number.as_str().to_owned())
        }
        (Kind::Number, DeValue::Float(number)) => Ok(number.as_str().to_owned()),
        (Kind::Number, other) => Err((show(other), "a number, without quotes")),
        (Kind::Text | Kind::List, DeValue::String(text)) => Ok(text.to_string()),
        (Kind::List, DeValue::Array(items)) => {
            const EXPECTED: &str = "an array of quoted strings";
            let texts = items.iter().map(|item| match item.get_ref() {
                DeValue::String(text) => Ok(text.as_ref()),
                DeValue::Integer(_)
                | DeValue::Float(_)
                | DeValue::Boolean(_)
                | DeValue::Datetime(_)
                | DeValue::Array(_)
                | DeValue::Table(_) => Err((show(item.get_ref()), EXPECTED)),
            });
            Ok(texts.collect::<Result<Vec<_>, _>>()?.join(","))
        }
        (Kind::List, other) => Err((
            show(other),
            "an array of quoted strings, or one quoted string",
        )),
        (Kind::Text, other) => Err((show(other), "a quoted string")),
    }
}

/// A value as text, for an error message.
fn show(value: &DeValue<'_>) -> String {
    match value {
        DeValue::String(text) => text.to_string(),
        DeValue::Integer(number) => number.to_string(),
        DeValue::Float(number) => number.to_string(),
        DeValue::Boolean(value) => value.to_string(),
        DeValue::Datetime(time) => time.to_string(),
        DeValue::Array(_) => String::from("[...]"),
        DeValue::Table(_) => String::from("{...}"),
    }
}

fn find_option(key: &FileKey) -> Option<&'static OptionSpec> {
    ETCD_OPTIONS
        .iter()
        .find(|option| option.file_keys().contains(key))
}

/// The option with this deprecated key, and its current key.
fn find_old_option(key: &FileKey) -> Option<(&'static OptionSpec, FileKey)> {
    let (_, current) = deprecated::VARIABLES
        .iter()
        .find(|(old, _)| FileKey::from_variable(old) == *key)?;
    let current = FileKey::from_variable(current);
    Some((find_option(&current)?, current))
}

/// The warning about an unknown key.
fn describe_unknown(source: &Source, key: &FileKey) -> Unknown {
    let known: Vec<FileKey> = ETCD_OPTIONS
        .iter()
        .flat_map(OptionSpec::file_keys)
        .collect();
    // The same key in another section is more likely than a misspelled one.
    let in_other_section = known.iter().find(|one| one.key == key.key).or_else(|| {
        let flat = |one: &FileKey| one.section.map(|section| format!("{section}_{}", one.key));
        known
            .iter()
            .find(|one| flat(one).as_ref() == Some(&key.key))
    });
    let meant = in_other_section.or_else(|| {
        let here = known.iter().filter(|one| one.section == key.section);
        let near = nearest(&key.key, here.map(|one| one.key.as_str()))?;
        known
            .iter()
            .find(|one| one.section == key.section && one.key == near)
    });
    let meant = meant.map(FileKey::to_string);
    Unknown::new(&source.to_string(), &key.key, meant.as_deref())
}

/// The line and column of a byte, both from 1.
fn find_position(text: &str, offset: usize) -> (usize, usize) {
    let before = text.get(..offset).unwrap_or(text);
    let line_start = before.rfind('\n').map_or(0, |at| at + 1);
    let line = before.matches('\n').count() + 1;
    (line, before[line_start..].chars().count() + 1)
}

/// The text after the equals sign in this line, counted from 1, if it has no quotes and is not a value of TOML.
fn find_unquoted(text: &str, line: usize) -> Option<&str> {
    let (key, value) = text.lines().nth(line.checked_sub(1)?)?.split_once('=')?;
    let value = value.split('#').next()?.trim();
    let is_text = value.starts_with(|first: char| first.is_ascii_alphabetic() || first == '/')
        || duration::parse(value).is_ok();
    (is_text && !matches!(value, "true" | "false" | "inf" | "nan") && !value.contains('"'))
        .then_some(if redact::is_secret_name(key) {
            "..."
        } else {
            value
        })
}
