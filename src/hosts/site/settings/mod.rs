//! The settings of `site.yaml` and `service.yaml`. The parser, the JSON Schemas, the plain copies in a
//! hook and their names in the history follow from these tables, and a test compares the reference with them.

pub(crate) mod document;
pub(crate) mod reference;
pub(crate) mod schema;

use std::num::NonZeroU32;
use std::time::Duration;

use oxetcd_base::access::hosts::check_name;
use oxetcd_base::access::site_layout::is_valid_name;
use oxetcd_base::util::duration;
use oxetcd_base::yaml::report::quoted;
use oxetcd_base::yaml::scalar::parse_bool;
use oxetcd_fleet::rollout::AtOnce;
use oxetcd_hookfile::schema::site::is_package_name;
use oxetcd_hookfile::schema::template::{has_template, parse_mode};
use oxetcd_hookfile::schema::unit_action::to_unit_name;
use oxetcd_template::quote::is_name;
use oxetcd_template::site::is_reserved;

use crate::checks::{Check, RETIRED_CHECKS};

pub const NAME_RULE: &str =
    "a name of up to 30 lower-case letters, digits, - and _ that begins with a letter";

const TIME_MAX: Duration = Duration::from_secs(24 * 3600);

const SECONDS_MAX: u64 = 300;

const PATTERN_BYTES_MAX: usize = 1024;

pub(super) struct Setting {
    pub(super) name: &'static str,
    pub(super) shape: Shape,
    pub(super) help: &'static str,
    /// Where the generated hook has the value. `None` if the hook does not have it as it is written.
    pub(super) slot: Option<Slot>,
}

