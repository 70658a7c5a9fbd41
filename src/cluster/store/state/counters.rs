//! The counters of `/v2/stats/store`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The write counters, named as in `/v2/stats/store`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Counter {
    SetsSuccess,
    SetsFail,
    DeleteSuccess,
    DeleteFail,
    UpdateSuccess,
    UpdateFail,
    CreateSuccess,
    CreateFail,
    CompareAndSwapSuccess,
    CompareAndSwapFail,
    CompareAndDeleteSuccess,
    CompareAndDeleteFail,
    ExpireCount,
}

pub(crate) const COUNTERS: usize = Counter::ExpireCount as usize + 1;

/// The operation counters of a store. The write counters are the same on every member, and are saved in snapshots. The read
/// counters cover only this member since it started, and are shared by all clones of the store.
#[derive(Clone, Debug, Default)]
pub(crate) struct Counters {
    writes: Arc<[u64; COUNTERS]>,
    reads: Arc<Reads>,
}

#[derive(Debug, Default)]
struct Reads {
    found: AtomicU64,
    failed: AtomicU64,
}

/// A snapshot of the operation counters. The fields are in the same order as in the
/// `/v2/stats/store` response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Successful reads on this member since it started.
    pub gets_success: u64,
    /// Failed reads on this member since it started.
    pub gets_fail: u64,
    /// Unconditional writes that succeeded.
    pub sets_success: u64,
    /// Unconditional writes that failed. As in etcd 0.4, an attempt to create a key below a
    /// non-directory key also counts here.
    pub sets_fail: u64,
    /// Unconditional deletions that succeeded. A recursive deletion counts once.
    pub delete_success: u64,
    /// Unconditional deletions that failed, except for attempts to delete the root.
    pub delete_fail: u64,
    /// Successful writes with `prevExist=true`, and successful unconditional TTL refreshes.
    pub update_success: u64,
    /// Failed writes with `prevExist=true`, and failed unconditional TTL refreshes.
    pub update_fail: u64,
    /// Successful creations, with either `prevExist=false` or `POST`.
    pub create_success: u64,
    /// Failed creations, with either `prevExist=false` or `POST`.
    pub create_fail: u64,
    /// Successful writes and TTL refreshes with `prevValue` or `prevIndex`.
    pub compare_and_swap_success: u64,
    /// Failed compare-and-swap operations. As in etcd 0.4, a compare-and-delete of a directory also counts here.
    pub compare_and_swap_fail: u64,
    /// Successful deletions with `prevValue` or `prevIndex`.
    pub compare_and_delete_success: u64,
    /// Failed deletions with `prevValue` or `prevIndex`, except for attempts to delete a directory.
    pub compare_and_delete_fail: u64,
    /// Keys and directories whose TTL ran out. A directory counts once, regardless of its contents.
    pub expire_count: u64,
}

impl Counters {
    pub(crate) fn count(&mut self, counter: Counter) {
        if let Some(count) = Arc::make_mut(&mut self.writes).get_mut(counter as usize) {
            *count += 1;
        }
    }

    pub(crate) fn count_result<T, E>(
        &mut self,
        result: &Result<T, E>,
        success: Counter,
        fail: Counter,
    ) {
        self.count(if result.is_ok() { success } else { fail });
    }

    pub(crate) fn count_read(&self, found: bool) {
        let Reads {
            found: successes,
            failed,
        } = &*self.reads;
        // Use relaxed ordering, because the counters are independent statistics.
        let count = if found { successes } else { failed };
        count.fetch_add(1, Ordering::Relaxed);
    }

    /// Shares the read counters of `other`, so that read statistics continue when a snapshot
    /// replaces the store.
    pub(crate) fn share_reads(&mut self, other: &Self) {
        self.reads = Arc::clone(&other.reads);
    }

    /// Returns the counters of writes, in the order of [`Counter`].
    pub(crate) fn writes(&self) -> &[u64; COUNTERS] {
        &self.writes
    }

    pub(crate) fn set_writes(&mut self, writes: [u64; COUNTERS]) {
        self.writes = Arc::new(writes);
    }

    pub(crate) fn counts(&self) -> Counts {
        let [
            sets_success,
            sets_fail,
            delete_success,
            delete_fail,
            update_success,
            update_fail,
            create_success,
            create_fail,
            compare_and_swap_success,
            compare_and_swap_fail,
            compare_and_delete_success,
            compare_and_delete_fail,
            expire_count,
        ] = *self.writes;

        Counts {
            gets_success: self.reads.found.load(Ordering::Relaxed),
            gets_fail: self.reads.failed.load(Ordering::Relaxed),
            sets_success,
            sets_fail,
            delete_success,
            delete_fail,
            update_success,
            update_fail,
            create_success,
            create_fail,
            compare_and_swap_success,
            compare_and_swap_fail,
            compare_and_delete_success,
            compare_and_delete_fail,
            expire_count,
        }
    }
}
