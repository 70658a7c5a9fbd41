//! Substitutes variables in the text of a cloud-config.
//!
//! The address variables are `$private_ipv4`, `$public_ipv4`, `$private_ipv6` and `$public_ipv6`.
//! They are replaced even inside a word, as in `x$private_ipv4y`. A backslash escapes them.
//! `${private_ipv4}` and `$PRIVATE_IPV4` are not variables.
//!
//! `$hostname` is also a common shell variable in embedded scripts. It is therefore replaced only
//! in specific settings, and never in a longer name such as `$hostname_f`.

use twox_hash::XxHash3_64;

use oxetcd_base::yaml::node::Node;
use oxetcd_base::yaml::read::read;
use oxetcd_base::yaml::report::{Report, UNKNOWN};

use super::addresses::{Addresses, Kind};
use super::later_documents;

/// Replaces variables such as `$private_ipv4` in `text` with the host's addresses.
pub fn substitute(text: &str, addresses: &Addresses) -> String {
    let mut replaced = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find('$') {
        let (before, dollar) = rest.split_at(at);
        let after = &dollar[1..];
        let Some(kind) = Kind::ALL
            .into_iter()
            .find(|kind| after.starts_with(kind.name()))
        else {
            replaced.push_str(before);
            replaced.push('$');
            rest = after;
            continue;
        };

        rest = &after[kind.name().len()..];
        if let Some(before) = before.strip_suffix('\\') {
            replaced.push_str(before);
            replaced.push('$');
            replaced.push_str(kind.name());
            continue;
        }

        replaced.push_str(before);
        match addresses.get(kind) {
            Some(address) => replaced.push_str(&address.to_string()),
            None => {
                replaced.push(UNKNOWN);
                replaced.push_str(kind.name());
            }
        }
    }

    replaced.push_str(rest);
    replaced
}

/// Replaces address variables such as `$private_ipv4` in `written`, and parses the result as YAML.
pub(super) fn read_nodes(
    written: &str,
    addresses: &Addresses,
    report: &mut Report,
) -> Option<Node> {
    let mut findings = Report::default();
    let mut findings_as_written = Report::default();
    let node = read(&substitute(written, addresses), &mut findings);
    // If the original text is invalid too, report its errors instead, because their positions match
    // the user's file.
    if node.is_none() && read(written, &mut findings_as_written).is_none() {
        findings = findings_as_written;
    }

    if node.is_some() && !findings.is_clean() {
        later_documents::check(written, report);
    }
    report.append(findings);
    node
}

pub(super) const HOSTNAME: &str = "$hostname";

/// The variable that expands to the host's name, in the form of a single DNS label.
pub(super) const HOST_LABEL: &str = "$hostlabel";

pub(super) fn substitute_hostname(value: &str, hostname: Option<&str>) -> String {
    substitute_name(value, HOSTNAME, hostname)
}

/// Replaces `$hostlabel` in `value` with the host name, converted to a single DNS label.
pub(super) fn substitute_label(value: &str, hostname: Option<&str>) -> String {
    substitute_name(value, HOST_LABEL, hostname.map(to_label).as_deref())
}

/// Converts a host name to one lower-case DNS label. For example, `web1` stays as it is, and
/// `web1.example.com` becomes `web1-HASH`.
fn to_label(hostname: &str) -> String {
    const BYTES_MAX: usize = 63;
    let name = hostname.to_ascii_lowercase();
    let words = name.split(|c: char| !c.is_ascii_alphanumeric() && c != '-');
    let first = words
        .map(|word| word.trim_matches('-'))
        .find(|word| !word.is_empty())
        .unwrap_or("host");

    // Keep a name that is already a valid label, except `any`, which CoreDNS treats as a wildcard.
    if first == name && name.len() <= BYTES_MAX && name != "any" {
        return name;
    }

    // Append a hash of the full name, to keep the labels of different hosts distinct.
    let hash = format!("-{:08x}", XxHash3_64::oneshot(name.as_bytes()) >> 32);
    format!("{first:.*}{hash}", BYTES_MAX - hash.len())
}

