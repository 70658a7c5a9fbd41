//! The types of values, and their parsers.

pub mod address;
pub mod discovery;
pub(crate) mod etcd3;
pub mod initial_cluster;
pub mod placeholder;
pub(crate) mod tls_policy;
pub mod urls;

use std::path::{Path, PathBuf};
use std::time::Duration;

use oxetcd_base::cluster::{Address, InvalidAddress};
use oxetcd_base::util::duration::{self, Unit};
use oxetcd_base::util::redact::excerpt;
use oxetcd_base::util::user_file;

/// Maximum length of a name, in bytes: with `.etcd` appended it is still a valid file name.
pub const NAME_MAX: usize = 250;

/// Maximum number of items in a list of peers or origins; a longer one is an error.
pub(crate) const LIST_MAX: usize = 1000;

/// Maximum duration of an option; a longer one is an error.
pub(crate) const DURATION_MAX: Duration = Duration::from_secs(365 * 24 * 3600);

/// An invalid value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{what}; expected {expected}")]
pub struct InvalidValue {
    /// The problem; follows the value in a sentence.
    pub what: String,
    /// A description of valid values.
    pub expected: &'static str,
}

impl From<InvalidAddress> for InvalidValue {
    fn from(error: InvalidAddress) -> Self {
        Self {
            what: error.what,
            expected: error.expected,
        }
    }
}

/// An error about a value.
pub(crate) fn invalid<T>(
    what: impl Into<String>,
    expected: &'static str,
) -> Result<T, InvalidValue> {
    Err(InvalidValue {
        what: what.into(),
        expected,
    })
}

/// When readiness is reported to the service manager.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ready {
    /// Once clients are served.
    Serving,
    /// Once clients are served and there is a leader.
    Quorum,
}

/// The mode of the console.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Console {
    /// To show keys.
    Read,
    /// To change keys as well.
    Edit,
}

/// The paths of the TLS files of a port. The files are not read here.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFiles {
    /// The certificate, followed by its chain.
    pub cert: PathBuf,
    /// Its private key.
    pub key: PathBuf,
    /// The CA certificate for verifying clients, which then need a certificate.
    pub ca: Option<PathBuf>,
}

/// Parse a boolean.
pub fn parse_bool(text: &str) -> Result<bool, InvalidValue> {
    match text.trim().to_ascii_lowercase().as_str() {
        "true" | "t" | "1" | "yes" | "on" => Ok(true),
        "false" | "f" | "0" | "no" | "off" => Ok(false),
        _ => invalid("is not a boolean", "true or false"),
    }
}

/// Parse the name of a member, which is also part of a key and of a directory name.
pub(crate) fn parse_name(text: &str) -> Result<String, InvalidValue> {
    const EXPECTED: &str = "1 to 250 bytes of text without / or control characters";
    match text {
        "" => invalid("is empty", EXPECTED),
        "." | ".." => invalid("is a relative directory name", EXPECTED),
        _ if text.len() > NAME_MAX => invalid("is too long", EXPECTED),
        _ if text.contains('/') => invalid("contains a /", EXPECTED),
        _ if text.chars().any(char::is_control) => {
            invalid("contains a control character", EXPECTED)
        }
        _ if text.trim() != text => invalid("starts or ends with white space", EXPECTED),
        _ => Ok(String::from(text)),
    }
}

/// Converts a name of etcd, which is any text, to one that is valid here. An empty one stays empty.
pub fn to_valid_name(text: &str) -> String {
    if parse_name(text).is_ok() && placeholder::find(text).is_none() {
        return text.to_owned();
    }
    let to_plain = |one: char| {
        if one.is_ascii_alphanumeric() {
            one
        } else {
            '-'
        }
    };
    text.chars().map(to_plain).take(NAME_MAX).collect()
}

/// Returns whether a name has `%H` or `%m`.
pub fn has_specifier(name: &str) -> bool {
    name.contains("%H") || name.contains("%m")
}

/// Parses a name, and expands `%H` and `%m` as systemd does. Neither a cloud-config nor an `EnvironmentFile=` lets systemd do that.
pub(crate) fn expand_name(text: &str, hostname: Option<&str>) -> Result<String, InvalidValue> {
    if !has_specifier(text) {
        return parse_name(text);
    }
    let Some(hostname) = hostname else {
        return invalid(
            "has %H or %m, but this host has neither a name nor a machine id",
            "a name that is unique in the cluster",
        );
    };
    let id = std::fs::read_to_string("/etc/machine-id").unwrap_or_default();
    // A container may have none.
    let id = Some(id.trim()).filter(|id| !matches!(*id, "" | "uninitialized"));
    parse_name(
        &text
            .replace("%m", id.unwrap_or(hostname))
            .replace("%H", hostname),
    )
}

