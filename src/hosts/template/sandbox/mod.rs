//! Runs the template engine in child processes, so that a runaway template cannot affect other
//! hooks.
//!
//! - `job` describes the work: the templates of one hook.
//! - `worker` sends jobs to a child process, using the protocol in `wire`.
//! - `child` runs in the child process, which is another copy of this executable.
//! - `failure` defines the resource limits.
//!
//! A child lives only while jobs run or are about to run, so an idle host has none, unless a hook
//! keeps one ready with a [`Batch`].
//!
//! A program that embeds this library must call [`enable_template_sandbox`] to use child processes.
//! Without that call, jobs run on a thread, with an instruction limit but no limits on time or
//! memory.

mod child;
mod failure;
mod job;
mod wire;
mod worker;

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use tokio::sync::{Semaphore, oneshot};

use oxetcd_base::util::mutex::lock;

use crate::watched::tree::Tree;
use worker::Worker;

pub use failure::{OUTPUT_BYTES_MAX, Runaway, SandboxError};
pub use job::{Job, JobTemplate, Rendering, Task};

/// The CPU time after which a rendering job counts as slow. The job then needs a slot in
/// `SLOW_SLOTS` instead of `QUICK_SLOTS`, so that it does not hold up quick jobs.
const SLOW_AFTER: Duration = Duration::from_millis(250);

/// The maximum number of MiniJinja instructions that a template may execute. Applies only if the
/// template is rendered on a thread instead of in a child process.
const FUEL_ON_THREAD: u64 = 20_000_000;

/// The time for which a child process started by `prestart` is kept alive while it waits for its
/// first rendering job.
const PRESTART_LIFETIME: Duration = Duration::from_millis(50);

const SLOT_COUNT: usize = 2;

/// The limits on concurrent rendering jobs, which bound memory use. Slow jobs (see `SLOW_AFTER`)
/// have separate slots, so that they cannot block quick jobs.
static QUICK_SLOTS: Semaphore = Semaphore::const_new(SLOT_COUNT);
static SLOW_SLOTS: Semaphore = Semaphore::const_new(SLOT_COUNT);

/// Whether `enable_template_sandbox` was called, so that templates can be rendered in child
/// processes.
static IS_ENABLED: AtomicBool = AtomicBool::new(false);

/// The idle child processes that can be reused for rendering. All running and waiting jobs share
/// one pool, which is dropped when the last job ends.
#[derive(Default)]
struct Pool(Mutex<Vec<Worker>>);

/// A series of jobs. While it exists, all jobs reuse child processes.
pub struct Batch(Arc<Pool>);

impl Default for Batch {
    fn default() -> Self {
        Self(Pool::join())
    }
}

impl Batch {
    pub fn run(&self, job: &Job, tree: &Arc<Tree>) -> Result<Rendering, SandboxError> {
        self.0.run(job, tree, &mut |_| true)
    }
}

/// Makes this program render templates in child processes, with limits on their memory and time.
///
/// Call this first in `main`. Child processes re-execute the same program, and in a child this function never returns.
pub fn enable_template_sandbox() {
    if std::env::args_os().skip(1).eq([child::ARGUMENT]) {
        child::run();
    }
    IS_ENABLED.store(true, Ordering::Relaxed);
}

/// Runs a template rendering job synchronously. Unlike `run`, ignores the limit on concurrent jobs.
pub fn run_blocking(job: &Job, tree: &Arc<Tree>) -> Result<Rendering, SandboxError> {
    Batch::default().run(job, tree)
}

/// Runs a job in a child process, once the limit on concurrent jobs allows it. Dropping the future
/// kills the child process.
pub async fn run(job: Job, tree: &Arc<Tree>) -> Result<Rendering, SandboxError> {
    if job.templates.is_empty() {
        return Ok(Rendering::default());
    }

    let job = Arc::new(job);
    match run_in_slot(&job, tree, false).await {
        // The job exceeded `SLOW_AFTER`, and was cancelled because all slots for slow jobs were
        // taken. Restart it once one of those slots is free.
        Err(SandboxError::Cancelled) => run_in_slot(&job, tree, true).await,
        result => result,
    }
}

