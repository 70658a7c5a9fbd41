//! Identifies the user at the other end of a loopback connection.
//!
//! The token alone cannot keep other users out. If you click the address in a terminal, the token
//! becomes part of the browser's command line, which every user can read.

use std::fs;
use std::net::{SocketAddr, SocketAddrV4};

use nix::unistd::{Uid, geteuid};
use tokio::net::TcpStream;

/// The kernel's table of IPv4 sockets: proc_net(5).
const TABLE: &str = "/proc/net/tcp";

/// The state of an open connection. In later states, the table may name root as any socket's owner.
const ESTABLISHED: &str = "01";

/// The number of times that the table is read. It can omit a row while other sockets close.
const ATTEMPTS: usize = 3;

/// Returns whether the peer is known to be this user, or root, who can read the login anyway.
pub(super) fn is_own_user(stream: &TcpStream) -> bool {
    let (Ok(SocketAddr::V4(peer)), Ok(SocketAddr::V4(own))) =
        (stream.peer_addr(), stream.local_addr())
    else {
        return false;
    };

    let owner = (0..ATTEMPTS).find_map(|_| find_owner(peer, own));
    owner.is_some_and(|user| user == geteuid() || user.is_root())
}

fn find_owner(local: SocketAddrV4, remote: SocketAddrV4) -> Option<Uid> {
    let (local, remote) = (format_address(local), format_address(remote));

    for row in fs::read_to_string(TABLE).ok()?.lines() {
        let fields = Vec::from_iter(row.split_whitespace());
        if let [_, from, to, ESTABLISHED, _, _, _, user, ..] = fields[..]
            && from == local
            && to == remote
        {
            return user.parse().ok().map(Uid::from_raw);
        }
    }
    None
}

fn format_address(address: SocketAddrV4) -> String {
    let host = u32::from_ne_bytes(address.ip().octets());
    format!("{host:08X}:{:04X}", address.port())
}