/// Parse when readiness is reported.
pub(crate) fn parse_ready(text: &str) -> Result<Ready, InvalidValue> {
    match text.trim() {
        "serving" => Ok(Ready::Serving),
        "quorum" => Ok(Ready::Quorum),
        _ => invalid("is not a valid value", "serving or quorum"),
    }
}

/// Parse what the console offers.
pub(crate) fn parse_console(text: &str) -> Result<Console, InvalidValue> {
    match text.trim() {
        "read" => Ok(Console::Read),
        "edit" => Ok(Console::Edit),
        _ => invalid("is not a valid value", "read or edit"),
    }
}

/// Parse the path of a file or directory.
pub(crate) fn parse_path(text: &str) -> Result<PathBuf, InvalidValue> {
    const EXPECTED: &str = "a path";
    match text {
        "" => invalid("is empty", EXPECTED),
        _ if text.contains('\0') => invalid("contains a NUL byte", EXPECTED),
        _ => refuse_dash(text).map(|()| PathBuf::from(text)),
    }
}

/// Refuses `-` as a path. A daemon cannot use stdin instead of a file, because it reads its files again at each reload.
pub(crate) fn refuse_dash(path: &str) -> Result<(), InvalidValue> {
    if path == "-" {
        return invalid(
            "cannot stand for stdin or stdout here",
            "a path, such as ./- for that name",
        );
    }
    Ok(())
}

/// Parse an integer.
pub(crate) fn parse_count(text: &str) -> Result<u64, InvalidValue> {
    const EXPECTED: &str = "an integer, such as 1000";
    // `parse` accepts a plus sign.
    if text.is_empty() || !text.bytes().all(|byte| byte.is_ascii_digit()) {
        return invalid("is not an integer", EXPECTED);
    }
    match text.parse() {
        Ok(number) => Ok(number),
        Err(_) => invalid("is too large", EXPECTED),
    }
}

/// Parse an integer above zero.
pub(crate) fn parse_positive(text: &str) -> Result<u64, InvalidValue> {
    match parse_count(text)? {
        0 => invalid("is zero", "an integer above zero"),
        number => Ok(number),
    }
}

/// Parse a size in memory, above zero.
pub(crate) fn parse_size(text: &str) -> Result<usize, InvalidValue> {
    usize::try_from(parse_positive(text)?).or_else(|_| invalid("is too large", "a smaller number"))
}

/// Parse a quota, as etcd does: 0 is the default, and a negative number means none.
pub(crate) fn parse_quota(text: &str) -> Result<Option<u64>, InvalidValue> {
    const DEFAULT: u64 = 2 << 30;
    match text.strip_prefix('-') {
        Some(number) => parse_positive(number).map(|_| None),
        None => parse_count(text).map(|bytes| Some(if bytes == 0 { DEFAULT } else { bytes })),
    }
}

/// Parse a number of attempts.
pub(crate) fn parse_attempts(text: &str) -> Result<u32, InvalidValue> {
    u32::try_from(parse_count(text)?).or_else(|_| invalid("is too large", "a smaller number"))
}

/// Parse a duration, or a number of seconds, possibly with a fraction.
pub(crate) fn parse_seconds(text: &str) -> Result<Duration, InvalidValue> {
    const EXPECTED: &str = "a number of seconds or a duration, at most a year";
    let length = match text.parse::<f64>() {
        Ok(number) => Duration::try_from_secs_f64(number)
            .or_else(|_| invalid("is not a valid duration", EXPECTED))?,
        Err(_) => duration::parse(text).or_else(|error| invalid(error.to_string(), EXPECTED))?,
    };
    if length > DURATION_MAX {
        return invalid("is too long", EXPECTED);
    }
    Ok(length)
}

/// Parse a timeout in seconds; 0 means none.
pub(crate) fn parse_timeout(text: &str) -> Result<Option<Duration>, InvalidValue> {
    Ok(Some(parse_seconds(text)?).filter(|duration| !duration.is_zero()))
}

/// Parse a duration or a number of milliseconds, above zero.
pub(crate) fn parse_milliseconds(text: &str) -> Result<Duration, InvalidValue> {
    const EXPECTED: &str = "1 to 60000 milliseconds";
    let number = if duration::has_unit(text) {
        duration::parse_whole(text, Unit::MILLISECONDS)
            .or_else(|error| invalid(error.to_string(), EXPECTED))?
    } else {
        parse_positive(text)?
    };
    match number {
        0 => invalid("is zero", EXPECTED),
        1..=60_000 => Ok(Duration::from_millis(number)),
        _ => invalid("is too long", EXPECTED),
    }
}