/// Starts a rendering process in the background, so that it can initialize while the caller waits
/// for the keys.
pub fn prestart() {
    let pool = Pool::join();
    let is_in_use = Arc::strong_count(&pool) > 1;
    if is_in_use || !IS_ENABLED.load(Ordering::Relaxed) {
        return;
    }

    tokio::task::spawn_blocking(move || {
        // Hold the pool's lock while the child starts, so that a job waits for this child instead
        // of starting a second one. Ignore a failed start, because the job will try again and
        // report the error.
        lock(&pool.0).extend(Worker::start());
        std::thread::sleep(PRESTART_LIFETIME);
    });
}

async fn run_in_slot(
    job: &Arc<Job>,
    tree: &Arc<Tree>,
    mut is_slow: bool,
) -> Result<Rendering, SandboxError> {
    let pool = Pool::join();
    let slots = if is_slow { &SLOW_SLOTS } else { &QUICK_SLOTS };
    let mut slot = slots.acquire().await.map_err(io::Error::other)?;

    let job = Arc::clone(job);
    let tree = Arc::clone(tree);
    let (sender, receiver) = oneshot::channel();
    tokio::task::spawn_blocking(move || {
        let result = pool.run(&job, &tree, &mut |cpu_time| {
            if !is_slow && cpu_time > SLOW_AFTER {
                let Ok(slow_slot) = SLOW_SLOTS.try_acquire() else {
                    return false;
                };
                slot = slow_slot;
                is_slow = true;
            }
            !sender.is_closed()
        });

        drop(slot);

        // Ignore a send error, because the caller may be gone.
        let _ = sender.send(result);
        // Send the result first, because ending a child process can block until it exits.
        if QUICK_SLOTS.available_permits() == SLOT_COUNT {
            pool.keep_one();
        }
        drop(pool);
    });
    receiver.await.map_err(io::Error::other)?
}

impl Pool {
    /// Returns the shared pool of child processes, creating it if no other job is using it.
    fn join() -> Arc<Self> {
        static SHARED: Mutex<Weak<Pool>> = Mutex::new(Weak::new());

        let mut shared = lock(&SHARED);
        let pool = shared.upgrade().unwrap_or_default();
        *shared = Arc::downgrade(&pool);
        pool
    }

    fn run(
        &self,
        job: &Job,
        tree: &Arc<Tree>,
        may_continue: &mut dyn FnMut(Duration) -> bool,
    ) -> Result<Rendering, SandboxError> {
        if job.templates.is_empty() {
            return Ok(Rendering::default());
        }
        if !IS_ENABLED.load(Ordering::Relaxed) {
            return run_on_thread(job, tree);
        }

        let mut worker = self.take_worker()?;
        let rendering = worker.run(job, tree, may_continue)?;
        if worker.is_reusable() {
            lock(&self.0).push(worker);
        }
        Ok(rendering)
    }

    /// Ends all idle child processes but one, because a batch may outlive a burst of jobs.
    fn keep_one(&self) {
        let mut idle = lock(&self.0);
        let kept = idle.len().min(1);
        let surplus = idle.split_off(kept);
        drop(idle);
        drop(surplus);
    }

    fn take_worker(&self) -> io::Result<Worker> {
        let idle = lock(&self.0).pop();

        // Reuse the idle child process only if it is still usable. Otherwise a process that the
        // kernel killed while idle would be reported as a crash of the next template.
        if let Some(mut worker) = idle
            && worker.is_reusable()
        {
            return Ok(worker);
        }
        Worker::start()
    }
}

fn run_on_thread(job: &Job, tree: &Arc<Tree>) -> Result<Rendering, SandboxError> {
    let execute = || {
        let mut rendering = Rendering::default();
        job.execute(tree, Some(FUEL_ON_THREAD), |output| rendering.push(output))?;
        Ok(rendering)
    };

    std::thread::scope(|scope| {
        std::thread::Builder::new()
            .stack_size(job::STACK_BYTES)
            .spawn_scoped(scope, execute)?
            .join()
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}
