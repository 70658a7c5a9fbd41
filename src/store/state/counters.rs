//! The counters of `/v2/stats/store`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The counters of writes, with their names in the API.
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

/// The number of counters of writes.
pub(crate) const COUNTERS: usize = Counter::ExpireCount as usize + 1;

/// The counters of a store. Those of writes are the same on every member, and part of the image. Those of reads count
/// what this member read since it started; all clones share them.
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

/// The counters at one moment, in the order of `/v2/stats/store`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Reads that succeeded.
    pub gets_success: u64,
    /// Reads that failed.
    pub gets_fail: u64,
    /// Unconditional writes that succeeded.
    pub sets_success: u64,
    /// Unconditional writes that failed, and creations below a file, as in etcd 0.4.
    pub sets_fail: u64,
    /// Deletions that succeeded.
    pub delete_success: u64,
    /// Deletions that failed.
    pub delete_fail: u64,
    /// Updates that succeeded.
    pub update_success: u64,
    /// Updates that failed.
    pub update_fail: u64,
    /// Creations that succeeded, in order or not.
    pub create_success: u64,
    /// Creations that failed.
    pub create_fail: u64,
    /// Swaps that succeeded.
    pub compare_and_swap_success: u64,
    /// Swaps that failed, and conditional deletions of a directory, as in etcd 0.4.
    pub compare_and_swap_fail: u64,
    /// Conditional deletions that succeeded.
    pub compare_and_delete_success: u64,
    /// Conditional deletions that failed.
    pub compare_and_delete_fail: u64,
    /// Keys and directories that expired.
    pub expire_count: u64,
}

impl Counters {
    /// Increments a counter of writes.
    pub(crate) fn count(&mut self, counter: Counter) {
        if let Some(count) = Arc::make_mut(&mut self.writes).get_mut(counter as usize) {
            *count += 1;
        }
    }

    /// Increments the counter `success` or `fail`, depending on `result`.
    pub(crate) fn count_result<T, E>(
        &mut self,
        result: &Result<T, E>,
        success: Counter,
        fail: Counter,
    ) {
        self.count(if result.is_ok() { success } else { fail });
    }

    /// Counts a read as successful or failed.
    pub(crate) fn count_read(&self, found: bool) {
        let Reads {
            found: successes,
            failed,
        } = &*self.reads;
        // Use relaxed ordering, because the counters are independent statistics.
        let count = if found { successes } else { failed };
        count.fetch_add(1, Ordering::Relaxed);
    }

    /// Makes these counters share the read counts of `other`.
    pub(crate) fn share_reads(&mut self, other: &Self) {
        self.reads = Arc::clone(&other.reads);
    }

    /// Returns the counters of writes, in the order of [`Counter`].
    pub(crate) fn writes(&self) -> &[u64; COUNTERS] {
        &self.writes
    }

    /// Sets the counters of writes.
    pub(crate) fn set_writes(&mut self, writes: [u64; COUNTERS]) {
        self.writes = Arc::new(writes);
    }

    /// Returns the current counts.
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
