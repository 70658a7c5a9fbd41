//! Template tests and filters that validate or quote values for configuration files. This module does no I/O.

use std::net::{IpAddr, Ipv6Addr};

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum NotQuotable {
    #[error("a value has the control character U+{:04X}, which cannot be quoted", u32::from(*.0))]
    Control(char),
    #[error("a value has a $, which nginx cannot quote")]
    Dollar,
}

/// Returns whether a string is `HOST:PORT`, with a name, an IPv4 address, or an IPv6 address in brackets.
pub(crate) fn is_address(text: &str) -> bool {
    let Some((host, port)) = text.rsplit_once(':') else {
        return false;
    };
    let is_port = port.bytes().all(|byte| byte.is_ascii_digit())
        && port.parse::<u16>().is_ok_and(|port| port > 0);
    is_port && is_host(host)
}

/// Returns whether a string is a host name, an IPv4 address, or an IPv6 address in brackets.
pub(crate) fn is_host(text: &str) -> bool {
    let inside = text.strip_circumfix('[', ']');
    match inside {
        Some(inside) => inside.parse::<Ipv6Addr>().is_ok(),
        None => is_name(text) && !text.contains('_') && !is_malformed(text),
    }
}

/// Returns whether a string is an IPv4 or IPv6 address, or a network such as `10.0.0.0/8`.
pub(crate) fn is_ip(text: &str) -> bool {
    let Some((address, length)) = text.split_once('/') else {
        return text.parse::<IpAddr>().is_ok();
    };
    let (Ok(address), Ok(bits)) = (address.parse::<IpAddr>(), length.parse::<u8>()) else {
        return false;
    };

    // Refuse `+8` and `08`, which some programs reject or read as octal.
    let bits_max = if address.is_ipv4() { 32 } else { 128 };
    bits <= bits_max && bits.to_string() == length
}

/// Returns whether a host has an empty or overlong label, or is a mistyped IPv4 address.
fn is_malformed(host: &str) -> bool {
    const LABEL_BYTES_MAX: usize = 63;

    let labels = Vec::from_iter(host.trim_suffix('.').split('.'));
    if labels
        .iter()
        .any(|label| label.is_empty() || label.len() > LABEL_BYTES_MAX)
    {
        return true;
    }

    // Resolvers accept short forms such as 127.1, so judge only four or more numbers.
    let is_numeric = host
        .bytes()
        .all(|byte| byte.is_ascii_digit() || byte == b'.');
    let is_ipv4 = labels.len() == 4 && labels.iter().all(|label| label.parse::<u8>().is_ok());
    is_numeric && labels.len() >= 4 && !is_ipv4
}

pub fn is_name(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    text.starts_with(|first: char| first.is_ascii_alphanumeric()) && text.bytes().all(is_allowed)
}

/// Quotes a string as one word of an nginx configuration.
///
/// # Errors
///
/// [`NotQuotable::Dollar`] for a `$`, which begins a variable; [`NotQuotable::Control`] for a control character
/// other than a tab or a line break.
pub(crate) fn quote_nginx(text: &str) -> Result<String, NotQuotable> {
    let mut quoted = String::from('"');
    for letter in text.chars() {
        match letter {
            '$' => return Err(NotQuotable::Dollar),
            '"' | '\\' => quoted.extend(['\\', letter]),
            '\n' => quoted.push_str("\\n"),
            '\r' => quoted.push_str("\\r"),
            '\t' => quoted.push_str("\\t"),
            _ if letter.is_control() => return Err(NotQuotable::Control(letter)),
            _ => quoted.push(letter),
        }
    }
    quoted.push('"');
    Ok(quoted)
}

/// Quotes a string as one word of an HAProxy configuration.
///
/// # Errors
///
/// [`NotQuotable::Control`]: the text contains a line break or another control character.
pub(crate) fn quote_haproxy(text: &str) -> Result<String, NotQuotable> {
    match text.chars().find(|letter| letter.is_control()) {
        Some(letter) => Err(NotQuotable::Control(letter)),
        None => Ok(format!("'{}'", text.replace('\'', r"'\''"))),
    }
}

/// Quotes a string for an argument that HAProxy reads as a log format, where `%` begins an expression.
pub(crate) fn quote_haproxy_format(text: &str) -> Result<String, NotQuotable> {
    quote_haproxy(&text.replace('%', "%%"))
}

/// Escapes a string for HTML and XML, as Jinja does.
pub(crate) fn escape_html(text: &str) -> String {
    let entities = [
        ('&', "&amp;"),
        ('<', "&lt;"),
        ('>', "&gt;"),
        ('"', "&#34;"),
        ('\'', "&#39;"),
    ];
    entities
        .iter()
        .fold(text.to_owned(), |text, (letter, entity)| {
            text.replace(*letter, entity)
        })
}

/// Makes a JSON text safe to read as YAML, by escaping the characters that YAML rejects or treats
/// as line breaks.
pub fn escape_for_yaml(json: &str) -> String {
    let mut escaped = String::with_capacity(json.len());
    for letter in json.chars() {
        match u32::from(letter) {
            code @ (0x7f..=0x9f | 0x2028 | 0x2029 | 0xfffe | 0xffff) => {
                escaped.push_str(&format!("\\u{code:04x}"))
            }
            _ => escaped.push(letter),
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_harmless_values_are_addresses_and_names() {
        for good in ["10.0.0.1:80", "web-1.example.com:65535", "[::1]:8080"] {
            assert!(is_address(good), "{good}");
        }
        for bad in [
            "",
            ":80",
            "10.0.0.1",
            "a:0",
            "a:+1",
            "a:70000",
            "a b:80",
            "a;:80",
            "a:80;",
            "a:80\n",
            "[x]:80",
            "-a:1",
            "::1:80",
            "a_b:80",
            "a..b:80",
            "127.0.0.256:80",
            "10.0.0.1.5:80",
            "unix:/run/x:80",
        ] {
            assert!(!is_address(bad), "{bad}");
        }
        assert!(is_name("web_1.a") && !is_name(".a") && !is_name("a/b") && !is_name("ä"));
    }

    #[test]
    fn an_ip_is_an_address_or_a_network() {
        for good in [
            "192.0.2.1",
            "2001:db8::1",
            "10.0.0.0/8",
            "::/0",
            "::ffff:192.0.2.1/128",
        ] {
            assert!(is_ip(good), "{good}");
        }
        for bad in [
            "",
            "unknown",
            "10.1",
            "010.0.0.1",
            "10.0.0.256",
            "10.0.0.1:80",
            "[::1]",
            "fe80::1%eth0",
            "10.0.0.0/",
            "10.0.0.0/33",
            "::/129",
            "10.0.0.0/+8",
            "10.0.0.0/08",
            "10.0.0.0/8/8",
            "10.0.0.1\n",
            " 10.0.0.1",
        ] {
            assert!(!is_ip(bad), "{bad}");
        }
    }

    #[test]
    fn quoted_values_are_one_word() {
        assert_eq!(quote_nginx("a\"; b\\\n").as_deref(), Ok(r#""a\"; b\\\n""#));
        assert_eq!(quote_nginx("$x"), Err(NotQuotable::Dollar));
        assert_eq!(quote_nginx("\0"), Err(NotQuotable::Control('\0')));
        assert_eq!(quote_haproxy("it's #1").as_deref(), Ok(r"'it'\''s #1'"));
        assert_eq!(quote_haproxy("a\nb"), Err(NotQuotable::Control('\n')));
    }
}
