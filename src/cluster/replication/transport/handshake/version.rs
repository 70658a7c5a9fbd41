//! The highest cluster version that a host supports, and the refusal of a host that is too old.
//!
//! The version follows the verdict of an address check. A program of version 1 closes the link instead. A host that waits to
//! found a cluster then sends the digest of the addresses that it sees.

use std::time::Duration;

use bytes::{BufMut, BytesMut};

use oxetcd_base::cluster::{Address, ClusterVersion, MemberId, PublicKey};

use super::dial::{DialError, dial};
use crate::transport::http::Failure;
use crate::transport::wire::frame::{self, TooLarge};
use crate::transport::wire::kind::Kind;
use crate::transport::wire::stream::Ended;
use crate::transport::{Link, Local, Purpose};

/// Timeout for the frame or the end of the link. Both are sent with the verdict, so no round trip is involved.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Asks the member with this id and this key for the highest cluster version that it supports.
///
/// # Errors
///
/// - [`DialError::TooOld`]: it does not support the oldest cluster version that serves.
/// - The errors of [`dial`].
pub async fn ask_version(
    local: &Local,
    expected: (MemberId, PublicKey),
    address: &Address,
) -> Result<ClusterVersion, DialError> {
    let mut link = dial(local, Some(expected), address, Purpose::AddressCheck).await?;
    let name = link.listener.name.clone();

    let supported = link.supported_version().await?;
    if supported < ClusterVersion::OLDEST_SERVED {
        return Err(DialError::TooOld(name));
    }
    Ok(supported)
}

/// Appends the frame with the version that this program supports.
pub(in crate::transport) fn put_supported(out: &mut BytesMut) -> Result<(), TooLarge> {
    frame::put(Kind::Answer, out, |out| {
        out.put_u32_le(ClusterVersion::LATEST.0)
    })
}

impl Link {
    /// Reads the digest of the addresses with which the listener of an address check is ready to found a cluster. Returns
    /// `None` if it sends none.
    pub async fn read_view(mut self) -> Option<u64> {
        self.supported_version().await.ok()?;
        let frame = self.stream.next(TIMEOUT).await.ok()?;
        let digest = frame.body.first_chunk()?;
        (frame.kind == Kind::Answer).then_some(u64::from_le_bytes(*digest))
    }

    /// Reads the version that the listener of an address check supports.
    async fn supported_version(&mut self) -> Result<ClusterVersion, Failure> {
        let frame = match self.stream.next(TIMEOUT).await {
            Err(Ended::Closed) => return Ok(ClusterVersion::V1),
            frame => frame?,
        };
        let number = frame
            .body
            .first_chunk()
            .filter(|_| frame.kind == Kind::Answer);
        let number = number.ok_or_else(|| Failure::Answer("not a cluster version".to_owned()))?;
        Ok(ClusterVersion(u32::from_le_bytes(*number)))
    }
}
