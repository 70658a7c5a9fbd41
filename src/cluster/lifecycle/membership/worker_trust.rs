//! Tells the commands that reconfigure a worker with managed TLS which members that worker would trust.

use std::fs;
use std::path::Path;
use std::time::Duration;

use futures_util::future::join_all;
use serde::Deserialize;
use tokio::runtime::Builder;

use oxetcd_base::cluster::Address;
use oxetcd_base::cluster::join_token::{InvalidToken, JoinToken, P256Key, ShortId};
use oxetcd_base::util::user_file::strip_comment;
use oxetcd_replication::wal::ENROLMENT_FILE;
use oxetcd_system::net::http::Connection;
use oxetcd_system::net::managed::HostKey;
use oxetcd_system::net::tls::Connector;
use oxetcd_system::net::{ConnectOptions, ProxyRule};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The CAs of a worker.
pub struct WorkerTrust {
    cas: Vec<P256Key>,
    /// The id of the token that the worker has used last.
    token: Option<ShortId>,
}

/// The fields of the enrolment file that decide on the CAs.
#[derive(Deserialize)]
struct StoredTrust {
    cas: Vec<String>,
    token: String,
}

impl WorkerTrust {
    /// Reads the enrolment in a data directory. Returns `None` if there is no readable one.
    pub fn read(data_dir: &Path) -> Option<Self> {
        let bytes = fs::read(data_dir.join(ENROLMENT_FILE)).ok()?;
        let StoredTrust { cas, token } = serde_json::from_slice(&bytes).ok()?;

        Some(Self {
            cas: cas.iter().filter_map(|ca| P256Key::parse(ca)).collect(),
            token: ShortId::parse(&token),
        })
    }

    /// Returns the trust of a worker that starts with a new token.
    pub fn from_token(token: &JoinToken) -> Self {
        Self {
            cas: vec![token.claims.ca],
            token: Some(token.claims.id),
        }
    }

    /// Returns whether a start with `token` would replace these CAs by one that is not among them.
    pub fn is_replaced_by(&self, token: &JoinToken) -> bool {
        self.token != Some(token.claims.id) && !self.cas.contains(&token.claims.ca)
    }

    /// Returns whether one of `members` completes a TLS handshake with a certificate of these CAs.
    ///
    /// This blocks. It uses a throwaway key, and sends no request.
    pub fn accepts_any(&self, members: &[Address]) -> bool {
        let tls = Connector::required();
        let configured =
            HostKey::generate().and_then(|key| key.configure(&tls, "probe", &self.cas));
        let (Ok(()), Ok(runtime)) = (
            configured,
            Builder::new_current_thread().enable_all().build(),
        ) else {
            return false;
        };

        let handshakes = members.iter().map(|member| shake_hands(member, &tls));
        let outcomes = runtime.block_on(join_all(handshakes));
        // Do not wait for a pending name lookup.
        runtime.shutdown_timeout(Duration::ZERO);

        outcomes.contains(&true)
    }
}

/// Parses the file of a join token, which may have comments, and lines that an editor has wrapped.
///
/// # Errors
///
/// [`InvalidToken`]: the rest is not a token.
pub fn parse_token(text: &str) -> Result<JoinToken, InvalidToken> {
    let lines = text.lines().map(strip_comment);
    JoinToken::parse(&lines.flat_map(str::split_whitespace).collect::<String>())
}

async fn shake_hands(member: &Address, tls: &Connector) -> bool {
    let options = ConnectOptions {
        timeout: CONNECT_TIMEOUT,
        keepalive: None,
    };
    Connection::open(member, tls, &ProxyRule::Direct, options)
        .await
        .is_ok()
}
