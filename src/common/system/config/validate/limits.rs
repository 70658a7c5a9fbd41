//! The limits for clients.

use super::Merged;
use crate::config::errors::ConfigError;
use crate::config::table::OptionId;
use crate::config::values::{self, invalid};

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
    pub(crate) fn client_limits(&self) -> Result<ClientLimits, ConfigError> {
        let value_bytes =
            self.require(OptionId::MaxValueBytes, |text| {
                match values::parse_size(text)? {
                    bytes if bytes > VALUE_BYTES_MAX => {
                        invalid("is too large", "at most 31457280, which is 30 MiB")
                    }
                    bytes => Ok(bytes),
                }
            })?;
        Ok(ClientLimits {
            connections: self.require(OptionId::MaxConnections, values::parse_size)?,
            connections_per_address: self
                .get(OptionId::MaxConnectionsPerAddress, values::parse_size)?,
            watches_per_address: self.get(OptionId::MaxWatchesPerAddress, values::parse_size)?,
            value_bytes,
            request_bytes: self.require(OptionId::MaxRequestBytes, values::parse_size)?,
            long_responses: self.require(OptionId::MaxLongResponses, values::parse_size)?,
        })
    }
}
