//! The limits for clients.

use super::error::Error;
use super::merged::Merged;
use super::options::Key;
use super::value::{self, invalid};

/// The largest `-max-value-bytes`: a write with a value and a previous value fits into an entry of the log.
const VALUE_BYTES_MAX: usize = 30 << 20;

/// The resource limits of clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClientLimits {
    /// Number of connections.
    pub connections: usize,
    /// Number of connections from one address; none for half of all.
    pub connections_per_address: Option<usize>,
    /// Number of watches from one address; none for half of all connections.
    pub watches_per_address: Option<usize>,
    /// Length of a value, in bytes.
    pub value_bytes: usize,
    /// Length of all requests that are being received, in bytes.
    pub request_bytes: usize,
    /// Number of long responses that are being sent.
    pub long_responses: usize,
}

impl Merged {
    /// Validate the limits for clients.
    pub(super) fn client_limits(&self) -> Result<ClientLimits, Error> {
        let value_bytes =
            self.require(Key::MaxValueBytes, |text| match value::parse_size(text)? {
                bytes if bytes > VALUE_BYTES_MAX => {
                    invalid("is too large", "at most 31457280, which is 30 MiB")
                }
                bytes => Ok(bytes),
            })?;
        Ok(ClientLimits {
            connections: self.require(Key::MaxConnections, value::parse_size)?,
            connections_per_address: self.get(Key::MaxConnectionsPerAddress, value::parse_size)?,
            watches_per_address: self.get(Key::MaxWatchesPerAddress, value::parse_size)?,
            value_bytes,
            request_bytes: self.require(Key::MaxRequestBytes, value::parse_size)?,
            long_responses: self.require(Key::MaxLongResponses, value::parse_size)?,
        })
    }
}
