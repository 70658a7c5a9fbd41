//! Downloads a cloud-config over HTTP or HTTPS, with retries because the network may still be
//! starting at boot.

use std::time::Duration;

use oxetcd_base::cluster::Address;
use oxetcd_base::util::backoff::Backoff;
use oxetcd_client::{Cause, Client, Request};
use oxetcd_system::host::stderr;
use oxetcd_system::net::ProxyRule;

use super::error::SourceError;
use super::loaded::Loaded;
use crate::form::DOCUMENT_BYTES_MAX;

/// The maximum number of download attempts. With the delays between them, they take about a minute:
/// enough for the network to come up, without blocking the boot for long.
const ATTEMPTS_MAX: u32 = 15;

/// The initial retry delay, which doubles after each failed attempt.
const DELAY: Duration = Duration::from_millis(100);

const DELAY_MAX: Duration = Duration::from_secs(5);

/// Downloads a document over HTTP or HTTPS, retrying transient failures.
///
/// # Errors
///
/// - [`SourceError::Scheme`], [`SourceError::Credentials`], [`SourceError::Character`],
///   [`SourceError::Address`]: the URL cannot be used.
/// - [`SourceError::Runtime`]: the HTTP client cannot be started.
/// - [`SourceError::Status`]: the server responded with a 4xx status other than 408 or 429.
/// - [`SourceError::Fetch`]: the response is too large, or is an insecure redirect.
/// - [`SourceError::GaveUp`]: all attempts failed.
pub(super) fn load(url: &str) -> Result<Loaded, SourceError> {
    let (address, path) = parse(url)?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(SourceError::Runtime)?;
    let bytes = runtime.block_on(fetch(url, address, &path))?;

    Ok(Loaded {
        name: String::from(url),
        bytes: Some(bytes),
        ..Loaded::default()
    })
}

/// Splits a URL into the server's address and the request target.
fn parse(url: &str) -> Result<(Address, String), SourceError> {
    let unknown_scheme = || SourceError::Scheme {
        url: String::from(url),
    };
    let (scheme, rest) = url.split_once("://").ok_or_else(unknown_scheme)?;
    let scheme = scheme.to_ascii_lowercase();
    let port = match scheme.as_str() {
        "http" => 80,
        "https" => 443,
        _ => return Err(unknown_scheme()),
    };

    // Drop the fragment, because it is not part of an HTTP request.
    let rest = rest.split('#').next().unwrap_or_default();
    let (host, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
    if let Some((_, host)) = host.rsplit_once('@') {
        let url = format!("{scheme}://...@{host}{path}");
        return Err(SourceError::Credentials { url });
    }
    if !rest.bytes().all(|byte| byte.is_ascii_graphic()) {
        let url = String::from(url);
        return Err(SourceError::Character { url });
    }

    let base = format!("{scheme}://{host}");
    let address = Address::parse_with_port(&base, port)
        .map_err(|error| SourceError::Address { url: base, error })?;
    let path = if path.starts_with('/') {
        String::from(path)
    } else {
        format!("/{path}")
    };
    Ok((address, path))
}

/// Downloads the document, retrying transient failures.
async fn fetch(url: &str, address: Address, path: &str) -> Result<Vec<u8>, SourceError> {
    let client = Client::new(vec![address])
        .with_proxy(ProxyRule::Environment)
        .with_body_bytes_max(DOCUMENT_BYTES_MAX);
    let mut backoff = Backoff::new(DELAY, DELAY_MAX);
    let mut attempts = 1;

    loop {
        let url = String::from(url);
        let error = match client.send(&Request::page(path)).await {
            Ok(response) if response.is_success() => return Ok(response.body.to_vec()),
            Ok(response) => {
                let status = response.status;
                let error = SourceError::Status { url, status };
                // Do not retry client errors, except 408 Request Timeout and 429 Too Many Requests, which are transient.
                if (400..500).contains(&status) && !matches!(status, 408 | 429) {
                    return Err(error);
                }
                error
            }
            Err(error) if is_final(&error) => return Err(SourceError::Fetch { url, error }),
            Err(error) => SourceError::Fetch { url, error },
        };

        if attempts == ATTEMPTS_MAX {
            let error = Box::new(error);
            return Err(SourceError::GaveUp { attempts, error });
        }
        stderr::line(format_args!("etcd-cloudinit: {error}; retrying"));
        tokio::time::sleep(backoff.next_delay()).await;
        attempts += 1;
    }
}

/// Returns whether a retry would fail in the same way.
fn is_final(error: &oxetcd_client::Error) -> bool {
    let oxetcd_client::Error::NoMember(tried) = error else {
        return false;
    };
    tried
        .iter()
        .any(|(_, cause)| matches!(cause, Cause::TooLong(_) | Cause::InsecureRedirect(_)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_urls_are_rejected() {
        for bad in [
            "https:///x",
            "http://",
            "ftp://example.com",
            "example.com/x",
            "http://a/b c",
            "http://a b/c",
            "http://a/\u{fc}",
            "http://a/b\n",
        ] {
            assert!(load(bad).is_err(), "{bad}");
        }
        let error = load("http://me:secret@a.example/x").map(|loaded| loaded.name);
        let error = error.expect_err("a password").to_string();
        assert!(
            !error.contains("secret") && error.contains("a.example/x"),
            "{error}"
        );
    }

    #[test]
    fn a_url_has_an_address_and_a_path() {
        for (url, expected, path) in [
            ("HTTP://a.example", "http://a.example:80", "/"),
            ("Https://a.example?b=c", "https://a.example:443", "/?b=c"),
            (
                "http://[fd00::1]:8080/d?e#f",
                "http://[fd00::1]:8080",
                "/d?e",
            ),
        ] {
            let (address, target) = parse(url).expect(url);
            assert_eq!((address.url().as_str(), target.as_str()), (expected, path));
        }
    }
}
