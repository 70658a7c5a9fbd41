//! The released items of `oxetcd::host`.

pub use oxetcd_system::host::Failure;

pub mod atomic_file {
    pub use oxetcd_system::host::atomic_file::{AtomicFile, PRIVATE, write, write_unsynced};
}

pub mod block_device {
    pub use oxetcd_system::host::block_device::BlockDevice;
}

pub mod exit {
    pub use oxetcd_system::host::exit::{Failure, abort_on_panic};
}

pub mod log_limit {
    pub use oxetcd_system::host::log_limit::{LogLimit, RateLimit, RepeatFilter, network};
}

pub mod logging {
    pub use oxetcd_system::host::logging::Logging;
}

pub mod memory {
    pub use oxetcd_system::host::memory::{return_freed, spawn_purge_thread};
}

pub mod owner {
    pub use oxetcd_system::host::owner::switch_to_owner;
}

pub mod process {
    pub use oxetcd_system::host::process::{DiskSpace, ProcessUsage, disk_space, usage};
}

pub mod signals {
    pub use oxetcd_system::host::signals::{Hangups, hangups, shutdown};
}

pub mod stderr {
    pub use oxetcd_system::host::stderr::{line, print};
}

pub mod systemd {
    pub use oxetcd_system::host::systemd::{
        SocketError, Sockets, alive, check_environment, credential, extend_start,
        inspected_environment, list_changed_variables, ready, reloading, status, stopping,
        watchdog,
    };

    pub mod sandbox {
        pub use oxetcd_system::host::systemd::sandbox::{
            DATA_DIRECTORY, explain_hidden, explain_read_only, is_service,
        };
    }
}

pub mod target {
    pub use oxetcd_system::host::target::{LINKS_MAX, Missing, Target, components, open_target};
}
