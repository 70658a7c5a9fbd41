//! The URL of a discovery token.

use std::fmt;

use oxetcd_base::cluster::Address;
use oxetcd_base::cluster::secret::Secret;

use super::{InvalidValue, invalid};

const EXPECTED: &str = "a URL such as https://HOST/TOKEN or \
     http://HOST:4001/v2/keys/_etcd/registry/TOKEN#KEY";

/// The fewest characters of a token or key that counts as a secret: tokens are drawn at random and have 32 or more.
const SECRET_LENGTH_MIN: usize = 16;

const KEY_EXPECTED: &str = "a key of 16 characters or more, the same on all hosts";

/// The replacement for a token of the public service.
pub(crate) const OWN_TOKEN: &str = "a token of a discovery service of your own (etcdctl discovery new), or -peers: the \
     public service discovery.etcd.io is gone";

/// The host of the public service, which no longer serves tokens of etcd 0.4.
const PUBLIC_SERVICE: &str = "discovery.etcd.io";

/// The URL of a discovery token: hosts with the same token form one cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiscoveryUrl {
    /// The address of the service.
    pub service: Address,
    /// The path of the token's directory, percent-encoded as given: starts with a slash and does not end with
    /// one.
    pub path: String,
    /// The text after `#`: a key that the hosts share, and the service never sees; empty without one.
    pub key: String,
}

impl DiscoveryUrl {
    /// The token: the last component of the path.
    pub fn token(&self) -> &str {
        self.path.rsplit('/').next().unwrap_or_default()
    }

    /// Returns the URL for a message, without its secret.
    pub fn to_redacted(&self) -> String {
        self.redact(&self.to_string())
    }

    /// Hides the token in a text, if it is the secret.
    pub fn redact(&self, text: &str) -> String {
        if self.key.is_empty() && self.secret().is_some() {
            text.replace(self.token(), "...")
        } else {
            text.to_owned()
        }
    }

    /// The secret that hosts with the same URL share. A token is one in the form `https://HOST/TOKEN`: the discovery
    /// service lists no tokens, but a keys API does; there only the key after `#` is one.
    pub fn secret(&self) -> Option<Secret> {
        let is_listed = self.path.matches('/').count() > 1;
        let text = match self.key.as_str() {
            "" if is_listed => return None,
            "" => self.token(),
            key => key,
        };
        (text.len() >= SECRET_LENGTH_MIN).then(|| Secret::from_token(text))
    }
}

/// Without the key.
impl fmt::Display for DiscoveryUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.service.url(), self.path)
    }
}

/// Parse `-discovery`; an empty text counts as not set.
pub(crate) fn parse_url(text: &str) -> Result<Option<DiscoveryUrl>, InvalidValue> {
    if text.is_empty() {
        return Ok(None);
    }
    let Some((scheme, rest)) = text.split_once("://") else {
        return invalid("is not a valid URL", EXPECTED);
    };
    let (rest, key) = rest.split_once('#').unwrap_or((rest, ""));
    let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
    let port = if scheme.eq_ignore_ascii_case("https") {
        443
    } else {
        80
    };
    let service = Address::parse_with_port(&format!("{scheme}://{authority}"), port)
        .or_else(|error| invalid(error.what, EXPECTED))?;
    if service.port == 0 {
        return invalid("has port 0", EXPECTED);
    }
    if service.host.eq_ignore_ascii_case(PUBLIC_SERVICE) {
        return invalid("cannot be reached", OWN_TOKEN);
    }
    if !key.is_empty() && key.len() < SECRET_LENGTH_MIN {
        return invalid("has a key after # that is too short", KEY_EXPECTED);
    }
    let path = path.trim_matches('/');
    if path.is_empty() {
        return invalid("does not contain a token", EXPECTED);
    }
    if path.contains('?') {
        return invalid("has a query", EXPECTED);
    }
    if !path
        .bytes()
        .chain(key.bytes())
        .all(|byte| byte.is_ascii_graphic())
    {
        return invalid(
            "contains a character that is not allowed in a URL",
            EXPECTED,
        );
    }
    let has_digits = |after: &str| {
        let digits = after.as_bytes().get(..2).unwrap_or_default();
        digits.len() == 2 && digits.iter().all(u8::is_ascii_hexdigit)
    };
    if !path.split('%').skip(1).all(has_digits) {
        return invalid("has a % without two hexadecimal digits after it", EXPECTED);
    }
    Ok(Some(DiscoveryUrl {
        service,
        path: format!("/{path}"),
        key: key.to_owned(),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_parsed() {
        for (text, shown, token) in [
            (
                "https://d.example/ab12",
                "https://d.example:443/ab12",
                "ab12",
            ),
            (
                "https://d.example//ab12/",
                "https://d.example:443/ab12",
                "ab12",
            ),
            ("http://10.0.0.1/t", "http://10.0.0.1:80/t", "t"),
            (
                "http://[fd00::1]:4001/v2/keys/_etcd/registry/t/",
                "http://[fd00::1]:4001/v2/keys/_etcd/registry/t",
                "t",
            ),
        ] {
            let url = parse_url(text).expect(text).expect("given");
            assert_eq!((url.to_string().as_str(), url.token()), (shown, token));
        }
        assert_eq!(parse_url(""), Ok(None));
    }

    #[test]
    fn a_token_that_nobody_can_list_is_a_secret() {
        let secret = |text: &str| parse_url(text).expect(text).and_then(|url| url.secret());
        let token = "7f3c0d9be4a24d0e8f5ad4c6fd5a1b90";
        let own = secret(&format!("https://d.example/{token}"));
        assert_eq!(own, Some(Secret::from_token(token)));
        assert_eq!(own, secret(&format!("http://10.0.0.1:8087/{token}/")));
        let listed = format!("http://10.0.0.1:4001/v2/keys/_etcd/registry/{token}");
        assert_eq!(secret(&listed), None);
        assert_eq!(secret(&format!("{listed}#{token}")), own);
        assert_eq!(secret("https://d.example/short"), None);
        let url = parse_url(&format!("{listed}#{token}")).expect("valid");
        assert_eq!(url.map(|url| url.to_string()), Some(listed));
    }

    #[test]
    fn invalid_urls_are_rejected() {
        let gone = parse_url("https://discovery.etcd.io/ab12").expect_err("gone");
        assert_eq!(gone.expected, OWN_TOKEN);
        let short = parse_url("http://d.example/v2/keys/t#secret").expect_err("short");
        assert_eq!(short.expected, KEY_EXPECTED);
        for text in [
            "ab12",
            "d.example/ab12",
            "ftp://d.example/ab12",
            "http://d.example",
            "http://d.example//",
            "http://d.example:0/t",
            "http://user@d.example/t",
            "http:///t",
            "http://d.example/t?size=3",
            "http://d.example/a b",
            "http://d.example/\u{fc}",
            "http://d.example/%m",
            "http://d.example/a%2",
        ] {
            let error = parse_url(text).expect_err(text);
            assert_eq!(error.expected, EXPECTED, "{text}");
        }
    }
}
