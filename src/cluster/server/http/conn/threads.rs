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

use oxetcd_replication::consensus::{Wakes, run_batcher};
use oxetcd_system::net::RuntimeThread;

use super::balance::{self, Loads};

/// One thread per CPU that serves connections. A connection stays on its thread unless `balance` migrates it, so its
/// requests wake no other thread: on a work-stealing runtime a read takes a fifth more CPU time.
pub(crate) struct ClientThreads {
    threads: Vec<ClientThread>,
    /// The runtime that started the threads, if any.
    pool: Option<Handle>,
}

struct ClientThread {
    runner: RuntimeThread,
    wakes: Arc<Wakes>,
}

/// The task of a connection.
type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

impl ClientThreads {
    /// Starts the threads.
    ///
    /// # Errors
    ///
    /// The errors of [`RuntimeThread::start`].
    pub(crate) fn start() -> io::Result<Self> {
        Self::with_threads(available_parallelism().map_or(1, usize::from))
    }

    fn with_threads(count: usize) -> io::Result<Self> {
        let loads = Loads::new(count);
        let threads = (0..count).map(|number| {
            let runner = RuntimeThread::start("clients")?;
            let wakes = Arc::new(Wakes::default());
            let loads = loads.clone();
            runner.runtime().spawn(async move { loads.join(number) });
            runner.runtime().spawn(wakes.clone().pass_on());
            runner.runtime().spawn(run_batcher());
            Ok(ClientThread { runner, wakes })
        });
        Ok(Self {
            threads: threads.collect::<io::Result<_>>()?,
            pool: Handle::try_current().ok(),
        })
    }

    /// Runs CPU-heavy work, such as a TLS handshake, on the pool: on a client thread it would delay the other connections.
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

    /// Serves a connection on the thread that has the fewest.
    pub(crate) fn spawn<F>(
        self: &Arc<Self>,
        stream: TcpStream,
        serve: impl FnOnce(TcpStream) -> F + Send + 'static,
    ) where
        F: Future<Output = ()> + Send,
    {
        let tasks = |number: &usize| {
            self.threads[*number]
                .runner
                .runtime()
                .metrics()
                .num_alive_tasks()
        };
        let closed = |error| debug!("connection closed before the first request: {error}");
        match ((0..self.threads.len()).min_by_key(tasks), stream.into_std()) {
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

    /// Runs a task on the thread with this number, until it ends or migrates.
    fn run(self: &Arc<Self>, number: usize, mut task: Task) {
        let Some(thread) = self.threads.get(number) else {
            return;
        };
        let (threads, wakes) = (self.clone(), thread.wakes.clone());
        thread.runner.runtime().spawn(async move {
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
                threads.run(destination, task);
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
        let threads = Arc::new(ClientThreads::with_threads(2).expect("threads"));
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
        threads.run(0, Box::pin(task));
        let moves: Vec<_> = std::iter::from_fn(|| receiver.blocking_recv()).collect();
        assert_eq!(moves, [true, true]);
    }
}
