//! Asks the kernel which TCP socket would get a packet: sock_diag(7). It needs no privilege.
//!
//! The kernel makes the same lookup as for a real packet, so wildcard addresses, dual-stack sockets and
//! `SO_REUSEPORT` need no rules here. Unlike a listing of all sockets, the lookup takes constant time.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::AsRawFd;

use nix::sys::socket::{
    AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, send, socket,
};

// The numbers in linux/netlink.h, linux/sock_diag.h and linux/inet_diag.h.
const NLM_F_REQUEST: u16 = 1;
const SOCK_DIAG_BY_FAMILY: u16 = 20;
const INET_DIAG_CGROUP_ID: u16 = 21;
const AF_INET: u8 = 2;
const AF_INET6: u8 = 10;
const IPPROTO_TCP: u8 = 6;
const TCP_LISTEN: u8 = 10;

/// The length of `nlmsghdr` and `inet_diag_req_v2`.
const REQUEST_LENGTH: u32 = 72;

// The offsets in a response, which has `nlmsghdr`, `inet_diag_msg` and attributes.
const TYPE_AT: usize = 4;
const FAMILY_AT: usize = 16;
const STATE_AT: usize = 17;
const PORT_AT: usize = 20;
const ADDRESS_AT: usize = 24;
const QUEUED_AT: usize = 72;
const BACKLOG_AT: usize = 76;
const ATTRIBUTES_AT: usize = 88;

#[derive(Clone, Copy, Debug)]
pub(super) struct Listener {
    /// The address to which the socket is bound, which may be a wildcard.
    pub(super) address: SocketAddr,
    /// The number of connections that wait to be accepted.
    pub(super) queued: u32,
    /// The limit of that number, as given to listen(2).
    pub(super) backlog: u32,
    /// The ID of the cgroup v2 in which the socket was created. Linux reports it from version 5.8 on.
    pub(super) cgroup: Option<u64>,
}

/// Returns the socket that would accept a connection to `target`, or `None` if there is none or the
/// kernel does not tell. `client_port` selects among the sockets that share the port.
pub(super) fn find_listener(target: SocketAddr, client_port: u16) -> Option<Listener> {
    // No connection comes from the unspecified address, so none can take the listener's place.
    let nobody = match target {
        SocketAddr::V4(_) => IpAddr::from(Ipv4Addr::UNSPECIFIED),
        SocketAddr::V6(_) => IpAddr::from(Ipv6Addr::UNSPECIFIED),
    };
    let response = look_up(target, SocketAddr::new(nobody, client_port))?;

    let ip = match *response.get(FAMILY_AT)? {
        AF_INET => IpAddr::from(read::<4>(&response, ADDRESS_AT)?),
        _ => IpAddr::from(read::<16>(&response, ADDRESS_AT)?),
    };
    Some(Listener {
        address: SocketAddr::new(ip, u16::from_be_bytes(read(&response, PORT_AT)?)),
        queued: u32::from_ne_bytes(read(&response, QUEUED_AT)?),
        backlog: u32::from_ne_bytes(read(&response, BACKLOG_AT)?),
        cgroup: find_cgroup(&response),
    })
}

/// Returns whether the server's end of an open connection is at `server` in this network namespace.
/// It is not if a NAT rule has sent the connection elsewhere.
pub(super) fn has_server_end(server: SocketAddr, client: SocketAddr) -> bool {
    let response = look_up(server, client);
    response.is_some_and(|response| response.get(STATE_AT) != Some(&TCP_LISTEN))
}

/// Returns the description of the connected socket with these addresses, or else of the listening one.
fn look_up(local: SocketAddr, remote: SocketAddr) -> Option<Vec<u8>> {
    let kernel = socket(
        AddressFamily::Netlink,
        SockType::Datagram,
        SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK,
        SockProtocol::NetlinkSockDiag,
    );
    let kernel = kernel.ok()?;

    // The kernel queues its response before `send` returns, so this never has to wait.
    let request = encode_request(local, remote);
    send(kernel.as_raw_fd(), &request, MsgFlags::empty()).ok()?;
    let mut response = vec![0; 1024];
    let length = recv(kernel.as_raw_fd(), &mut response, MsgFlags::empty()).ok()?;
    response.truncate(length);

    let is_found = u16::from_ne_bytes(read(&response, TYPE_AT)?) == SOCK_DIAG_BY_FAMILY;
    is_found.then_some(response)
}

fn encode_request(local: SocketAddr, remote: SocketAddr) -> Vec<u8> {
    let (family, interface) = match local {
        SocketAddr::V4(_) => (AF_INET, 0),
        SocketAddr::V6(address) => (AF_INET6, address.scope_id()),
    };

    // The header ends with a sequence number and a sender, which a single request does not need.
    let mut request = Vec::from(REQUEST_LENGTH.to_ne_bytes());
    request.extend(SOCK_DIAG_BY_FAMILY.to_ne_bytes());
    request.extend(NLM_F_REQUEST.to_ne_bytes());
    request.extend([0; 8]);

    // Ask for no extensions, and for a socket in any state.
    request.extend([family, IPPROTO_TCP, 0, 0]);
    request.extend(u32::MAX.to_ne_bytes());

    request.extend(local.port().to_be_bytes());
    request.extend(remote.port().to_be_bytes());
    for address in [local, remote] {
        match address.ip() {
            IpAddr::V4(ip) => request.extend(ip.octets().into_iter().chain([0; 12])),
            IpAddr::V6(ip) => request.extend(ip.octets()),
        }
    }
    request.extend(interface.to_ne_bytes());

    // This cookie matches any socket.
    request.extend(u64::MAX.to_ne_bytes());
    request
}

fn find_cgroup(response: &[u8]) -> Option<u64> {
    // An attribute has its length, its type and its value, and is padded to four bytes.
    let mut offset = ATTRIBUTES_AT;
    while u16::from_ne_bytes(read(response, offset + 2)?) != INET_DIAG_CGROUP_ID {
        let length = usize::from(u16::from_ne_bytes(read(response, offset)?));
        offset += length.max(4).next_multiple_of(4);
    }
    read(response, offset + 4).map(u64::from_ne_bytes)
}

fn read<const N: usize>(response: &[u8], offset: usize) -> Option<[u8; N]> {
    response.get(offset..)?.first_chunk().copied()
}
