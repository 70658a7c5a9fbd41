//! The thread that makes long responses, such as listings of large directories, piece by piece.
//!
//! It has a lower priority than those that serve connections: a client that lists all keys again and again must not delay
//! the others.

use std::sync::OnceLock;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;

use bytes::Bytes;
use futures_util::{Stream, stream};
use rustix::process::nice;
use tokio::sync::oneshot;
use tracing::{debug, warn};

/// Nice increment of the thread: it gets about a tenth of the time of one that serves, if there is not enough for both.
const NICER: i32 = 10;

/// Makes one piece of a response.
type Job = Box<dyn FnOnce() + Send>;

/// Returns the pieces that `next` returns; it is called when the client has taken the piece before.
pub(crate) fn pieces<F>(next: F) -> impl Stream<Item = Bytes> + Send
where
    F: FnMut() -> Option<Bytes> + Send + 'static,
{
    stream::unfold(next, |mut next| async move {
        let (made, piece) = oneshot::channel();
        run(Box::new(move || {
            let piece = next().map(|piece| (piece, next));
            // The client may have disconnected.
            let _ = made.send(piece);
        }));
        piece.await.ok().flatten()
    })
}

/// Runs a job on the thread, which starts with the first one. The queue is as long as there are long responses, of which
/// the number is limited.
fn run(job: Job) {
    static THREAD: OnceLock<Option<Sender<Job>>> = OnceLock::new();
    match THREAD.get_or_init(start) {
        Some(thread) => {
            if let Err(failed) = thread.send(job) {
                failed.0();
            }
        }
        None => job(),
    }
}

fn start() -> Option<Sender<Job>> {
    let (jobs, queue) = channel();
    let thread = thread::Builder::new().name("listings".to_owned());
    match thread.spawn(move || work(&queue)) {
        Ok(_) => Some(jobs),
        Err(error) => {
            warn!(%error, "thread for long responses not started");
            None
        }
    }
}

fn work(queue: &Receiver<Job>) {
    // On Linux, this applies to the calling thread alone.
    if let Err(error) = nice(NICER) {
        debug!(%error, "priority of the thread for long responses not lowered");
    }
    queue.iter().for_each(|job| job());
}

#[cfg(test)]
mod tests {
    use futures_util::StreamExt;

    use super::*;

    fn priority() -> i32 {
        rustix::process::getpriority_process(None).expect("a priority")
    }

    #[tokio::test]
    async fn pieces_are_made_in_order_by_a_thread_of_low_priority() {
        let mut left = 3;
        let pieces = pieces(move || {
            left -= 1;
            let name = thread::current().name().map(str::to_owned);
            (left >= 0).then(|| Bytes::from(format!("{left} {name:?} {}", priority())))
        });
        let pieces: Vec<Bytes> = pieces.collect().await;
        let nicer = (priority() + NICER).min(19);
        let expected = [2, 1, 0].map(|left| format!("{left} {:?} {nicer}", Some("listings")));
        assert_eq!(pieces, expected);
    }
}