/// The place of a setting's value in the generated hook.
#[derive(Clone, Copy)]
pub(super) enum Slot {
    /// The setting of the same name in the hook, or for a path in its item of `files`.
    Same,
    /// The hook's setting of this other name.
    Renamed(&'static str),
    /// The setting of the same name below `site`.
    Site,
}

#[derive(Clone, Copy)]
pub(super) enum Shape {
    Scalar(Kind),
    /// A scalar, or a mapping with these settings.
    ScalarOrTable(Kind, &'static [Setting]),
    /// A mapping of the names of HTTP headers to their values.
    Headers,
    List(Kind),
    /// One scalar or a list of them. Unlike in a `List`, each may use variables.
    Values(Kind),
    /// A mapping of host names to addresses.
    Addresses,
    /// A list of host names, or a mapping of them to optional addresses.
    Hosts,
    Variables,
    /// A mapping whose values each have these settings.
    Sections(&'static [Setting]),
}

/// The type of a scalar.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Name,
    Group,
    Host,
    Role,
    Variable,
    Command,
    Package,
    Unit,
    Port,
    PortOrOff,
    Pattern,
    SourcePath,
    Health,
    HttpPath,
    HeaderName,
    HeaderValue,
    Seconds,
    Timeout,
    Time,
    AtOnce,
    Minimum,
    Boolean,
    True,
    Reload,
    Drift,
    Path,
    Mode,
    Owner,
    Link,
    Check,
    Ignored,
}

pub(super) const SITE_REQUIRED: [&str; 3] = ["name", "members", "groups"];

pub(super) const SITE: &[Setting] = &[
    scalar("name", Kind::Name, "The site's name in the cluster."),
    setting(
        "members",
        Shape::Addresses,
        "The name and the address of each member.",
    ),
    scalar(
        "v3-port",
        Kind::PortOrOff,
        "The port of the members' v3 address, usually 2379, or off. site join applies it.",
    ),
    setting("groups", Shape::Sections(GROUP), "The groups, by name."),
    setting(
        "clients",
        Shape::Sections(CLIENT),
        "The programs that keep their own keys in the cluster, by name.",
    ),
    scalar(
        "checks",
        Kind::Ignored,
        "Has no effect, and can be removed.",
    ),
    setting(
        "allow",
        Shape::List(Kind::Check),
        "A list of checks that do not apply to the site.",
    ),
];

pub(super) const GROUP: &[Setting] = &[
    setting(
        "hosts",
        Shape::Hosts,
        "A list of host names, or a mapping of names to addresses.",
    ),
    setting(
        "children",
        Shape::List(Kind::Group),
        "A list of groups whose hosts also belong to this group.",
    ),
    scalar(
        "role",
        Kind::Role,
        "The role `SITE.NAME` of a join token, for hosts that boot later.",
    ),
    setting(
        "services",
        Shape::List(Kind::Name),
        "A list of the services that the group's hosts run.",
    ),
    setting("vars", Shape::Variables, "A mapping of variables."),
];

pub(super) const CLIENT: &[Setting] = &[
    setting(
        "read",
        Shape::List(Kind::Pattern),
        "A list of the keys that the client may read. A final `*` makes one a prefix.",
    ),
    setting(
        "write",
        Shape::List(Kind::Pattern),
        "A list of the keys that the client may read and write.",
    ),
    scalar(
        "certificate",
        Kind::SourcePath,
        "The file with the client's public certificate, relative to the site's directory.",
    ),
];

pub(super) const SERVICE: &[Setting] = &[
    setting(
        "packages",
        Shape::Values(Kind::Package),
        "The packages that apt or dnf installs if they are missing.",
    ).stored(Slot::Site),
    scalar(
        "prepare",
        Kind::Command,
        "An idempotent command that installs or fetches something.",
    ).stored(Slot::Same),
    scalar(
        "check",
        Kind::Command,
        "A command that must pass with the new files in place.",
    ).stored(Slot::Same),
    scalar(
        "before-start",
        Kind::Command,
        "An idempotent command that runs before the units, such as a migration.",
    ).stored(Slot::Site),
    setting(
        "restart",
        Shape::Values(Kind::Unit),
        "The systemd units to enable and restart after a change.",
    ),
    setting(
        "reload",
        Shape::Values(Kind::Unit),
        "The systemd units to enable and reload after a change.",
    ),
    scalar(
        "after-start",
        Kind::Command,
        "An idempotent command that runs after the units have started or reloaded.",
    ).stored(Slot::Site),
    scalar(
        "port",
        Kind::Port,
        "The TCP port at which other hosts reach the service.",
    ).stored(Slot::Site),
    setting(
        "health",
        Shape::ScalarOrTable(Kind::Health, HEALTH),
        "An HTTP path at the port, a command, or a mapping with the settings of a health check.",
    ),
    setting(
        "primary",
        Shape::ScalarOrTable(Kind::Health, HEALTH),
        "A check in the syntax of health that passes only on the primary, which then changes last and alone.",
    ),
    scalar(
        "health-timeout",
        Kind::Timeout,
        "The time that the service may need to become healthy (default: 30 s).",
    ).stored(Slot::Renamed("verify-timeout")),
    scalar(
        "healthy-for",
        Kind::Time,
        "The time for which each host must stay healthy (default: 10 s on the first host, and 1 s after a restart on the others).",
    ).stored(Slot::Same),
    scalar(
        "canary-healthy-for",
        Kind::Time,
        "The time for which the first host must stay healthy, in place of healthy-for.",
    ).stored(Slot::Site),
    scalar(
        "at-once",
        Kind::AtOnce,
        "The number or the percentage of hosts that change together after the first (default: 1).",
    ).stored(Slot::Site),
    scalar(
        "min-healthy",
        Kind::Minimum,
        "The number of instances that must stay healthy, or majority (default: 1).",
    ).stored(Slot::Same),
    scalar(
        "timeout",
        Kind::Timeout,
        "The time that the installation of packages and each command may take (default: 300 s; for packages, 300 s without progress).",
    ).stored(Slot::Same),
    setting(
        "after",
        Shape::List(Kind::Name),
        "A list of the services that must have passed before this one begins a change.",
    ),
    setting(
        "secrets",
        Shape::List(Kind::Variable),
        "A list of the secrets that the templates use.",
    ),
    setting(
        "files",
        Shape::Sections(PATH),
        "Settings of paths, by absolute path on the host.",
    ),
    scalar(
        "keep-links",
        Kind::Boolean,
        "Keeps the symbolic links in files/ as links, instead of copying their targets.",
    ),
    scalar(
        "overwrite",
        Kind::Boolean,
        "Allows replacing a differing file that the site has not written.",
    ).stored(Slot::Site),
    scalar(
        "drift",
        Kind::Drift,
        "With `report`, hosts keep another program's edits of the files (default: restore).",
    ).stored(Slot::Same),
    setting(
        "allow",
        Shape::List(Kind::Check),
        "A list of checks that do not apply to the service.",
    ),
];

pub(super) const HEALTH: &[Setting] = &[
    scalar(
        "path",
        Kind::HttpPath,
        "An HTTP path at the port, which must lead to a status of 2xx.",
    ),
    scalar(
        "command",
        Kind::Command,
        "A command that must succeed, in place of path.",
    ),
    setting(
        "headers",
        Shape::Headers,
        "A mapping of the request's headers, such as Host. A value may use a secret.",
    ),
    scalar(
        "timeout",
        Kind::Seconds,
        "The time that one check may take (default: 3 s).",
    ),
    scalar(
        "interval",
        Kind::Seconds,
        "The time between the checks of a healthy instance (default: about 3 s; 1 s for a path in primary).",
    ),
];

pub(super) const PATH: &[Setting] = &[
    scalar("mode", Kind::Mode, "The permissions, in quotes.").stored(Slot::Same),
    scalar("owner", Kind::Owner, "USER, USER:GROUP or :GROUP.").stored(Slot::Same),
    scalar("directory", Kind::True, "Makes the path a directory.").stored(Slot::Same),
    scalar("link", Kind::Link, "The target of a symbolic link.").stored(Slot::Same),
    scalar(
        "absent",
        Kind::True,
        "Removes a file, a link or an empty directory.",
    )
    .stored(Slot::Same),
    scalar(
        "on-change",
        Kind::Reload,
        "With `reload`, a change of only such paths reloads the units instead of restarting them.",
    ),
    setting(
        "allow",
        Shape::List(Kind::Check),
        "A list of checks that do not apply to the path.",
    ),
];

const fn setting(name: &'static str, shape: Shape, help: &'static str) -> Setting {
    Setting {
        name,
        shape,
        help,
        slot: None,
    }
}

const fn scalar(name: &'static str, kind: Kind, help: &'static str) -> Setting {
    setting(name, Shape::Scalar(kind), help)
}

impl Setting {
    const fn stored(self, slot: Slot) -> Self {
        Self {
            slot: Some(slot),
            ..self
        }
    }

