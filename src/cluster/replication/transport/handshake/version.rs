//! The highest cluster version that a host supports.
//!
//! It follows the verdict of an address check. A program of version 1 neither sends nor reads anything there.

use std::time::Duration;

use bytes::{BufMut, BytesMut};

use oxetcd_base::cluster::ClusterVersion;

use crate::transport::Link;
use crate::transport::http::Failure;
use crate::transport::wire::frame::{self, TooLarge};
use crate::transport::wire::kind::Kind;
use crate::transport::wire::stream::Ended;

/// Timeout for the frame or the end of the link. Both are sent with the verdict, so no round trip is involved.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Appends the frame with the version that this program supports.
pub(in crate::transport) fn put_supported(out: &mut BytesMut) -> Result<(), TooLarge> {
    frame::put(Kind::Answer, out, |out| {
        out.put_u32_le(ClusterVersion::LATEST.0)
    })
}

impl Link {
    /// Reads the version that the listener of an address check supports.
    pub async fn supported_version(mut self) -> Result<ClusterVersion, Failure> {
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
