//! Manages a child process that renders templates: starts it, sends it keys, limits its time, and
//! diagnoses its exit.

use std::io::{self, ErrorKind, Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::Path;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use nix::libc::{SIGABRT, SIGKILL, SIGSEGV};
use nix::time::clock_getcpuclockid;
use nix::unistd::Pid;

use super::child::{ALLOCATION_FAILED, ARGUMENT, PANIC_STATUS};
use super::failure::{CPU_TIME_MAX, JOB_CPU_TIME_MAX, OUTPUT_BYTES_MAX, Runaway, SandboxError};
use super::job::{Job, Rendering};
use super::wire::{self, Reply};
use crate::engine::Output;
use crate::watched::tree::{Pages, Tree};

/// The path of the running executable, which stays valid after an upgrade has replaced or removed the file.
const OWN_EXECUTABLE: &str = "/proc/self/exe";

/// The glibc malloc settings for a child process: a single heap that grows in huge pages. Without
/// them, a new child spends much of its time on page faults.
const MALLOC_TUNABLES: &str = "glibc.malloc.arena_max=1:glibc.malloc.hugetlb=1:\
    glibc.malloc.top_pad=0x400000:glibc.malloc.mmap_threshold=0x400000";

/// The interval at which the parent checks a child's time limits while blocked on the socket to
/// that child.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// The wall-clock limit for rendering one template. It catches a child process that is suspended or
/// starved of CPU time, and so would not reach the CPU time limit.
const STALL_MAX: Duration = Duration::from_secs(120);

/// The total CPU time after which a child process gets no more rendering jobs. Replacing the
/// process limits how much memory it can leak.
const REUSE_CPU_TIME_MAX: Duration = Duration::from_millis(100);

/// A handle to a child process that renders templates. Dropping the handle kills the process.
pub(super) struct Worker {
    child: Child,
    socket: UnixStream,
    stderr: UnixStream,
}

/// The socket to the rendering child process, wrapped to check the job's limits on each read and
/// write. An exceeded limit is returned as an I/O error that wraps [`SandboxError`].
struct Supervised<'w> {
    worker: &'w Worker,
    may_continue: &'w mut dyn FnMut(Duration) -> bool,
    /// The name of the template that the child is working on.
    name: &'w str,
    began: Instant,
    /// The CPU time that the child had used before the current template.
    cpu_before: Duration,
    /// The CPU time that the child had used before the job.
    cpu_before_job: Duration,
}

impl Worker {
    pub(super) fn start() -> io::Result<Self> {
        let (socket, child_socket) = UnixStream::pair()?;
        let (stderr, child_stderr) = UnixStream::pair()?;
        socket.set_read_timeout(Some(CHECK_INTERVAL))?;
        socket.set_write_timeout(Some(CHECK_INTERVAL))?;
        stderr.set_nonblocking(true)?;

        // Fall back to argv[0], because a chroot may have no /proc.
        let program = if Path::new(OWN_EXECUTABLE).exists() {
            OWN_EXECUTABLE.into()
        } else {
            std::env::args_os().next().unwrap_or_default()
        };

        let child = Command::new(program)
            .arg0("etcdctl")
            .arg(ARGUMENT)
            .env("GLIBC_TUNABLES", MALLOC_TUNABLES)
            .env_remove("RUST_BACKTRACE")
            .stdin(OwnedFd::from(child_socket))
            .stdout(OwnedFd::from(child_stderr.try_clone()?))
            .stderr(OwnedFd::from(child_stderr))
            .spawn()?;
        Ok(Self {
            child,
            socket,
            stderr,
        })
    }

    /// Renders the templates of `job` in the child process. `may_continue` is called regularly with
    /// the child's CPU time, and cancels the job by returning false.
    ///
    /// After an error, drop this `Worker` instead of reusing it.
    pub(super) fn run(
        &mut self,
        job: &Job,
        tree: &Tree,
        may_continue: &mut dyn FnMut(Duration) -> bool,
    ) -> Result<Rendering, SandboxError> {
        let pages = Pages::split(tree);
        let mut rendering = Rendering::default();
        let cpu_before_job = self.read_cpu_time()?;
        let mut output_bytes = 0;

        for template in &job.templates {
            let mut stream = Supervised {
                worker: self,
                may_continue,
                name: &template.name,
                began: Instant::now(),
                cpu_before: self.read_cpu_time()?,
                cpu_before_job,
            };

            let is_first = rendering.texts.is_empty();
            if is_first && let Err(error) = wire::send(&mut stream, &(job, pages.to_index())) {
                return Err(self.explain(&template.name, error));
            }

            let output = match stream.receive_output(&pages) {
                Ok(output) => output,
                Err(error) => return Err(self.explain(&template.name, error)),
            };

            // The child's memory limit does not cover the output, which this process keeps.
            output_bytes += output.text.len() + output.usage.count_bytes();
            if output_bytes > OUTPUT_BYTES_MAX {
                return Err(SandboxError::Runaway(
                    template.name.clone(),
                    Runaway::TotalSize,
                ));
            }
            rendering.push(output);
        }
        Ok(rendering)
    }

