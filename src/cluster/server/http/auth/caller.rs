//! Authentication of requests.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hyper::HeaderMap;
use hyper::header::{AUTHORIZATION, HOST, HeaderName, HeaderValue, ORIGIN, VIA, WWW_AUTHENTICATE};
use tokio_rustls::rustls::pki_types::CertificateDer;

use oxetcd_base::access::{Principal, Rules};
use oxetcd_system::net;

use super::denied::Denied;
use crate::http::{PeerNames, Port, Source};
use crate::service::users::passwords::{Busy, Passwords};

/// The `Via` header of `-proxy`. The certificate of such a connection is the proxy's, and gives its callers no rights.
pub(crate) const VIA_PROXY: HeaderValue = HeaderValue::from_static("1.1 oxetcd");

/// The header with which a worker or standby marks the requests from its unix socket. It removes it from all that it gets.
pub(in crate::http) const FROM_SOCKET: (HeaderName, HeaderValue) = (
    HeaderName::from_static("x-oxetcd-socket"),
    HeaderValue::from_static("true"),
);

/// The starts of header names that proxies add: the request comes from another client than the connection.
const PROXY_PREFIXES: &[&str] = &[
    "cdn-loop",
    "cf-",
    "forwarded",
    "proxy-",
    "tailscale-",
    "via",
    "x-azure-",
    "x-envoy-",
    "x-forwarded",
    "x-nginx-",
    "x-original-",
    "x-proxy",
    "x-real-",
    "x-remote-",
    "x-scheme",
    "x-varnish",
];

/// The ends of header names that carry the address of a proxy's client, such as `True-Client-IP`.
const PROXY_SUFFIXES: &[&str] = &[
    "-ip",
    "_ip",
    "-addr",
    "_addr",
    "clientip",
    "forwarded-for",
    "forwarded_for",
];

/// The extension of a request whose connection has a certificate that may administer while access control is off. It counts
/// only if the request [is from there](is_from_here).
#[derive(Clone)]
pub(in crate::http) struct CertifiedAdministrator;

/// A failed authentication.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Unidentified {
    /// The user name or the password is wrong.
    Denied(Denied),
    /// Too many passwords are waiting to be checked.
    Busy,
}

impl From<Busy> for Unidentified {
    fn from(Busy: Busy) -> Self {
        Self::Busy
    }
}

/// Returns the caller of a request with these headers.
///
/// While access control is disabled, a caller on this host is root. While it is enabled, that is the user root of this
/// host at the unix socket; others show a password or a certificate.
///
/// # Errors
///
/// [`Unidentified`].
pub(crate) async fn identify(
    (port, names): (&Port, &PeerNames),
    source: &Source,
    headers: &HeaderMap,
    rules: &Rules,
    passwords: &Passwords,
) -> Result<Principal, Unidentified> {
    let is_direct = !is_via_proxy(headers);
    let peer_certificate = peer_certificate(port, source).filter(|_| is_direct);
    let is_for = |name: &String| peer_certificate.is_some_and(|own| net::is_for_name(own, name));
    if names.allowed.iter().any(is_for) || *source == Source::Internal {
        return Ok(Principal::Root);
    }
    if !rules.enabled {
        // A certificate that is not this member's belongs to somebody else, also on this host.
        let is_foreign = peer_certificate.is_some() && !is_for(&names.own);
        let is_local = source.is_local() && is_from_here(headers) && !is_foreign;
        return Ok(if is_local {
            Principal::Root
        } else {
            Principal::Anonymous
        });
    }
    let credentials = headers.get(AUTHORIZATION);
    // Some clients send the header without a value if they have no user.
    if let Some(credentials) = credentials.filter(|value| !value.is_empty()) {
        let credentials = parse_basic(credentials.as_bytes());
        let (name, password) = credentials.ok_or(Unidentified::Denied(Denied::Password))?;
        let user = rules.users.get(&name);
        let address = source.network();
        let is_valid = passwords.verify(&name, user, password, address).await?;
        let caller = is_valid.then(|| to_caller(rules, name)).flatten();
        return caller.ok_or(Unidentified::Denied(Denied::Password));
    }
    if *source == (Source::Unix { uid: 0 }) && is_from_here(headers) {
        return Ok(Principal::Root);
    }
    let certificate = match (port, source) {
        (Port::Client, Source::Tcp { certificate, .. }) => certificate.as_ref(),
        (Port::Client | Port::Peer(_) | Port::Monitoring, _) => None,
    };
    let name = certificate.filter(|_| is_direct).and_then(net::common_name);
    let caller = name.and_then(|name| to_caller(rules, name));
    Ok(caller.unwrap_or(Principal::Anonymous))
}

