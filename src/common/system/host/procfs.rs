//! Reads what `/proc` tells about processes and sockets.

use std::fmt::Display;
use std::fs;
use std::net::IpAddr;

use procfs_core::net::{TcpNetEntries, TcpNetEntry};
use procfs_core::process::Stat;
use procfs_core::{ExplicitSystemInfo, FromRead, FromReadSI};

pub use procfs_core::net::TcpState;
pub use procfs_core::process::{MountInfo, Status};

/// The name of this process in `/proc`. It can stand for a process ID below.
pub const SELF: &str = "self";

/// Lists the IDs of all visible processes.
pub fn list_processes() -> impl Iterator<Item = u32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

/// Returns the `stat` file of a process, or `None` if the process is gone.
pub fn read_stat(process: impl Display) -> Option<Stat> {
    Stat::from_file(format!("/proc/{process}/stat")).ok()
}

/// Returns the `status` file of a process, or `None` if the process is gone.
pub fn read_status(process: impl Display) -> Option<Status> {
    Status::from_file(format!("/proc/{process}/status")).ok()
}

/// Returns the ID of a process's parent, or `None` if the process is gone.
pub fn find_parent(process: u32) -> Option<u32> {
    read_stat(process).map(|stat| stat.ppid.cast_unsigned())
}

/// Lists the TCP sockets of this network namespace that have the address family of `address`.
pub fn list_tcp_sockets(address: IpAddr) -> Vec<TcpNetEntry> {
    // The parser of these tables uses only the byte order.
    let system = ExplicitSystemInfo {
        boot_time_secs: 0,
        ticks_per_second: 0,
        page_size: 0,
        is_little_endian: cfg!(target_endian = "little"),
    };
    let table = if address.is_ipv4() { "tcp" } else { "tcp6" };
    let sockets = TcpNetEntries::from_file(format!("/proc/self/net/{table}"), &system);
    sockets.map(|sockets| sockets.0).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn this_process_is_listed_with_its_parent() {
        let own = std::process::id();
        assert!(list_processes().any(|id| id == own));
        assert_eq!(find_parent(own), Some(std::os::unix::process::parent_id()));
        assert_eq!(find_parent(u32::MAX), None);
    }

    #[test]
    fn a_listener_is_listed_with_its_address_and_owner() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("an address");

        let sockets = list_tcp_sockets(address.ip());
        let is_listener = |socket: &&TcpNetEntry| {
            socket.local_address == address && socket.state == TcpState::Listen
        };
        let socket = sockets.iter().find(is_listener).expect("a row");
        assert_eq!(socket.uid, nix::unistd::geteuid().as_raw());
    }
}
