//! The host: signals, the service manager, logging, and exit statuses.
//!
//! - [`atomic_file`]: atomic replacement of files.
//! - [`backup_timer`]: whether the nightly backups are scheduled.
//! - [`block_device`]: whether a disk responds.
//! - [`cgroups`]: the control groups and the unit of a process.
//! - [`client_name`]: `etcdctl` or `oxetcdctl`, in messages.
//! - [`exit`]: why a program fails, its exit status, and what a panic does.
//! - [`logging`]: log messages, to stderr or to the journal. [`log_limit`]: how often one is repeated.
//! - [`log_queue`]: output that does not wait for a stalled log.
//! - `memory_limit`: the memory of the host or cgroup.
//! - [`owner`]: running as the owner of the data directory.
//! - [`private_directory`]: directories that only their owner may enter.
//! - [`process`]: what this process uses, and the space left on a disk.
//! - [`procfs`]: the processes and sockets in `/proc`.
//! - `program`: why a program cannot be started.
//! - [`signals`]: SIGINT, SIGTERM and SIGHUP.
//! - [`stderr`]: messages of commands.
//! - [`systemd`]: notifications, inherited sockets, and unit files.
//! - [`target`]: files that root writes where users may have links.

pub mod atomic_file;
pub mod backup_timer;
pub mod block_device;
pub mod cgroups;
pub mod client_name;
pub mod exit;
pub mod extended_attributes;
pub mod log_limit;
pub mod log_queue;
pub mod logging;
pub mod memory_limit;
pub mod owner;
pub mod private_directory;
pub mod process;
pub mod procfs;
pub mod program;
pub mod signals;
pub mod stderr;
pub mod systemd;
pub mod target;

pub use exit::Failure;

/// The only content of a new file system.
pub const LOST_AND_FOUND: &str = "lost+found";
