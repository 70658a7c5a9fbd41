//! The members at which a proxy has open streams.
//!
//! A stream stays at its member when the proxy moves to another one to spread the load, because
//! many clients do not resume a stream. The proxy then keeps checking the former member, so that
//! no stream waits forever at a member without a quorum.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::sync::watch;

use oxetcd_base::cluster::Address;

/// The consecutive failed checks after which a former member loses its streams. A single check can
/// fail because of an election.
const FAILED_CHECKS_MAX: u32 = 2;

/// The open streams of a proxy, by member.
#[derive(Default)]
pub(crate) struct Attachments(Mutex<HashMap<Address, MemberStreams>>);

/// The tie of one stream to its member.
pub(super) struct Attachment(watch::Receiver<()>);

#[derive(Default)]
struct MemberStreams {
    /// A channel with one receiver for each stream. Dropping the sender ends the streams.
    sender: watch::Sender<()>,
    failed_checks: u32,
}

impl Attachments {
    pub(super) fn attach(&self, member: &Address) -> Attachment {
        let mut members = self.lock();
        let streams = members.entry(member.clone()).or_default();
        Attachment(streams.sender.subscribe())
    }

    /// Ends all streams at `member`.
    pub(super) fn fail(&self, member: &Address) {
        self.lock().remove(member);
    }

    /// Lists the members with open streams, apart from the member in use.
    pub(crate) fn list_former(&self, in_use: &Address) -> Vec<Address> {
        let mut members = self.lock();
        members.retain(|_, streams| !streams.sender.is_closed());
        members
            .keys()
            .filter(|member| *member != in_use)
            .cloned()
            .collect()
    }

    /// Records a health check of a former member, and ends its streams after repeated failures.
    pub(crate) fn record_check(&self, member: &Address, is_healthy: bool) {
        let mut members = self.lock();
        let Some(streams) = members.get_mut(member) else {
            return;
        };

        streams.failed_checks = if is_healthy {
            0
        } else {
            streams.failed_checks + 1
        };
        if streams.failed_checks >= FAILED_CHECKS_MAX {
            members.remove(member);
        }
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<Address, MemberStreams>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Attachment {
    /// Waits until the member has failed. This is cancel-safe.
    pub(super) async fn failed(&mut self) {
        let _closed = self.0.changed().await;
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn streams_at_a_former_member_end_after_two_failed_checks_in_a_row() {
        let [home, former] = ["a:1", "b:1"].map(|text| Address::parse(text).expect("an address"));
        let attachments = Attachments::default();
        let mut stream = attachments.attach(&former);
        assert_eq!(
            attachments.list_former(&home),
            std::slice::from_ref(&former)
        );

        for (is_healthy, has_ended) in
            [(false, false), (true, false), (false, false), (false, true)]
        {
            attachments.record_check(&former, is_healthy);
            assert_eq!(stream.failed().now_or_never().is_some(), has_ended);
        }

        drop(attachments.attach(&former));
        assert!(attachments.list_former(&home).is_empty());
    }
}