    /// Returns the names that lead to the setting's value in the generated hook, if it has a slot.
    pub(super) fn to_path(&self) -> Option<Vec<&'static str>> {
        Some(match self.slot? {
            Slot::Same => vec![self.name],
            Slot::Renamed(name) => vec![name],
            Slot::Site => vec!["site", self.name],
        })
    }
}

impl Kind {
    /// Describes the valid values, for error messages.
    pub(super) fn describe(self) -> &'static str {
        match self {
            Self::Name => NAME_RULE,
            Self::Group => "one name of letters, digits, -, _ and .",
            Self::Host => "one host name of letters, digits, -, _ and .",
            Self::Role => {
                "the name of a role for hosts (SITE.NAME, but not SITE.apply, SITE.plan, SITE.host or SITE.client.NAME)"
            }
            Self::Variable => "a variable's name of letters, digits and _ that is not built in",
            Self::Command => "a shell command (use | for several lines)",
            Self::Package => {
                "the name of one package, such as nginx (for a version or a file, use `prepare`)"
            }
            Self::Unit => "the name of one systemd unit, such as nginx, or a list such as [a, b]",
            Self::Port => "a port from 1 to 65535",
            Self::PortOrOff => "a port from 1024 to 65535, or off",
            Self::Pattern => {
                "a key such as /db/leader or a prefix such as /db/*, without a variable, // or .., and with * only at its end"
            }
            Self::SourcePath => "a path inside the site's directory, such as clients/db.cert",
            Self::Health => {
                "an HTTP path such as /health, or a command such as `exec /opt/check --quick`"
            }
            Self::HttpPath => "an HTTP path such as /health",
            Self::HeaderName => {
                "a header's name such as Host, but not Content-Length or Transfer-Encoding"
            }
            Self::HeaderValue => "one line of text",
            Self::Seconds => "whole seconds or a duration such as 10s, from 1s to 5m",
            Self::Timeout => "seconds or a duration such as 2m, above 0 and at most 24h",
            Self::Time => "seconds or a duration such as 2m, at most 24h",
            Self::AtOnce => "a number of hosts, 1 or more, or a percentage from 1% to 100%",
            Self::Minimum => "majority, or a number of instances, 1 or more",
            Self::Boolean => "true or false",
            Self::True => "true",
            Self::Reload => "reload",
            Self::Drift => "restore or report",
            Self::Path => {
                "an absolute path such as /etc/shop.env, without a variable, //, .. or a final /"
            }
            Self::Mode => "octal permissions in quotes, such as \"0640\"",
            Self::Owner => "USER, USER:GROUP or :GROUP",
            Self::Link => "the path to which the link points, with variables as {{ name }}",
            Self::Check => {
                "the name of a check that can be allowed, as a message shows it in brackets"
            }
            Self::Ignored => "any text",
        }
    }

