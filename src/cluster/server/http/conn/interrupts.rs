//! The events that interrupt a connection: its timeouts, and the stop of the server.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream, SelectAll};
use tokio::sync::watch;

use super::activity::{Activity, IdleEvent};
use crate::http::Limits;

/// Time for which requests may still take when the server stops; then their connections are closed.
pub(crate) const GRACE: Duration = Duration::from_secs(1);

/// An interruption of a connection that its client keeps open.
#[derive(Clone, Copy)]
pub(super) enum Interrupt {
    IdleEvent(IdleEvent),
    Stopping,
}

/// Returns the interruptions of a connection. Unlike the branches of a `select`, each is polled only when it is woken itself, not for
/// every request.
pub(super) fn interrupts(
    activity: Arc<Activity>,
    limits: Limits,
    mut stop: watch::Receiver<bool>,
) -> SelectAll<BoxStream<'static, Interrupt>> {
    let quiet = stream::unfold((activity, limits), async |(activity, limits)| {
        let quiet = activity.next_idle_event(&limits).await;
        Some((Interrupt::IdleEvent(quiet), (activity, limits)))
    });
    let stopping = stream::once(async move {
        let _ = stop.wait_for(|&stop| stop).await;
        Interrupt::Stopping
    });
    stream::select_all([quiet.boxed(), stopping.boxed()])
}