fn substitute_name(value: &str, variable: &str, hostname: Option<&str>) -> String {
    let unknown = unknown_hostname();
    let mut parts = value.split(variable);
    let mut replaced = String::from(parts.next().unwrap_or_default());
    for after in parts {
        if after.starts_with(is_name_character) {
            replaced.push_str(variable);
        } else if replaced.ends_with('\\') {
            replaced.pop();
            replaced.push_str(variable);
        } else {
            replaced.push_str(hostname.unwrap_or(&unknown));
        }
        replaced.push_str(after);
    }
    replaced
}

/// Returns whether `c` may appear in the name of a shell variable.
fn is_name_character(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

/// Returns the first `$NAME` in `value` that is not a known variable, and so may be a typo.
///
/// Call this after substitution. A known variable that is still present was escaped on purpose.
pub(super) fn find_misspelled(value: &str) -> Option<&str> {
    value.match_indices('$').find_map(|(at, _)| {
        let name = value[at + 1..].split(|c| !is_name_character(c)).next()?;
        let written = &value[at..=at + name.len()];
        let is_variable = [HOSTNAME, HOST_LABEL].contains(&written)
            || Kind::ALL.into_iter().any(|kind| kind.name() == name);
        (name.starts_with(|c: char| !c.is_ascii_digit()) && !is_variable).then_some(written)
    })
}

/// Returns the marker that replaces `$hostname` if the host name is unknown.
pub(super) fn unknown_hostname() -> String {
    format!("{UNKNOWN}hostname")
}

/// Returns the first address variable in `text`, such as `$public_ipv4`, for which [`substitute`]
/// had no value.
pub fn find_unknown(text: &str) -> Option<Kind> {
    text.split(UNKNOWN).skip(1).find_map(|after| {
        let is_named = |kind: &Kind| after.starts_with(kind.name());
        Kind::ALL.into_iter().find(is_named)
    })
}

#[cfg(test)]
mod tests {
    use oxetcd_base::yaml::report::restore;

    use super::*;

    fn addresses() -> Addresses {
        let mut addresses = Addresses::default();
        addresses
            .set(Kind::PrivateIpv4, "10.0.0.1")
            .expect("an address");
        addresses
            .set(Kind::PublicIpv6, "2001:db8::1")
            .expect("an address");
        addresses
    }

    #[test]
    fn variables_are_replaced_anywhere_in_the_text() {
        for (text, expected) in [
            ("$private_ipv4", "10.0.0.1"),
            ("$private_ipv4$private_ipv4", "10.0.0.110.0.0.1"),
            ("x$private_ipv4y:$public_ipv6", "x10.0.0.1y:2001:db8::1"),
            (
                "${private_ipv4} $PRIVATE_IPV4 $private $",
                "${private_ipv4} $PRIVATE_IPV4 $private $",
            ),
            ("\\$private_ipv4", "$private_ipv4"),
            ("\\\\$private_ipv4", "\\$private_ipv4"),
            ("\\$$private_ipv4", "\\$10.0.0.1"),
            ("", ""),
        ] {
            assert_eq!(substitute(text, &addresses()), expected, "{text}");
        }
    }

    #[test]
    fn an_unknown_address_is_found() {
        let text = substitute("a: $public_ipv4:4001", &addresses());
        assert_eq!(find_unknown(&text), Some(Kind::PublicIpv4));
        assert_eq!(find_unknown("a: $public_ipv4"), None);
        assert_eq!(
            restore(&format!("{text} {text:?}")),
            "a: $public_ipv4:4001 \"a: $public_ipv4:4001\""
        );
        assert_eq!(
            find_unknown(&format!("{UNKNOWN}{text}")),
            Some(Kind::PublicIpv4)
        );
    }
}
