//! Tests whether a new TCP connection works in both directions. It needs no certificate.

use std::io::ErrorKind;
use std::time::Duration;

use socket2::SockRef;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use oxetcd_base::cluster::Address;

use super::connect::{ConnectError, ConnectOptions, connect_tcp};

/// The timeout for each round trip. It allows for one lost SYN.
const ROUND_TRIP_TIMEOUT: Duration = Duration::from_secs(2);

/// The time within which the kernel reports an expired `ROUND_TRIP_TIMEOUT`.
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
    match timeout(CLOSE_TIMEOUT, closing).await {
        Ok(Err(error)) if error.kind() != ErrorKind::ConnectionReset => {
            Err(ConnectError::Timeout(ROUND_TRIP_TIMEOUT))
        }
        // A frozen server does not close its end, but its kernel has acknowledged the FIN.
        Ok(_) | Err(_) => Ok(()),
    }
}
