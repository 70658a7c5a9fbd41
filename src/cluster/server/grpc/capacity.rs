//! The limits on the memory that unsent responses take: that of their connection, and `-max-long-responses`.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::Status;

use oxetcd_system::limits::{Client, Resource, Share};

/// The longest response that is not counted at all.
pub(crate) const UNCOUNTED_BYTES_MAX: usize = 2 << 10;

/// The bytes of unary responses that one connection may have waiting for its client. Its watches may have as many again.
const UNSENT_BYTES_MAX: u32 = 16 << 20;

/// The part of them from which the connection is congested.
const CONGESTED_BYTES: usize = 1 << 20;

/// The length above which the response to a read counts against `-max-long-responses`, and that of a watch against its connection.
pub(super) const LONG_BYTES: usize = 64 << 10;

/// The length for which it counts once. Unlike a listing of v2, it is in memory as a whole.
const SHARE_BYTES: usize = 1 << 20;

/// The capacity for unsent responses on a connection.
#[derive(Clone)]
pub(crate) struct UnsentBytes(Arc<Semaphore>);

/// The capacity that the response of a unary call holds until it is sent.
#[derive(Default)]
pub(crate) struct Capacity {
    unsent: Option<OwnedSemaphorePermit>,
    share: Option<Share>,
}

impl Capacity {
    /// Runs a call that returns its response and the length of that, and takes the capacity for it.
    ///
    /// A long read that does not fit is dropped, so that it takes no memory while it waits, and is run again once it has the
    /// capacity. A write cannot be repeated, and waits only for its connection.
    ///
    /// # Errors
    ///
    /// That of the call; `ResourceExhausted` if the port allows no long response.
    pub(crate) async fn run<T, F>(
        client: &Client,
        unsent: &UnsentBytes,
        is_read: impl Fn() -> bool,
        mut call: impl FnMut() -> F,
    ) -> Result<(T, usize, Self), Status>
    where
        F: Future<Output = Result<(T, usize), Status>>,
    {
        let mut capacity = Self::default();
        loop {
            let (response, length) = call().await?;
            let admitted = capacity.admit(client, unsent, (response, length), &is_read);
            if let Some(response) = admitted.await? {
                return Ok((response, length, capacity));
            }
        }
    }

    /// Runs a read as [`Capacity::run`] does, but only once there is capacity for a response that is not long. So a
    /// stream takes no memory for its next chunk while it waits.
    pub(super) async fn run_for_chunk<T, F>(
        client: &Client,
        unsent: &UnsentBytes,
        mut read: impl FnMut() -> F,
    ) -> Result<(T, usize, Self), Status>
    where
        F: Future<Output = Result<(T, usize), Status>>,
    {
        let capacity = Self {
            unsent: unsent.acquire(LONG_BYTES).await,
            share: None,
        };
        let (response, length) = read().await?;
        if length <= LONG_BYTES {
            return Ok((response, length, capacity));
        }

        drop((response, capacity));
        Self::run(client, unsent, || true, read).await
    }

    /// Returns the response if it fits; otherwise none, once the capacity for it is taken.
    async fn admit<T>(
        &mut self,
        client: &Client,
        unsent: &UnsentBytes,
        (response, length): (T, usize),
        is_read: impl FnOnce() -> bool,
    ) -> Result<Option<T>, Status> {
        if length <= LONG_BYTES || !is_read() {
            *self = Self::default();
            if length > UNCOUNTED_BYTES_MAX {
                self.unsent = unsent.acquire(length).await;
            }
            return Ok(Some(response));
        }
        let limit = client.limit(Resource::LongResponses);
        let shares = length.div_ceil(SHARE_BYTES).min(limit).max(1);
        if self.unsent.is_none() {
            let permit = unsent.0.clone().try_acquire_many_owned(to_permits(length));
            self.unsent = permit.ok();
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
            self.unsent = unsent.acquire(length).await;
        }
        self.share = Some(Box::pin(client.wait_for_long_responses(shares)).await?);
        Ok(None)
    }
}

impl UnsentBytes {
    /// Waits for the capacity for a response of this length, in the order of arrival.
    pub(super) async fn acquire(&self, length: usize) -> Option<OwnedSemaphorePermit> {
        let permit = self.0.clone().acquire_many_owned(to_permits(length));
        permit.await.ok()
    }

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

/// Returns the part of a connection's capacity that a response takes. Any response fits while it is the only one.
fn to_permits(length: usize) -> u32 {
    u32::try_from(length).map_or(UNSENT_BYTES_MAX, |all| all.min(UNSENT_BYTES_MAX))
}
