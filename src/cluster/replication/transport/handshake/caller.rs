//! A link that another host opened, from its TLS handshake to the verdict.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use bytes::BytesMut;

use oxetcd_system::net::links::{self, Binding, Incoming, LinkStream, LinkTls};

use super::hello::{HELLO_BYTES_MAX, Hello, Side};
use super::refusal::Refusal;
use super::version;
use crate::transport::timeouts::scaled;
use crate::transport::wire::cursor::Malformed;
use crate::transport::wire::frame::{self, FrameError, TooLarge};
use crate::transport::wire::kind::Kind;
use crate::transport::wire::stream::{Ended, FrameStream};
use crate::transport::{Local, Purpose};

/// The timeout for the caller's hello, and for each write.
pub(in crate::transport) const HELLO_TIMEOUT: Duration = Duration::from_secs(5);

/// A caller that holds the key in its hello; whether it is a member is not known yet.
pub(in crate::transport) struct Caller {
    pub(in crate::transport) stream: FrameStream<LinkStream>,
    /// Its identity and purpose.
    pub(in crate::transport) hello: Hello,
    /// The value that binds signatures and proofs to this connection.
    pub(in crate::transport) binding: Binding,
    /// The address from which it was opened.
    pub(in crate::transport) source: IpAddr,
    /// Whether both ends of the connection have loopback addresses.
    pub(in crate::transport) is_loopback: bool,
}

/// The reason why there is no caller.
#[derive(Debug, thiserror::Error)]
pub(in crate::transport) enum NoCaller {
    /// The TLS handshake failed.
    #[error("TLS handshake failed: {0}")]
    Handshake(io::Error),
    /// The connection ended, or sent something that is not a frame.
    #[error("{0}")]
    Ended(#[from] Ended),
    /// The hello is not valid; the refusal was sent.
    #[error("{0}")]
    Refused(Refusal),
}

impl Caller {
    /// Completes the handshake of a connection between these addresses, and reads the caller's hello.
    ///
    /// # Errors
    ///
    /// [`NoCaller`].
    pub(in crate::transport) async fn read(
        tls: &LinkTls,
        incoming: Incoming,
        ends: [SocketAddr; 2],
    ) -> Result<Self, NoCaller> {
        let stream = tls.accept(incoming).await.map_err(NoCaller::Handshake)?;
        let binding = links::binding(&stream).map_err(NoCaller::Handshake)?;
        let mut stream = FrameStream::new(stream, scaled(HELLO_TIMEOUT), HELLO_BYTES_MAX);
        let first = stream.next(scaled(HELLO_TIMEOUT)).await?;
        let hello = if first.kind == Kind::Hello {
            Hello::read(&first.body, (Side::Caller, &binding))
        } else {
            Err(Malformed::Impossible("the first frame is not a hello").into())
        };
        match hello {
            Ok(hello) => Ok(Self {
                stream,
                hello,
                binding,
                source: ends[0].ip().to_canonical(),
                is_loopback: ends.iter().all(|end| end.ip().to_canonical().is_loopback()),
            }),
            Err(refusal) => {
                refuse_without_hello(&mut stream, &refusal).await?;
                Err(NoCaller::Refused(refusal))
            }
        }
    }

    /// Sends the hello of `local`, and accepts the link.
    ///
    /// # Errors
    ///
    /// The connection ended.
    pub(in crate::transport) async fn accept(&mut self, local: &Local) -> Result<(), Ended> {
        self.respond(local, None).await
    }

    /// Sends the hello of `local`, and refuses the link, so that the refusal is authenticated.
    ///
    /// # Errors
    ///
    /// The connection ended.
    pub(in crate::transport) async fn refuse(
        &mut self,
        local: &Local,
        refusal: &Refusal,
    ) -> Result<(), Ended> {
        self.respond(local, Some(refusal)).await?;
        let _ = self.stream.shut_down().await;
        Ok(())
    }

    /// Refuses the link without a hello: this host has no identity.
    ///
    /// # Errors
    ///
    /// The connection ended.
    pub(in crate::transport) async fn refuse_without_hello(
        &mut self,
        refusal: &Refusal,
    ) -> Result<(), Ended> {
        refuse_without_hello(&mut self.stream, refusal).await
    }

    async fn respond(&mut self, local: &Local, refusal: Option<&Refusal>) -> Result<(), Ended> {
        let (purpose, to) = (self.hello.purpose, Some(self.hello.identity.id));
        let signed_for = (Side::Listener, &self.binding);
        let out = self.stream.batch();
        let put = |out: &mut BytesMut| Hello::put(local, purpose, to, signed_for, out);
        frame::put(Kind::Hello, out, put).map_err(too_large)?;
        match refusal {
            None => frame::put(Kind::Accepted, out, |_| ()),
            Some(refusal) => frame::put(Kind::Refused, out, |out| refusal.put(out)),
        }
        .map_err(too_large)?;
        if purpose == Purpose::AddressCheck && refusal.is_none() {
            version::put_supported(out).map_err(too_large)?;
        }
        self.stream.flush().await
    }
}

async fn refuse_without_hello(
    stream: &mut FrameStream<LinkStream>,
    refusal: &Refusal,
) -> Result<(), Ended> {
    frame::put(Kind::Refused, stream.batch(), |out| refusal.put(out)).map_err(too_large)?;
    stream.flush().await?;
    let _ = stream.shut_down().await;
    Ok(())
}

fn too_large(TooLarge(bytes): TooLarge) -> Ended {
    FrameError::Length(bytes).into()
}
