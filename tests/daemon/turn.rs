//! Sharing the host: tests with clusters run together, except one that needs the CPUs for itself.

use std::any::Any;
use std::cell::RefCell;
use std::sync::{PoisonError, RwLock};

static HOST: RwLock<()> = RwLock::new(());

thread_local! {
    /// The guard of the test on this thread, which ends with the test.
    static TURN: RefCell<Option<Box<dyn Any>>> = const { RefCell::new(None) };
}

/// Waits until no other test runs alone.
pub fn run_together() {
    TURN.with_borrow_mut(|turn| {
        turn.get_or_insert_with(|| Box::new(HOST.read().unwrap_or_else(PoisonError::into_inner)));
    });
}

/// Waits until no other test has a cluster, and keeps it so. For a test that depends on a short, fixed time of the product.
pub fn run_alone() {
    drop(TURN.take());
    let guard = HOST.write().unwrap_or_else(PoisonError::into_inner);
    TURN.set(Some(Box::new(guard)));
}
