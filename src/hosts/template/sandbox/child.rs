//! The child process that renders templates. It limits its own memory, and then executes the jobs
//! that the parent sends over a socket on stdin.

use std::io::{self, Read};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::panic::PanicHookInfo;
use std::process::exit;
use std::sync::Arc;

use nix::sys::prctl;
use rustix::process::{Resource, getrlimit, setrlimit};

use oxetcd_system::host::stderr;

use super::failure::MEMORY_BYTES_MAX;
use super::job::{Job, STACK_BYTES};
use super::wire::{self, Reply};
use crate::watched::tree::PageIndex;

/// The command-line argument that makes this program render templates as a child process. It
/// includes the version, so that an executable of another release cannot misread a job.
pub(super) const ARGUMENT: &str = concat!("--render-templates=", env!("CARGO_PKG_VERSION"));

/// The exit status by which the parent recognizes that the rendering process has panicked.
pub(super) const PANIC_STATUS: i32 = 101;

/// The start of the message with which Rust aborts when an allocation fails.
pub(super) const ALLOCATION_FAILED: &str = "memory allocation";

/// Executes jobs until the parent kills this process or exits.
pub(super) fn run() -> ! {
    or_exit(restrict());
    std::panic::set_hook(Box::new(exit_after_panic));

    let socket = Arc::new(or_exit(to_socket(io::stdin())));
    let engine = std::thread::Builder::new().stack_size(STACK_BYTES);
    or_exit(engine.spawn(move || {
        loop {
            or_exit(serve_job(&socket));
        }
    }));

    // Exit when the parent exits, because only the parent enforces the time limit. Stderr is a
    // socket to which the parent never writes, so this read blocks until the parent's end is
    // closed.
    let _ = or_exit(to_socket(io::stderr())).read_exact(&mut [0]);
    exit(0)
}

fn restrict() -> io::Result<()> {
    // Make this process the OOM killer's first choice. Ignore an error, because a chroot may have no /proc.
    let _ = std::fs::write("/proc/self/oom_score_adj", "1000");

    // Name the process. It was started as `/proc/self/exe`, so `ps` would show it as "exe".
    let _ = prctl::set_name(c"etcdctl-render");

    // Disable core dumps. Exceeding the memory limit aborts this process, and its dump would be
    // large and contain possibly secret values.
    prctl::set_dumpable(false)?;

    let mut limit = getrlimit(Resource::Data);
    limit.current = Some(limit.current.unwrap_or(u64::MAX).min(MEMORY_BYTES_MAX));
    Ok(setrlimit(Resource::Data, limit)?)
}

fn serve_job(socket: &Arc<UnixStream>) -> io::Result<()> {
    let stream = socket.as_ref();
    let (job, index): (Job, PageIndex) = wire::receive(stream)?;

    let parent = Arc::clone(socket);
    let tree = Arc::new(index.into_tree(move |number| {
        or_exit(wire::send(parent.as_ref(), &Reply::NeedsPage(number)));
        or_exit(wire::read_frame(parent.as_ref()))
    }));

    let result = job.execute(&tree, None, |output| {
        let reply = Reply::Rendered {
            warnings: output.warnings,
            host_names: output.host_names,
            skipped_keys: output.skipped_keys,
            usage: output.usage,
        };
        or_exit(wire::send(stream, &reply));
        or_exit(wire::write_frame(stream, output.text.as_bytes()));
    });
    result.or_else(|error| wire::send(stream, &Reply::Failed(error)))
}

/// Prints the location of a panic, and exits. The panic message is omitted, because it may quote the value of a key.
fn exit_after_panic(panic: &PanicHookInfo<'_>) {
    if panic.payload_as_str() == Some("capacity overflow") {
        stderr::line(ALLOCATION_FAILED);
    } else if let Some(place) = panic.location() {
        stderr::line(format!("panic at {place}"));
    }
    exit(PANIC_STATUS)
}

fn to_socket(stream: impl AsFd) -> io::Result<UnixStream> {
    Ok(stream.as_fd().try_clone_to_owned()?.into())
}

fn or_exit<T>(result: io::Result<T>) -> T {
    result.unwrap_or_else(|error| {
        stderr::line(error);
        exit(1)
    })
}