    pub(super) fn is_reusable(&mut self) -> bool {
        let is_alive = matches!(self.child.try_wait(), Ok(None));
        is_alive
            && self
                .read_cpu_time()
                .is_ok_and(|used| used < REUSE_CPU_TIME_MAX)
    }

    fn read_cpu_time(&self) -> io::Result<Duration> {
        let pid = Pid::from_raw(self.child.id().cast_signed());
        Ok(clock_getcpuclockid(pid)?.now()?.into())
    }

    /// Diagnoses a socket error that occurred while the child was processing the template `name`.
    /// If the child has died, its exit status and stderr give the cause.
    fn explain(&mut self, name: &str, error: io::Error) -> SandboxError {
        let error = match error.downcast::<SandboxError>() {
            Ok(known) => return known,
            Err(other) => other,
        };
        let has_ended = matches!(
            error.kind(),
            ErrorKind::UnexpectedEof | ErrorKind::BrokenPipe | ErrorKind::ConnectionReset
        );
        if !has_ended {
            return error.into();
        }

        // Use a default status if `wait` fails. That happens if this process was started with
        // SIGCHLD ignored, because the kernel then discards the child's exit status.
        let status = self.child.wait().unwrap_or_default();
        let mut message = String::new();
        let _ = self.stderr.read_to_string(&mut message);
        let ending = match message.trim().lines().next() {
            Some(line) => line.to_owned(),
            None => status.to_string(),
        };

        let has_crashed = status.code() == Some(PANIC_STATUS)
            || matches!(status.signal(), Some(SIGABRT | SIGSEGV));
        let runaway = if message.contains(ALLOCATION_FAILED) {
            Runaway::Memory
        } else if message.contains("stack overflow") {
            Runaway::Stack
        } else if status.signal() == Some(SIGKILL) {
            Runaway::Killed
        } else if has_crashed {
            Runaway::Crash(ending)
        } else {
            return io::Error::other(ending).into();
        };
        SandboxError::Runaway(name.to_owned(), runaway)
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        // Ignore errors, which only mean that the child is already gone.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Supervised<'_> {
    /// Waits for the child process to render the current template.
    fn receive_output(&mut self, pages: &Pages<'_>) -> io::Result<Output> {
        loop {
            match wire::receive(&mut *self)? {
                // The child fetches the hook's keys on demand, in batches called pages.
                Reply::NeedsPage(number) => wire::write_frame(&mut *self, &pages.encode(number))?,
                Reply::Failed(error) => {
                    return Err(io::Error::other(SandboxError::Template(error)));
                }
                Reply::Rendered {
                    warnings,
                    host_names,
                    skipped_keys,
                    usage,
                } => {
                    let text =
                        String::from_utf8(wire::read_frame(self)?).map_err(io::Error::other)?;
                    return Ok(Output {
                        text,
                        warnings,
                        host_names,
                        skipped_keys,
                        usage,
                    });
                }
            }
        }
    }

    /// Runs `attempt`, a read or write on the child process's socket, and retries it after each
    /// socket timeout. Before each try, fails if the rendering job has run out of time or was
    /// cancelled.
    fn transfer(
        &mut self,
        mut attempt: impl FnMut(&UnixStream) -> io::Result<usize>,
    ) -> io::Result<usize> {
        loop {
            self.check_limits().map_err(io::Error::other)?;
            match attempt(&self.worker.socket) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                result => return result,
            }
        }
    }

    fn check_limits(&mut self) -> Result<(), SandboxError> {
        let cpu_time = self.worker.read_cpu_time()?;
        if cpu_time > self.cpu_before + CPU_TIME_MAX {
            return Err(SandboxError::Runaway(self.name.to_owned(), Runaway::Time));
        }
        if cpu_time > self.cpu_before_job + JOB_CPU_TIME_MAX {
            return Err(SandboxError::Runaway(
                self.name.to_owned(),
                Runaway::TotalTime,
            ));
        }

        if self.began.elapsed() > STALL_MAX {
            let cause = format!("it got almost no CPU time for {} s", STALL_MAX.as_secs());
            return Err(io::Error::other(cause).into());
        }

        if !(self.may_continue)(cpu_time) {
            return Err(SandboxError::Cancelled);
        }
        Ok(())
    }
}

impl Read for Supervised<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.transfer(|mut socket| socket.read(buffer))
    }
}

impl Write for Supervised<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.transfer(|mut socket| socket.write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
