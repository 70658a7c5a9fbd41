//! The report of a health check that has passed with only a redirect.

use serde::{Deserialize, Serialize};

const PATH_BYTES_MAX: usize = 64;
const HOST_BYTES_MAX: usize = 80;

/// A redirect in response to a `health` path. It omits the target's path and query, which may have
/// a token, and may differ in each response.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct HealthRedirect {
    /// The requested path, unless it is long or has a query.
    path: Option<String>,
    target: RedirectTarget,
    /// The target's host, unless it is the instance's own address.
    host: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RedirectTarget {
    /// A URL with the instance's own scheme, address and port.
    Instance,
    Https,
    #[serde(other)]
    Elsewhere,
}

impl HealthRedirect {
    pub fn new(path: &str, target: RedirectTarget, host: Option<String>) -> Self {
        let mut redirect = Self {
            path: Some(path.to_owned()),
            target,
            host,
        };
        redirect.bound();
        redirect
    }

    /// Drops each text that is too long, or that YAML would need in quotes.
    pub(super) fn bound(&mut self) {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/-._~:".contains(&byte);
        for (field, limit) in [
            (&mut self.path, PATH_BYTES_MAX),
            (&mut self.host, HOST_BYTES_MAX),
        ] {
            let text = field.as_deref().unwrap_or_default();
            if text.len() > limit || !text.bytes().all(is_plain) {
                *field = None;
            }
        }
    }

    /// Says what the check misses on `hosts`, and which setting corrects that.
    pub(crate) fn explain(&self, hosts: &str) -> String {
        let target = match self.target {
            RedirectTarget::Instance => "the same instance",
            RedirectTarget::Https => "HTTPS",
            RedirectTarget::Elsewhere => "another address",
        };
        format!(
            "`health` gets only a redirect to {target} on {hosts}, so a broken instance can count as healthy; in service.yaml, write {}",
            self.suggest_setting()
        )
    }

    fn suggest_setting(&self) -> String {
        const OTHER_PATH: &str = "a path that responds with 2xx";

        let path = self.path.as_deref().unwrap_or("PATH");
        let mut headers = Vec::from_iter(self.host.iter().map(|host| format!("Host: {host}")));
        match self.target {
            RedirectTarget::Instance => {
                return format!("`health: {{path: {path}}}`, or {OTHER_PATH}");
            }
            RedirectTarget::Https => headers.push("X-Forwarded-Proto: https".to_owned()),
            RedirectTarget::Elsewhere => {}
        }

        if headers.is_empty() {
            return format!("`health: {{path: PATH}}` with {OTHER_PATH}");
        }
        let headers = headers.join(", ");
        format!("`health: {{path: {path}, headers: {{{headers}}}}}`, or {OTHER_PATH}")
    }
}