/// Returns the user with this name.
fn to_caller(rules: &Rules, name: String) -> Option<Principal> {
    let password = rules.users.get(&name)?.password_number;
    Some(Principal::User { name, password })
}

/// Returns the certificate that a client has shown at the peer port.
fn peer_certificate<'a>(port: &Port, source: &'a Source) -> Option<&'a CertificateDer<'static>> {
    match (port, source) {
        (Port::Peer(_), Source::Tcp { certificate, .. }) => certificate.as_ref(),
        (Port::Client | Port::Peer(_) | Port::Monitoring, _) => None,
    }
}

/// Returns whether the request comes from the program at the other end of the connection, and not through a proxy or from a
/// web page of another origin. Pages that `-cors` allows may use keys, but do not get the rights of a local program.
pub(crate) fn is_from_here(headers: &HeaderMap) -> bool {
    let is_of_host = |origin| is_of_host(origin, headers);
    !is_proxied(headers) && headers.get(ORIGIN).is_none_or(is_of_host)
}

/// Returns whether a page of this origin came from the host that a request is for, as the console does.
pub(crate) fn is_of_host(origin: &HeaderValue, headers: &HeaderMap) -> bool {
    let host = headers.get(HOST).map(HeaderValue::as_bytes);
    let scheme = host.and_then(|host| origin.as_bytes().strip_suffix(host));
    scheme.is_some_and(|scheme| scheme.ends_with(b"://"))
}

/// Returns whether `-proxy` passed the request on.
pub(crate) fn is_via_proxy(headers: &HeaderMap) -> bool {
    headers.get_all(VIA).iter().any(|via| via == VIA_PROXY)
}

/// Returns whether a request says that it comes from the unix socket of a worker or standby. Any client but a web page can.
pub(in crate::http) fn is_from_proxy_socket(headers: &HeaderMap) -> bool {
    headers.contains_key(FROM_SOCKET.0) && is_via_proxy(headers)
}

/// Returns whether a proxy passed the request on.
pub(crate) fn is_proxied(headers: &HeaderMap) -> bool {
    // The usual headers of a client are skipped, since this runs for each local request.
    let mut names = headers.keys().map(|name| name.as_str());
    names.any(|name| {
        !matches!(
            name,
            "host" | "accept" | "content-type" | "content-length" | "user-agent"
        ) && (PROXY_PREFIXES.iter().any(|start| name.starts_with(start))
            || PROXY_SUFFIXES.iter().any(|end| name.ends_with(end)))
    })
}

/// Adds the challenge to a 401 response. Scripts of web pages get none: the browser would cover their login form with
/// its own dialog.
pub(crate) fn challenge(request: &HeaderMap, response: &mut HeaderMap) {
    let is_fetch = request
        .get("sec-fetch-dest")
        .is_some_and(|value| value == "empty");
    if !is_fetch && !request.contains_key("x-requested-with") && !request.contains_key(ORIGIN) {
        response.insert(
            WWW_AUTHENTICATE,
            HeaderValue::from_static("Basic realm=\"etcd\", charset=\"UTF-8\""),
        );
    }
}

/// Returns the name and the password of basic authentication.
fn parse_basic(value: &[u8]) -> Option<(String, String)> {
    let (scheme, encoded) = value.split_at_checked("Basic ".len())?;
    if !scheme.eq_ignore_ascii_case(b"Basic ") {
        return None;
    }
    let decoded = STANDARD.decode(encoded.trim_ascii()).ok()?;
    let text = String::from_utf8(decoded).ok()?;
    let (name, password) = text.split_once(':')?;
    Some((name.to_owned(), password.to_owned()))
}

#[cfg(test)]
mod tests {
    use oxetcd_base::access::{Change, ROOT};

    use super::*;

    async fn rules(passwords: &Passwords, enabled: bool) -> Rules {
        let mut rules = Rules::default();
        for name in [ROOT, "alice"] {
            let password = passwords.hash(format!("{name}'s")).await.expect("hashed");
            let create = Change::CreateUser {
                name: name.to_owned(),
                password,
                roles: Default::default(),
            };
            rules.apply(&create).expect("created");
        }
        rules.enabled = enabled;
        rules
    }

