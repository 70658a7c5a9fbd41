//! Ports for servers that must know their address before they start. `tests/fixture/ports.py` follows the same scheme.

use std::net::{SocketAddr, UdpSocket};
use std::ops::Range;
use std::sync::Mutex;

use socket2::{Domain, Socket, Type};

const BLOCK: u16 = 50;

/// Returns free ports that no other test gets, in this process or in another.
///
/// They are below the range for outgoing connections, which could take the port of a member while it restarts. A process
/// takes its ports from blocks, and reserves a block by holding its first port for UDP.
pub fn free_ports(count: usize) -> Vec<SocketAddr> {
    static RESERVED: Mutex<(Range<u16>, Vec<UdpSocket>)> = Mutex::new((0..0, Vec::new()));
    let address = |port| SocketAddr::from(([127, 0, 0, 1], port));
    let (ports, blocks) = &mut *RESERVED.lock().expect("no test failed for lack of ports");
    let candidates = std::iter::repeat_with(|| {
        if Range::is_empty(ports) {
            let (first, block) = (11_000..31_000)
                .step_by(BLOCK.into())
                .find_map(|first| Some((first, UdpSocket::bind(address(first)).ok()?)))
                .expect("a free block of ports");
            *ports = first..first + BLOCK;
            blocks.push(block);
        }
        address(ports.next().expect("the block has a port left"))
    });
    candidates.filter(is_free).take(count).collect()
}

/// Probes without listening: a child that another thread spawns holds a copy of the probe until its `exec`, and a
/// listening copy would block the port.
fn is_free(address: &SocketAddr) -> bool {
    let probe = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
    probe.set_reuse_address(true).expect("an option");
    probe.bind(&(*address).into()).is_ok()
}
