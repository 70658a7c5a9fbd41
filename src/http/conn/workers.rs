//! The threads that serve a port.

use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Poll;
use std::thread::available_parallelism;

use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tracing::debug;

use super::balance::{self, Loads};
use crate::consensus::{Wakes, run_batcher};
use crate::net::RuntimeThread;

/// A thread for each processor, on which connections are served. A connection stays on its thread while that has the right
/// load, so that its requests wake no other one: with a pool of threads that take over each other's tasks, a read
/// takes a fifth more CPU time.
pub struct Workers {
    workers: Vec<Worker>,
    /// The runtime that started the workers, if any.
    pool: Option<Handle>,
}

pub use self::Workers as Lanes;

struct Worker {
    thread: RuntimeThread,
    wakes: Arc<Wakes>,
}

/// The task of a connection.
type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

impl Workers {
    /// Start the threads.
    ///
    /// # Errors
    ///
    /// The errors of [`RuntimeThread::start`].
    pub fn start() -> io::Result<Self> {
        Self::with_threads(available_parallelism().map_or(1, usize::from))
    }

    fn with_threads(count: usize) -> io::Result<Self> {
        let loads = Loads::new(count);
        let workers = (0..count).map(|number| {
            let thread = RuntimeThread::start("clients")?;
            let wakes = Arc::new(Wakes::default());
            let loads = loads.clone();
            thread.runtime().spawn(async move { loads.join(number) });
            thread.runtime().spawn(wakes.clone().pass_on());
            thread.runtime().spawn(run_batcher());
            Ok(Worker { thread, wakes })
        });
        Ok(Self {
            workers: workers.collect::<io::Result<_>>()?,
            pool: Handle::try_current().ok(),
        })
    }

    /// Runs CPU-heavy work, such as a TLS handshake, on the pool: on a worker it would delay the other connections.
    ///
    /// # Errors
    ///
    /// The work failed, or the pool has shut down.
    pub(crate) async fn offload<T: Send + 'static>(
        &self,
        work: impl Future<Output = io::Result<T>> + Send + 'static,
    ) -> io::Result<T> {
        // Dropping the set cancels the work.
        let mut task = JoinSet::new();
        task.spawn_on(work, &self.pool.clone().unwrap_or_else(Handle::current));
        task.join_next().await.ok_or(io::ErrorKind::Interrupted)??
    }

    /// Serve a connection on the thread that has the fewest.
    pub(crate) fn spawn<F>(
        self: &Arc<Self>,
        stream: TcpStream,
        serve: impl FnOnce(TcpStream) -> F + Send + 'static,
    ) where
        F: Future<Output = ()> + Send,
    {
        let tasks = |number: &usize| {
            self.workers[*number]
                .thread
                .runtime()
                .metrics()
                .num_alive_tasks()
        };
        let closed = |error| debug!("connection closed before the first request: {error}");
        match ((0..self.workers.len()).min_by_key(tasks), stream.into_std()) {
            (Some(number), Ok(stream)) => {
                let task = async move {
                    match TcpStream::from_std(stream) {
                        Ok(stream) => serve(stream).await,
                        Err(error) => closed(error),
                    }
                };
                self.run(number, Box::pin(task));
            }
            (_, Err(error)) => closed(error),
            (None, Ok(_)) => {}
        }
    }

    /// Run a task on the thread with this number, until it ends or leaves for another one.
    fn run(self: &Arc<Self>, number: usize, mut task: Task) {
        let Some(worker) = self.workers.get(number) else {
            return;
        };
        let (workers, wakes) = (self.clone(), worker.wakes.clone());
        worker.thread.runtime().spawn(async move {
            let destination = {
                let mut running = pin!(wakes.collect(task.as_mut()));
                poll_fn(|context| match running.as_mut().poll(context) {
                    Poll::Ready(()) => Poll::Ready(None),
                    Poll::Pending => match balance::take_destination() {
                        None => Poll::Pending,
                        destination => Poll::Ready(destination),
                    },
                })
                .await
            };
            if let Some(destination) = destination {
                workers.run(destination, task);
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use tokio::sync::mpsc;

    use super::*;

    #[test]
    fn a_connection_continues_on_another_thread() {
        let workers = Arc::new(Workers::with_threads(2).expect("threads"));
        let (sender, mut receiver) = mpsc::unbounded_channel();
        let task = async move {
            assert!(!balance::leave().await);
            for to in [1, 0] {
                let here = thread::current().id();
                balance::tests::let_next_leave(to);
                // It can be woken there as well.
                let moved = balance::leave().await && here != thread::current().id();
                tokio::task::yield_now().await;
                sender.send(moved).expect("it is received");
            }
        };
        workers.run(0, Box::pin(task));
        let moves: Vec<_> = std::iter::from_fn(|| receiver.blocking_recv()).collect();
        assert_eq!(moves, [true, true]);
    }
}