/// Parse a comma-separated list of addresses, possibly empty.
pub(crate) fn parse_addresses(text: &str) -> Result<Vec<Address>, InvalidValue> {
    let mut addresses = Vec::new();
    for item in split_list(text)? {
        let address = Address::parse(item).or_else(|error| {
            let what = format!("contains {:?}, which {}", excerpt(item), error.what);
            invalid(what, error.expected)
        })?;
        if address.port == 0 {
            return invalid("contains an address with port 0", "the port of the peer");
        }
        addresses.push(address);
    }
    // Such as `$A,$B` with neither set: an empty list would found a cluster by mistake.
    if addresses.is_empty() && !text.trim().is_empty() {
        return invalid("contains no address", "comma-separated addresses");
    }
    Ok(addresses)
}

/// Read the addresses in a file, separated by commas or white space. An empty path means no file. A file
/// without an address is an error, since a cluster would be founded by mistake.
pub(crate) fn read_addresses(file: &str) -> Result<Vec<Address>, InvalidValue> {
    const EXPECTED: &str = "a file with addresses such as 10.0.0.1:7001";
    if file.is_empty() {
        return Ok(Vec::new());
    }
    refuse_dash(file)?;

    let text = user_file::read(Path::new(file), user_file::SIZE_MAX)
        .or_else(|error| invalid(format!("cannot be read: {error}"), EXPECTED))?;
    let mut addresses = Vec::new();
    for (line, number) in text.lines().zip(1..) {
        let items = user_file::strip_comment(line).split(|c: char| c == ',' || c.is_whitespace());
        for item in items.filter(|item| !item.is_empty()) {
            let parsed = parse_addresses(item);
            addresses.extend(
                parsed.or_else(|error| {
                    invalid(format!("{} (line {number})", error.what), EXPECTED)
                })?,
            );
            if addresses.len() > LIST_MAX {
                return invalid("has too many items", "at most 1000 items");
            }
        }
    }
    if addresses.is_empty() {
        return invalid("contains no address", EXPECTED);
    }
    Ok(addresses)
}

/// Parse a comma-separated list of CORS origins, possibly empty.
pub(crate) fn parse_origins(text: &str) -> Result<Vec<String>, InvalidValue> {
    const EXPECTED: &str = "* or origins such as http://example.com:8080";
    let mut origins = Vec::new();
    for item in split_list(text)? {
        let host = item.split_once("://").map_or("", |(_, host)| host);
        let is_printable = item.bytes().all(|byte| byte.is_ascii_graphic());
        if item != "*" && item != "null" && (host.is_empty() || host.contains('/') || !is_printable)
        {
            return invalid(
                format!("contains {:?}, which is not a valid origin", excerpt(item)),
                EXPECTED,
            );
        }
        origins.push(String::from(item));
    }
    Ok(origins)
}

/// Parse the permissions of a file, in octal.
pub(crate) fn parse_mode(text: &str) -> Result<u32, InvalidValue> {
    match u32::from_str_radix(text.trim(), 8) {
        Ok(mode) if mode <= 0o777 => Ok(mode),
        _ => invalid("is not valid permissions", "an octal number such as 0660"),
    }
}

/// Parse host names; `*` stands for any.
pub(crate) fn parse_hosts(text: &str) -> Result<Vec<String>, InvalidValue> {
    let mut hosts = Vec::new();
    for item in split_list(text)? {
        let is_name = item
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
        if item != "*" && !is_name {
            let what = format!("contains {:?}, which is not a host name", excerpt(item));
            return invalid(
                what,
                "* or host names such as etcd.example.com, without a port",
            );
        }
        hosts.push(String::from(item));
    }
    Ok(hosts)
}

/// Parse a comma-separated list of host names and IP addresses, possibly empty.
pub(crate) fn parse_names(text: &str) -> Result<Vec<String>, InvalidValue> {
    const EXPECTED: &str = "host names or IP addresses, such as n1.example,10.0.0.2";
    let mut names = Vec::new();
    for item in split_list(text)? {
        let is_part = |byte: u8| byte.is_ascii_alphanumeric() || b".:-_".contains(&byte);
        if !item.bytes().all(is_part) {
            let what = format!(
                "contains {:?}, which is not a host name or IP address",
                excerpt(item)
            );
            return invalid(what, EXPECTED);
        }
        names.push(String::from(item));
    }
    Ok(names)
}

/// Split at commas, trim the items, and leave out empty ones.
pub(crate) fn split_list(text: &str) -> Result<Vec<&str>, InvalidValue> {
    let items: Vec<&str> = text
        .split(',')
        .map(str::trim)
        .filter(|item| !item.is_empty())
        .collect();
    if items.len() > LIST_MAX {
        return invalid("has too many items", "at most 1000 items");
    }
    Ok(items)
}
