//! Tests whether a new TCP connection works in both directions. It needs no certificate.

use std::io::ErrorKind;
use std::time::Duration;

use nix::sys::stat::fstat;
use socket2::SockRef;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use oxetcd_base::cluster::Address;

use super::connect::{ConnectError, ConnectOptions, connect_tcp};
use crate::host::procfs::{TcpState, list_tcp_sockets};

/// The timeout for each round trip. It allows for one lost SYN.
const ROUND_TRIP_TIMEOUT: Duration = Duration::from_secs(2);

/// The time within which the kernel usually reports an expired `ROUND_TRIP_TIMEOUT`.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(3);

/// Opens a connection to `address`, and closes it without sending data.
///
/// # Errors
///
/// Those of [`connect_tcp`], and [`ConnectError::Timeout`] if the host does not acknowledge the close.
pub async fn check_reach(address: &Address) -> Result<(), ConnectError> {
    let options = ConnectOptions {
        timeout: ROUND_TRIP_TIMEOUT,
        keepalive: None,
    };
    let mut stream = connect_tcp(address, options).await?;

    // Make a second round trip, because a firewall may pass the SYN and drop all later packets.
    let closing = async {
        SockRef::from(&stream).set_tcp_user_timeout(Some(ROUND_TRIP_TIMEOUT))?;
        stream.shutdown().await?;
        stream.read(&mut [0]).await
    };
    let is_acknowledged = match timeout(CLOSE_TIMEOUT, closing).await {
        Ok(Ok(_)) => true,
        Ok(Err(error)) => error.kind() == ErrorKind::ConnectionReset,
        // Ask the kernel, because silence has two causes. A frozen server does not close its end.
        // And after lost packets, the kernel can be late to report that the FIN has timed out.
        Err(_) => spawn_blocking(move || is_fin_acknowledged(&stream))
            .await
            .unwrap_or(false),
    };

    if !is_acknowledged {
        return Err(ConnectError::Timeout(ROUND_TRIP_TIMEOUT));
    }
    Ok(())
}

fn is_fin_acknowledged(stream: &TcpStream) -> bool {
    let (Ok(local), Ok(socket)) = (stream.local_addr(), fstat(stream)) else {
        return false;
    };

    // A socket reaches this state once the peer has acknowledged its FIN.
    list_tcp_sockets(local.ip())
        .iter()
        .any(|entry| entry.inode == socket.st_ino && entry.state == TcpState::FinWait2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_server_that_accepts_nothing_is_reachable() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
        let url = format!("http://{}", listener.local_addr().expect("an address"));

        let address = Address::parse(&url).expect("a valid address");
        check_reach(&address).await.expect("an acknowledged FIN");
    }
}
