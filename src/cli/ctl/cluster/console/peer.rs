//! Identifies the user at the other end of a loopback connection.
//!
//! The token alone cannot keep other users out. If you click the address in a terminal, the token
//! becomes part of the browser's command line, which every user can read.

use std::net::SocketAddr;

use nix::unistd::{Uid, geteuid};
use tokio::net::TcpStream;

use oxetcd_system::host::procfs::{TcpState, list_tcp_sockets};

/// The number of times that the kernel's table of sockets is read. It can omit a row while other sockets close.
const ATTEMPTS: usize = 3;

/// Returns whether the peer is known to be this user, or root, who can read the login anyway.
pub(super) fn is_own_user(stream: &TcpStream) -> bool {
    let (Ok(peer), Ok(own)) = (stream.peer_addr(), stream.local_addr()) else {
        return false;
    };

    let owner = (0..ATTEMPTS).find_map(|_| find_owner(peer, own));
    owner.is_some_and(|user| user == geteuid() || user.is_root())
}

fn find_owner(local: SocketAddr, remote: SocketAddr) -> Option<Uid> {
    // Accept only an open connection. In later states, the table may name root as any socket's owner.
    let socket = list_tcp_sockets(local.ip()).into_iter().find(|socket| {
        socket.state == TcpState::Established
            && socket.local_address == local
            && socket.remote_address == remote
    })?;
    Some(Uid::from_raw(socket.uid))
}
