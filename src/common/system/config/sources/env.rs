//! The environment: `ETCD_*` variables and the host name.

use std::collections::BTreeMap;
use std::ffi::OsString;

use oxetcd_base::util::nearest::nearest;

use super::Dialect;
use super::dialect::find_similar;
use super::layer::Layer;
use super::protection;
use super::unknown::Unknown;
use crate::config::errors::ConfigError;
use crate::config::origin::Source;
use crate::config::table::{DISCOVERY_OPTIONS, ETCD_OPTIONS, OptionSpec, deprecated};

/// An environment, by name.
pub type Variables = BTreeMap<String, OsString>;

/// The prefix of all variables.
const PREFIX: &str = "ETCD_";

/// The variables of a command run on changes (`etcdctl exec-watch`, hooks). Such a command may start etcd, so
/// they are not reported as unknown.
pub const CHANGE_VARIABLES: [&str; 9] = [
    "ETCD_CLUSTER_ID",
    "ETCD_HOOK_NAME",
    "ETCD_WATCH_ACTION",
    "ETCD_WATCH_DIR",
    "ETCD_WATCH_KEY",
    "ETCD_WATCH_MODIFIED_INDEX",
    "ETCD_WATCH_PREV_VALUE",
    "ETCD_WATCH_TTL",
    "ETCD_WATCH_VALUE",
];

/// Read the variables of `etcd`; `lookup` returns the value of one. A blank value counts as not set, as in 0.4.
///
/// # Errors
///
/// [`ConfigError::NotUtf8`]: a value is not UTF-8.
pub(crate) fn read(lookup: impl Fn(&str) -> Option<OsString>) -> Result<Layer, ConfigError> {
    read_as(Dialect::Own, lookup)
}

/// Reads the variables as [`read`] does, with the options of etcd that `dialect` has.
pub(crate) fn read_as(
    dialect: Dialect,
    lookup: impl Fn(&str) -> Option<OsString>,
) -> Result<Layer, ConfigError> {
    let mut layer = Layer::default();
    for (variable, current) in deprecated::VARIABLES {
        if let Some(option) = find_option(current)
            && read_variable(&mut layer, option, variable, &lookup)?
        {
            layer.note(deprecated::note(variable, current));
        }
    }
    read_variables(&mut layer, ETCD_OPTIONS, &lookup)?;
    for option in dialect.options() {
        let variable = option.variable();
        if let Some(text) = lookup(&variable) {
            layer.set_etcd(
                option.name,
                Source::Variable(variable),
                &text.to_string_lossy(),
            );
        }
    }
    Ok(layer)
}

/// Returns the environment of this process.
pub fn current() -> Variables {
    let named = |(name, value): (OsString, _)| Some((name.into_string().ok()?, value));
    std::env::vars_os().filter_map(named).collect()
}

/// Reads the variables of `etcd` from a whole environment, with warnings about unknown ones.
pub(crate) fn read_all(variables: &Variables, dialect: Dialect) -> Result<Layer, ConfigError> {
    let mut layer = read_as(dialect, |name| variables.get(name).cloned())?;
    for (name, value) in variables {
        report_unknown(
            &mut layer,
            dialect,
            &Source::Variable(name.clone()),
            name,
            &value.to_string_lossy(),
        )?;
    }
    Ok(layer)
}

/// Adds a warning if a variable is unknown, or fails if it also asks for protection.
pub(crate) fn report_unknown(
    layer: &mut Layer,
    dialect: Dialect,
    source: &Source,
    name: &str,
    value: &str,
) -> Result<(), ConfigError> {
    let Some(short) = name
        .get(PREFIX.len()..)
        .filter(|_| dialect.find_variable(name).is_none())
    else {
        return Ok(());
    };
    check_protection(PREFIX, source, name, value)?;
    protection::check_prefix(source, name, value)?;
    for mut unknown in find_unknown([name.to_owned()]) {
        let similar = find_similar(short).filter(|_| dialect == Dialect::Etcd3);
        if let Some((similar, is_decisive)) = similar {
            protection::check_similar(source, short, value)?;
            unknown = Unknown {
                message: format!(
                    "{name}: unknown option, ignored; did you mean {}?",
                    similar.variable()
                ),
                is_misspelled: is_decisive || unknown.is_misspelled,
            };
        }
        unknown.message = unknown.message.replacen(name, &source.to_string(), 1);
        if similar.is_some_and(|(_, is_decisive)| !is_decisive) {
            layer.add_harmless(unknown.message.clone());
        }
        layer.add_unknown(unknown, name, value);
    }
    Ok(())
}