    /// Explains why [`Self::normalize`] has refused `text`.
    pub(super) fn explain(self, text: &str) -> String {
        let lacks_only_quotes = self.normalize(text, true).is_some();
        let found = if self == Self::HeaderValue {
            // Do not quote the value, which may be a credential.
            String::from("a line break or another control character")
        } else if lacks_only_quotes {
            format!("{text} without quotes")
        } else {
            quoted(text)
        };
        format!("expected {}, found {found}", self.describe())
    }

    /// Returns the canonical form of a valid value, so that another spelling changes nothing on hosts.
    /// `is_string` says whether the value cannot have been meant as a number.
    pub(super) fn normalize(self, text: &str, is_string: bool) -> Option<String> {
        let keep_if = |is_valid: bool| is_valid.then(|| text.to_owned());
        let to_seconds = |time: Duration| time.as_secs_f64().to_string();

        match self {
            Self::Name => keep_if(is_valid_name(text)),
            Self::Group => keep_if(is_name(text.trim_start_matches('_'))),
            Self::Host => keep_if(is_name(text) && check_name(text).is_ok()),
            Self::Role => keep_if(is_host_role(text)),
            Self::Variable => keep_if(is_identifier(text) && !is_reserved(text)),
            Self::Command | Self::Health | Self::Package
                if !is_string && parse_bool(text).is_some() =>
            {
                None
            }
            Self::Command => keep_if(is_command(text)),
            Self::Package => keep_if(is_package_name(text)),
            Self::Unit => to_unit_name(text),
            Self::Port => text
                .parse::<u16>()
                .ok()
                .filter(|port| *port > 0)
                .map(|port| port.to_string()),
            Self::PortOrOff if parse_bool(text) == Some(false) => Some(String::from("off")),
            Self::PortOrOff => Self::Port.normalize(text, is_string),
            Self::Pattern => keep_if(is_pattern(text)),
            Self::SourcePath => keep_if(is_path(&format!("/{text}"))),
            Self::Health => keep_if(is_health(text)),
            Self::HttpPath => keep_if(text.starts_with('/') && is_health(text)),
            Self::HeaderName => keep_if(is_header_name(text)),
            Self::HeaderValue => {
                let value = text.trim();
                (!value.contains(char::is_control)).then(|| value.to_owned())
            }
            Self::Seconds => parse_time(text)
                .filter(|time| {
                    time.subsec_nanos() == 0 && (1..=SECONDS_MAX).contains(&time.as_secs())
                })
                .map(to_seconds),
            Self::Timeout => parse_time(text)
                .filter(|time| !time.is_zero())
                .map(to_seconds),
            Self::Time => parse_time(text).map(to_seconds),
            Self::AtOnce => AtOnce::parse(text).map(|limit| limit.to_string()),
            Self::Minimum if text == "majority" => Some(text.to_owned()),
            Self::Minimum => text
                .parse::<NonZeroU32>()
                .ok()
                .map(|count| count.to_string()),
            Self::Boolean => parse_bool(text).map(|flag| flag.to_string()),
            Self::True => parse_bool(text)
                .filter(|flag| *flag)
                .map(|flag| flag.to_string()),
            Self::Reload => keep_if(text == "reload"),
            Self::Drift => keep_if(matches!(text, "restore" | "report")),
            Self::Path => keep_if(is_path(text)),
            Self::Mode => (is_string && parse_mode(text).is_some()).then(|| format!("{text:0>4}")),
            Self::Owner => keep_if(is_owner(text)),
            Self::Link => {
                keep_if(is_literal_path(text) && (is_string || parse_bool(text).is_none()))
            }
            Self::Check => keep_if(
                Check::from_name(text).is_some_and(Check::can_allow)
                    || RETIRED_CHECKS.contains(&text),
            ),
            Self::Ignored => keep_if(true),
        }
    }
}

