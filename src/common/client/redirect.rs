//! Following redirects, and deciding which targets get the password.

use std::sync::atomic::Ordering;

use iri_string::types::{UriAbsoluteStr, UriReferenceStr, UriStr};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

use oxetcd_base::cluster::Address;

use super::error::{Cause, Failure};
use super::response::Response;
use super::sync::parse_members;
use super::{Client, Request};

/// The number of redirects that are followed; one more is an error.
const REDIRECTS_MAX: usize = 5;

/// Characters that servers leave in a `Location` although RFC 3986 forbids them.
const FORBIDDEN: &AsciiSet = &CONTROLS
    .add(b' ')
    .add(b'"')
    .add(b'<')
    .add(b'>')
    .add(b'\\')
    .add(b'^')
    .add(b'`')
    .add(b'{')
    .add(b'|')
    .add(b'}');

#[doc(hidden)]
impl Client {
    /// Returns whether every response so far came from a server that may have the password.
    pub fn has_stayed_in_cluster(&self) -> bool {
        !self.has_left_cluster.load(Ordering::Relaxed)
    }

    /// Sends a request, and returns the first response that is no redirect, with its sender.
    pub(super) async fn follow_redirects(
        &self,
        member: &Address,
        request: &Request,
    ) -> Result<(Address, Response), Failure> {
        let (mut server, mut target) = (member.clone(), request.target.clone());
        for _ in 0..=REDIRECTS_MAX {
            let response = self.transport.exchange(&server, &target, request).await?;
            let Some(location) = response.redirect(&request.method) else {
                return Ok((server, response));
            };
            let Some((next, next_target)) = resolve_location(&server, &target, location) else {
                return Err(Failure::unsent(Cause::BadRedirect(location.to_owned())));
            };
            if server.tls && !next.tls {
                return Err(Failure::unsent(Cause::InsecureRedirect(
                    location.to_owned(),
                )));
            }
            if self.has_user() && !self.transport.trusts(&next) {
                let cluster = response
                    .cluster_id()
                    .filter(|_| self.transport.trusts(&server));
                if self.is_member_of(&next, cluster).await? {
                    self.transport.trust(&next);
                } else {
                    self.has_left_cluster.store(true, Ordering::Relaxed);
                }
            }
            (server, target) = (next, next_target);
        }
        Err(Failure::unsent(Cause::TooManyRedirects))
    }

    /// Returns the leader to which `member` redirects plain requests, if `member` is a standby.
    pub(super) async fn find_redirect_target(&self, member: &Address) -> Option<Address> {
        let request = Request::page("/v2/machines");
        let (server, _) = self.follow_redirects(member, &request).await.ok()?;
        if server == *member {
            return None;
        }
        Some(server)
    }

    /// Checks, without the password, that the leader named by a standby of `cluster` is a member of it.
    async fn is_member_of(&self, server: &Address, cluster: Option<&str>) -> Result<bool, Failure> {
        if cluster.is_none() {
            return Ok(false);
        }
        let response = self.transport.probe(server, "/v2/machines").await;
        let response = response.map_err(Failure::unsent)?;
        let members = parse_members(&String::from_utf8_lossy(&response.body));
        Ok(response.cluster_id() == cluster
            && members.is_ok_and(|members| members.contains(server)))
    }
}

/// Resolves a `Location` against the URL of a request (RFC 3986); returns the next server and request target.
pub fn resolve_location(
    server: &Address,
    target: &str,
    location: &str,
) -> Option<(Address, String)> {
    let location = escape(location);
    let reference = UriReferenceStr::new(&location).ok()?;
    let scheme = if server.tls { "https" } else { "http" };
    // A unix socket has no authority, so the base has a placeholder.
    let base = escape(&format!("{scheme}://server{target}"));
    let url = reference
        .resolve_against(UriAbsoluteStr::new(&base).ok()?)
        .to_string();
    let url = UriStr::new(&url).ok()?;
    let (scheme, authority) = (url.scheme_str(), url.authority_str()?);
    let next = if reference.authority_str().is_some() {
        let port = if scheme.eq_ignore_ascii_case("https") {
            443
        } else {
            80
        };
        Address::parse_with_port(&format!("{scheme}://{authority}"), port).ok()?
    } else {
        server.clone()
    };
    let path = url.path_str().strip_prefix('/').unwrap_or_default();
    let query = url.query_str().map(|query| format!("?{query}"));
    Some((next, format!("/{path}{}", query.unwrap_or_default())))
}

/// Percent-encodes what is not valid in a URL. Brackets stay around an IPv6 host only.
fn escape(url: &str) -> String {
    let url = utf8_percent_encode(&escape_stray_percents(url), FORBIDDEN).to_string();
    let host_end = url.find(']').filter(|_| url.contains("//["));
    let (host, rest) = url.split_at(host_end.map_or(0, |end| end + 1));
    format!("{host}{}", rest.replace('[', "%5B").replace(']', "%5D"))
}

fn escape_stray_percents(url: &str) -> String {
    let mut parts = url.split('%');
    let mut escaped = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let is_escape = part.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
        escaped.extend([if is_escape { "%" } else { "%25" }, part]);
    }
    escaped
}
