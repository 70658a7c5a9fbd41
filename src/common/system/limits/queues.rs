//! Waiting for [`Resource::LongResponses`] in the order of arrival.
//!
//! A call first waits in the queue of its address until it fits into the limit of that address, and then in the queue of the
//! port. So no later call passes it, and an address whose clients do not read delays no other.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use tokio::sync::{Notify, Semaphore};

use super::{Client, Exceeded, Resource, Share};

/// The calls of a port that wait for long responses. Each queue is a semaphore whose permit is held by its first call.
pub(super) struct Queues {
    by_address: Mutex<HashMap<IpAddr, Weak<Semaphore>>>,
    /// Has a further reference for each call that waits in any queue.
    port: Arc<Semaphore>,
    response_ended: Notify,
}

impl Default for Queues {
    fn default() -> Self {
        Self {
            by_address: Mutex::default(),
            port: Arc::new(Semaphore::new(1)),
            response_ended: Notify::new(),
        }
    }
}

impl Queues {
    /// Wakes the first calls, since a long response has ended.
    pub(super) fn notify(&self) {
        self.response_ended.notify_waiters();
    }

    /// Returns whether a new call from `address` has to wait behind another one. Takes no lock while no call waits.
    fn has_call_before(&self, address: IpAddr) -> bool {
        let is_used = |queue: &Weak<Semaphore>| queue.strong_count() > 0;
        Arc::strong_count(&self.port) > 1
            && (self.port.available_permits() == 0
                || self.lock().get(&address).is_some_and(is_used))
    }

    fn find(&self, address: IpAddr) -> Arc<Semaphore> {
        let mut queues = self.lock();
        if let Some(queue) = queues.get(&address).and_then(Weak::upgrade) {
            return queue;
        }
        queues.retain(|_, queue| queue.strong_count() > 0);
        let queue = Arc::new(Semaphore::new(1));
        queues.insert(address, Arc::downgrade(&queue));
        queue
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<IpAddr, Weak<Semaphore>>> {
        (self.by_address.lock()).unwrap_or_else(PoisonError::into_inner)
    }
}

impl Client {
    /// Takes `amount` of long responses if it is free and no call waits for it. A failure does not count as a refusal.
    pub fn try_take_long_responses(&self, amount: usize) -> Option<Share> {
        if self.budget.queues.has_call_before(self.address) {
            return None;
        }
        let mut share = self.empty_share(Resource::LongResponses);
        share.try_grow(amount).ok().map(|()| share)
    }

    /// Waits until it can take `amount` of long responses, after the earlier calls.
    ///
    /// # Errors
    ///
    /// [`Exceeded`]: `amount` is above the limit of an address.
    pub async fn wait_for_long_responses(&self, amount: usize) -> Result<Share, Exceeded> {
        let Some(used_max) = self.limit(Resource::LongResponses).checked_sub(amount) else {
            return self.take(Resource::LongResponses, amount);
        };
        let queues = &self.budget.queues;
        let (own, port) = (queues.find(self.address), queues.port.clone());
        let _own_turn = own.acquire().await;
        let mut port_turn = None;
        let mut share = self.empty_share(Resource::LongResponses);
        loop {
            // Before the attempt, so that no end is missed.
            let ended = queues.response_ended.notified();
            if self.count_long_responses() > used_max {
                // Responses of v2 do not wait, and may have filled the address again.
                port_turn = None;
            } else if port_turn.is_none() {
                port_turn = Some(port.acquire().await);
                continue;
            } else if share.try_grow(amount).is_ok() {
                return Ok(share);
            }
            ended.await;
        }
    }

    fn count_long_responses(&self) -> usize {
        let used = self.budget.used();
        let of_address = used.by_address.get(&self.address);
        of_address.map_or(0, |used| used[Resource::LongResponses as usize])
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;
    use crate::limits::{Budget, Limit, RESOURCES};

    /// Returns three addresses that may have two long responses each, and four together.
    fn create_clients() -> [Client; 3] {
        let limit = Limit {
            total: 4,
            per_address: 2,
        };
        let budget = Budget::new([limit; RESOURCES]);
        [1, 2, 3].map(|host| Client::new(budget.clone(), [10, 0, 0, host].into()))
    }

    #[test]
    fn an_address_waits_in_order_and_delays_no_other() {
        let [one, other, _] = create_clients();
        let held = one.try_take_long_responses(1);
        let [mut first, mut second] = [2, 1].map(|n| Box::pin(one.wait_for_long_responses(n)));
        assert!((&mut first).now_or_never().is_none());
        assert!((&mut second).now_or_never().is_none());
        assert!(one.try_take_long_responses(1).is_none());
        assert!(other.try_take_long_responses(2).is_some());
        let at_once = |amount| other.wait_for_long_responses(amount).now_or_never();
        assert!(matches!(at_once(2), Some(Ok(_))));
        drop(held);
        let share = first.now_or_never();
        assert!(matches!(share, Some(Ok(_))) && (&mut second).now_or_never().is_none());
        drop(share);
        assert!(matches!(second.now_or_never(), Some(Ok(_))));
        assert_eq!(one.budget.usage(Resource::LongResponses).refused, 0);
        assert!(matches!(at_once(3), Some(Err(_))));
    }

    #[test]
    fn short_reads_of_other_addresses_do_not_pass_a_long_one() {
        let [one, two, three] = create_clients();
        let (held, _also_held) = (
            two.try_take_long_responses(1),
            three.try_take_long_responses(2),
        );
        let mut long = Box::pin(one.wait_for_long_responses(2));
        let mut short = Box::pin(two.wait_for_long_responses(1));
        assert!((&mut long).now_or_never().is_none());
        assert!(two.try_take_long_responses(1).is_none());
        assert!((&mut short).now_or_never().is_none());
        drop(held);
        assert!((&mut short).now_or_never().is_none());
        assert!(matches!(long.now_or_never(), Some(Ok(_))));
        assert!(matches!(short.now_or_never(), Some(Ok(_))));
    }

    #[test]
    fn a_cancelled_call_leaves_the_queues() {
        let [one, two, three] = create_clients();
        let _held = (
            two.try_take_long_responses(1),
            three.try_take_long_responses(2),
        );
        assert!(one.wait_for_long_responses(2).now_or_never().is_none());
        assert!(one.try_take_long_responses(1).is_some());
    }
}