pub(super) fn is_path(text: &str) -> bool {
    let is_clean = |rest: &str| rest.split('/').all(|name| !matches!(name, "" | "." | ".."));
    is_literal_path(text) && text.strip_prefix('/').is_some_and(is_clean)
}

/// Returns whether `text` is a canonical key, or a prefix of such keys with a final `*`.
fn is_pattern(text: &str) -> bool {
    let key = match text.strip_suffix('*') {
        Some(prefix) => format!("{prefix}a"),
        None => text.to_owned(),
    };
    text.len() <= PATTERN_BYTES_MAX && is_path(&key) && !key.contains('*')
}

/// Returns whether `text` has neither a tag of Jinja nor a placeholder such as `${host}`.
fn is_literal_path(text: &str) -> bool {
    is_literal_line(text) && !text.contains("${")
}

fn is_literal_line(text: &str) -> bool {
    !text.is_empty() && !text.contains(char::is_control) && !has_template(text)
}

fn is_host_role(text: &str) -> bool {
    // Reserve the roles of clients too, because every login creates the role of a group, and gives out its join token.
    let (_, name) = text.split_once('.').unwrap_or_default();
    let is_reserved = matches!(name, "apply" | "plan" | "host") || name.starts_with("client.");
    is_name(text) && check_name(text).is_ok() && !is_reserved
}

pub(super) fn is_identifier(text: &str) -> bool {
    text.starts_with(|first: char| !first.is_ascii_digit())
        && text
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

fn is_command(text: &str) -> bool {
    !text.trim().is_empty() && !text.contains('\0')
}

fn is_health(text: &str) -> bool {
    if text.starts_with('/') {
        return text
            .bytes()
            .all(|byte| byte.is_ascii_graphic() && !b"<>`#".contains(&byte));
    }
    is_command(text) && !text.starts_with("http://") && !text.starts_with("https://")
}

fn is_header_name(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    let announces_body = matches!(
        text.to_ascii_lowercase().as_str(),
        "content-length" | "transfer-encoding"
    );
    text.starts_with(char::is_alphanumeric) && text.bytes().all(is_allowed) && !announces_body
}

fn is_owner(text: &str) -> bool {
    is_literal_line(text)
        && !text.contains(char::is_whitespace)
        && !text.ends_with(':')
        && text.matches(':').count() <= 1
}

fn parse_time(text: &str) -> Option<Duration> {
    let time = match text.parse::<f64>() {
        Ok(seconds) => Duration::try_from_secs_f64(seconds).ok(),
        Err(_) => duration::parse(text).ok(),
    };
    time.filter(|time| *time <= TIME_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reference_lists_exactly_these_settings() {
        let reference = include_str!("../../../../docs/reference/settings.md");
        let tables = reference
            .split("\n\n")
            .skip_while(|block| *block != "## Settings of a site")
            .take_while(|block| *block != "## Settings of a hook")
            .filter(|block| block.starts_with("| setting"));
        let documented: Vec<Vec<&str>> = tables
            .map(|table| {
                table
                    .lines()
                    .skip(2)
                    .filter_map(|row| row.split('`').nth(1))
                    .collect()
            })
            .collect();

        let parsed = [SITE, GROUP, CLIENT, SERVICE, HEALTH, PATH]
            .map(|table| Vec::from_iter(table.iter().map(|setting| setting.name)));
        assert_eq!(documented, parsed);
    }

    #[test]
    fn spellings_of_one_value_are_equal() {
        for (kind, text, canonical) in [
            (Kind::Unit, "php8.2-fpm", "php8.2-fpm.service"),
            (Kind::Unit, "backup.timer", "backup.timer"),
            (Kind::Mode, "640", "0640"),
            (Kind::Time, "1m30s", "90"),
            (Kind::Time, "500ms", "0.5"),
            (Kind::Boolean, "yes", "true"),
        ] {
            assert_eq!(kind.normalize(text, true).as_deref(), Some(canonical));
        }
    }
}