/// Fails for a variable with this prefix, in any case, that no program knows and that asks for protection.
pub(crate) fn check_protection(
    prefix: &str,
    source: &Source,
    name: &str,
    value: &str,
) -> Result<(), ConfigError> {
    let is_known = || {
        let mut options = ETCD_OPTIONS.iter().chain(DISCOVERY_OPTIONS);
        options.any(|option| option.variables.contains(&name))
            || Dialect::Own.find_variable(name).is_some()
    };
    match name.split_at_checked(prefix.len()) {
        Some((start, short)) if start.eq_ignore_ascii_case(prefix) && !is_known() => {
            protection::check(source, short, value)
        }
        _ => Ok(()),
    }
}

/// Read the variables of a table of options.
///
/// # Errors
///
/// [`ConfigError::NotUtf8`]: a value is not UTF-8.
pub(crate) fn read_table(
    options: &[OptionSpec],
    lookup: impl Fn(&str) -> Option<OsString>,
) -> Result<Layer, ConfigError> {
    let mut layer = Layer::default();
    read_variables(&mut layer, options, &lookup)?;
    Ok(layer)
}

fn read_variables(
    layer: &mut Layer,
    options: &[OptionSpec],
    lookup: impl Fn(&str) -> Option<OsString>,
) -> Result<(), ConfigError> {
    for option in options {
        for variable in option.variables.iter().rev() {
            read_variable(layer, option, variable, &lookup)?;
        }
    }
    Ok(())
}

/// Set an option from a variable; false if the variable is not set or blank.
fn read_variable(
    layer: &mut Layer,
    option: &OptionSpec,
    variable: &str,
    lookup: impl Fn(&str) -> Option<OsString>,
) -> Result<bool, ConfigError> {
    let Some(text) = lookup(variable) else {
        return Ok(false);
    };
    let source = Source::Variable(String::from(variable));
    let Ok(text) = text.into_string() else {
        return Err(ConfigError::NotUtf8(source));
    };
    let text = text.trim();
    if !text.is_empty() {
        layer.set(option.id, source, String::from(text));
    }
    Ok(!text.is_empty())
}

/// The names that have the prefix of our variables and are not among them.
pub fn find_unknown(names: impl IntoIterator<Item = String>) -> Vec<Unknown> {
    let known = || {
        ETCD_OPTIONS
            .iter()
            .flat_map(|option| option.variables)
            .copied()
    };
    let mut unknown: Vec<Unknown> = names
        .into_iter()
        .filter(|name| name.starts_with(PREFIX) && !CHANGE_VARIABLES.contains(&name.as_str()))
        .filter(|name| Dialect::Own.find_variable(name).is_none())
        .filter(|name| {
            known()
                .chain(deprecated::VARIABLES.iter().map(|(old, _)| *old))
                .all(|one| one != name)
        })
        .map(|name| {
            let short = name.trim_prefix(PREFIX);
            let shorts = known().filter_map(|one| one.strip_prefix(PREFIX));
            let near = nearest(short, shorts).map(|near| format!("{PREFIX}{near}"));
            Unknown::new(&name, short, near.as_deref())
        })
        .collect();
    unknown.sort();
    unknown
}

fn find_option(variable: &str) -> Option<&'static OptionSpec> {
    ETCD_OPTIONS
        .iter()
        .find(|option| option.variables.contains(&variable))
}

/// The host name, or the machine id of a host that has the name of every new host; none if both are not set.
pub fn hostname() -> Option<String> {
    let is_set = |name: &String| !name.is_empty() && name != "(none)";
    let read =
        |path: &str| Some(std::fs::read_to_string(path).ok()?.trim().to_owned()).filter(is_set);
    // Not from /proc/sys, which the unit hides.
    let name = nix::unistd::gethostname()
        .ok()
        .and_then(|name| name.into_string().ok());
    let name = name.filter(is_set).or_else(|| read("/etc/hostname"));
    let is_own = |name: &String| !matches!(name.as_str(), "localhost" | "localhost.localdomain");
    name.clone()
        .filter(is_own)
        .or_else(|| read("/etc/machine-id"))
        .or(name)
}
