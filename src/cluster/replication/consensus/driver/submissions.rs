//! Batches each thread's requests to the driver, which is the Raft event loop.
//!
//! Waking the driver costs a system call. A thread that serves many connections often parses
//! several requests in a row, so [`run_batcher`] sends them together with a single wakeup.

use std::cell::RefCell;
use std::sync::Arc;

use tokio::sync::Notify;

use crate::consensus::input::{DriverInput, DriverRequest, InputSender};

thread_local! {
    /// The requests that this thread has buffered for the Raft driver, or `None` if the thread
    /// sends each request directly.
    static BATCH: RefCell<Option<RequestBatch>> = const { RefCell::new(None) };
}

struct RequestBatch {
    /// The input channel of the driver that will receive `requests`. `None` while the batch is
    /// empty.
    inputs: Option<Arc<InputSender>>,
    requests: Vec<DriverRequest>,
    first: Arc<Notify>,
}

impl RequestBatch {
    fn send(&mut self) {
        if let Some(inputs) = self.inputs.take() {
            // Ignore the error: if the driver has stopped, dropping the requests wakes their callers.
            let _ = inputs.send(DriverInput::Requests(std::mem::take(&mut self.requests)));
        }
    }
}

/// Batches the requests that this thread's tasks send to the Raft driver. A batch is sent after the
/// currently runnable tasks have been polled. The future never completes, and must stay on one
/// thread.
pub async fn run_batcher() {
    let first = Arc::new(Notify::new());
    BATCH.set(Some(RequestBatch {
        inputs: None,
        requests: Vec::new(),
        first: first.clone(),
    }));

    loop {
        first.notified().await;
        BATCH.with_borrow_mut(|batch| batch.as_mut().map(RequestBatch::send));
    }
}

/// Sends a request to the Raft driver. If the driver has stopped, the request is dropped without a
/// response.
pub(crate) fn submit(inputs: &Arc<InputSender>, request: DriverRequest) {
    BATCH.with_borrow_mut(|batch| match batch {
        Some(batch) => {
            // If the batch holds requests for a different driver, send those first. This happens
            // when a removed member rejoins, because the process then starts a new driver.
            if let Some(other) = &batch.inputs
                && !Arc::ptr_eq(inputs, other)
            {
                batch.send();
            }

            if batch.inputs.is_none() {
                batch.inputs = Some(inputs.clone());
                batch.first.notify_one();
            }
            batch.requests.push(request);
        }
        None => {
            let _ = inputs.send(DriverInput::Requests(vec![request]));
        }
    });
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc::unbounded_channel;
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn the_requests_of_a_turn_arrive_together_at_their_driver() {
        let [(first, at_first), (second, at_second)] = [unbounded_channel(), unbounded_channel()];
        let [first, second] = [first, second].map(Arc::new);
        let request = || DriverRequest::Barrier(oneshot::channel().0);
        submit(&first, request());
        tokio::spawn(run_batcher());
        tokio::task::yield_now().await;
        for inputs in [&first, &first, &second, &second, &second, &first] {
            submit(inputs, request());
        }
        tokio::task::yield_now().await;
        for (mut inputs, expected) in [(at_first, vec![1, 2, 1]), (at_second, vec![3])] {
            let requests = std::iter::from_fn(|| inputs.try_recv().ok()).map(|input| {
                if let DriverInput::Requests(requests) = input {
                    requests.len()
                } else {
                    0
                }
            });
            assert_eq!(requests.collect::<Vec<_>>(), expected);
        }
    }
}
