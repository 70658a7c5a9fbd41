//! The limits on the memory that unsent responses take: that of their connection, and `-max-long-responses`.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::Status;

use crate::limits::{Client, Resource, Share};

/// The longest response that is not counted at all.
pub(crate) const UNCOUNTED_BYTES_MAX: usize = 2 << 10;

/// The bytes of unary responses that one connection may have waiting for its client.
const UNSENT_BYTES_MAX: u32 = 16 << 20;

/// The part of them from which the connection is congested.
const CONGESTED_BYTES: usize = 1 << 20;

/// The length above which the response to a read or of a watch counts against `-max-long-responses`.
const LONG_BYTES: usize = 64 << 10;

/// The length for which it counts once. Unlike a listing of v2, it is in memory as a whole.
const SHARE_BYTES: usize = 1 << 20;

/// The capacity for unsent responses on a connection.
#[derive(Clone)]
pub(crate) struct UnsentBytes(Arc<Semaphore>);

/// The capacity that the response of a unary call holds until it is sent.
#[derive(Default)]
pub(crate) struct Room {
    unsent: Option<OwnedSemaphorePermit>,
    share: Option<Share>,
}

impl Room {
    /// Takes the capacity for a response of this length, and returns the response.
    ///
    /// A long read that does not fit is dropped, so that it takes no memory while it waits. Then this returns `None` once it
    /// has the capacity, and the caller reads again. A write cannot be repeated, and waits only for its connection.
    ///
    /// # Errors
    ///
    /// `ResourceExhausted`: the port allows no long response.
    pub(crate) async fn admit<T>(
        &mut self,
        client: &Client,
        unsent: &UnsentBytes,
        (response, length): (T, usize),
        is_read: impl FnOnce() -> bool,
    ) -> Result<Option<T>, Status> {
        let capacity = || unsent.0.clone();
        // Any response fits while it is the only one.
        let bytes = u32::try_from(length).map_or(UNSENT_BYTES_MAX, |all| all.min(UNSENT_BYTES_MAX));
        if length <= LONG_BYTES || !is_read() {
            *self = Self::default();
            if length > UNCOUNTED_BYTES_MAX {
                self.unsent = capacity().acquire_many_owned(bytes).await.ok();
            }
            return Ok(Some(response));
        }
        let limit = client.limit(Resource::LongResponses);
        let shares = length.div_ceil(SHARE_BYTES).min(limit).max(1);
        if self.unsent.is_none() {
            self.unsent = capacity().try_acquire_many_owned(bytes).ok();
        }
        // The keys may have grown since the last read.
        self.share.take_if(|share| share.amount() < shares);
        if self.unsent.is_some() && self.share.is_none() {
            self.share = client.try_take_long_responses(shares);
        }
        if self.share.is_some() {
            return Ok(Some(response));
        }
        drop(response);
        // The connection comes first, so that the calls of a stalled one do not hold the shares of its whole address.
        if self.unsent.is_none() {
            self.unsent = capacity().acquire_many_owned(bytes).await.ok();
        }
        self.share = Some(Box::pin(client.wait_for_long_responses(shares)).await?);
        Ok(None)
    }
}

/// Waits for the capacity that a response of a watch holds until it is sent. A short one needs none.
pub(super) async fn wait_for_events(client: &Client, length: usize) -> Option<Share> {
    if length <= LONG_BYTES {
        return None;
    }
    let limit = client.limit(Resource::LongResponses);
    let shares = length.div_ceil(SHARE_BYTES).min(limit).max(1);
    Box::pin(client.wait_for_long_responses(shares)).await.ok()
}

impl UnsentBytes {
    /// Returns whether many responses wait for the client.
    pub(crate) fn is_congested(&self) -> bool {
        self.0.available_permits() + CONGESTED_BYTES < UNSENT_BYTES_MAX as usize
    }
}

impl Default for UnsentBytes {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(UNSENT_BYTES_MAX as usize)))
    }
}