    fn source(client: &str, server: &str) -> Source {
        Source::Tcp {
            client: client.parse().expect("an address"),
            server: server.parse().expect("an address"),
            certificate: None,
        }
    }

    fn headers(all: &[(&'static str, &str)]) -> HeaderMap {
        let all = all.iter().map(|&(name, value)| {
            let value = HeaderValue::from_str(value).expect("a value");
            (HeaderName::from_static(name), value)
        });
        all.collect()
    }

    fn basic(text: &str) -> String {
        format!("Basic {}", STANDARD.encode(text))
    }

    async fn caller(rules: &Rules, source: &Source, headers: &HeaderMap) -> Option<Principal> {
        let (passwords, names) = (Passwords::default(), PeerNames::default());
        let found = identify((&Port::Client, &names), source, headers, rules, &passwords).await;
        found.ok()
    }

    #[tokio::test]
    async fn without_access_control_a_caller_on_this_host_is_root() {
        let rules = rules(&Passwords::default(), false).await;
        let none = HeaderMap::new();
        for (client, server) in [
            ("127.0.0.1:5000", "127.0.0.1:4001"),
            ("127.0.0.9:5000", "127.0.0.9:4001"),
            ("[::1]:5000", "[::1]:4001"),
            ("[::ffff:127.0.0.1]:5000", "[::ffff:127.0.0.1]:4001"),
            ("10.0.0.1:5000", "10.0.0.1:4001"),
            ("[::ffff:10.0.0.1]:5000", "10.0.0.1:4001"),
        ] {
            let found = caller(&rules, &source(client, server), &none).await;
            assert_eq!(found, Some(Principal::Root), "{client}");
        }
        for client in ["10.0.0.2:5000", "127.0.0.9:5000"] {
            let found = caller(&rules, &source(client, "10.0.0.1:4001"), &none).await;
            assert_eq!(found, Some(Principal::Anonymous), "{client}");
        }
        let user = Source::Unix { uid: 1000 };
        assert_eq!(caller(&rules, &user, &none).await, Some(Principal::Root));
        let local = source("127.0.0.1:5000", "127.0.0.1:4001");
        for name in ["forwarded", "x-forwarded-for", "x-forwarded-host", "via"] {
            let found = caller(&rules, &local, &headers(&[(name, "x")])).await;
            assert_eq!(found, Some(Principal::Anonymous), "{name}");
        }
        for (origin, expected) in [
            ("http://127.0.0.1:4001", Principal::Root),
            ("http://app.example", Principal::Anonymous),
            ("http://1127.0.0.1:4001", Principal::Anonymous),
            ("null", Principal::Anonymous),
        ] {
            let sent = headers(&[("host", "127.0.0.1:4001"), ("origin", origin)]);
            let found = caller(&rules, &local, &sent).await;
            assert_eq!(found, Some(expected), "{origin}");
        }
    }

    #[tokio::test]
    async fn with_access_control_a_caller_shows_who_it_is() {
        let rules = rules(&Passwords::default(), true).await;
        let alice = Some(Principal::User {
            name: "alice".to_owned(),
            password: rules.users["alice"].password_number,
        });
        let none = HeaderMap::new();
        let local = source("127.0.0.1:5000", "127.0.0.1:4001");
        assert_eq!(
            caller(&rules, &local, &none).await,
            Some(Principal::Anonymous)
        );
        let (root, user) = (Source::Unix { uid: 0 }, Source::Unix { uid: 1000 });
        assert_eq!(caller(&rules, &root, &none).await, Some(Principal::Root));
        assert_eq!(
            caller(&rules, &user, &none).await,
            Some(Principal::Anonymous)
        );
        let shown = headers(&[("authorization", &basic("alice:alice's"))]);
        assert_eq!(caller(&rules, &local, &shown).await, alice);
        assert_eq!(
            caller(&rules, &root, &shown).await,
            alice,
            "as the user asks"
        );
        for wrong in [
            basic("alice:wrong"),
            basic("bob:alice's"),
            basic("alice"),
            "Basic %%%".to_owned(),
            "Bearer x".to_owned(),
            "x".to_owned(),
        ] {
            let shown = headers(&[("authorization", &wrong)]);
            assert_eq!(caller(&rules, &root, &shown).await, None, "{wrong}");
        }
    }
}
