//! Frames in both directions of an open connection.

use std::io;
use std::time::Duration;

use bytes::BytesMut;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;

use oxetcd_system::net::links::{self, CertificateDer, LinkStream};

use super::frame::{self, Frame, FrameError, TooLarge};
use super::kind::Kind;

/// A batch of frames is written when it reaches this number of bytes, if not before.
pub(in crate::transport) const BATCH_BYTES_MAX: usize = 512 * 1024;

/// One end of an open connection.
pub(in crate::transport) struct FrameStream<Io> {
    io: Io,
    incoming: BytesMut,
    outgoing: BytesMut,
    write_max: Duration,
    /// The largest body that is read.
    frame_bytes_max: usize,
}

/// The reason why a connection ended.
#[derive(Debug, thiserror::Error)]
pub(in crate::transport) enum Ended {
    /// The peer closed it.
    #[error("connection closed by the peer")]
    Closed,
    /// Reading or writing failed, or timed out.
    #[error("{0}")]
    Broken(#[from] io::Error),
    /// The peer sent something that is not valid.
    #[error("protocol error: {0}")]
    ProtocolError(#[from] FrameError),
}

impl FrameStream<LinkStream> {
    /// Returns the verified TLS certificate of the other side; none if it was not asked for one.
    pub(in crate::transport) fn certificate(&self) -> Option<CertificateDer<'static>> {
        links::certificate(&self.io)
    }
}

impl<Io: AsyncRead + AsyncWrite + Unpin> FrameStream<Io> {
    /// Creates a stream over `io`. Writing a batch of [`BATCH_BYTES_MAX`], or a single larger message, times out after
    /// `write_max`. Frames whose body is larger than `frame_bytes_max` are not read.
    pub(in crate::transport) fn new(io: Io, write_max: Duration, frame_bytes_max: usize) -> Self {
        Self {
            io,
            incoming: BytesMut::new(),
            outgoing: BytesMut::new(),
            write_max,
            frame_bytes_max,
        }
    }

    /// Changes the largest body that is read.
    pub(in crate::transport) fn set_frame_bytes_max(&mut self, frame_bytes_max: usize) {
        self.frame_bytes_max = frame_bytes_max;
    }

    /// Changes the timeout for writing a batch.
    pub(in crate::transport) fn set_write_max(&mut self, write_max: Duration) {
        self.write_max = write_max;
    }

    /// Returns the next frame. Cancel safe.
    ///
    /// # Errors
    ///
    /// - [`Ended::Closed`]: the peer closed the connection.
    /// - [`Ended::Broken`]: reading failed, or no byte arrived for `idle_max`.
    /// - [`Ended::ProtocolError`]: the bytes are not a valid frame.
    pub(in crate::transport) async fn next(&mut self, idle_max: Duration) -> Result<Frame, Ended> {
        loop {
            if let Some(frame) = frame::take(&mut self.incoming, self.frame_bytes_max)? {
                return Ok(frame);
            }
            let reading = self.io.read_buf(&mut self.incoming);
            match timeout(idle_max, reading).await {
                Ok(Ok(0)) => return Err(Ended::Closed),
                Ok(Ok(_)) => {}
                // Frames have a length, so a missing TLS close_notify cannot hide a truncation.
                Ok(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => {
                    return Err(Ended::Closed);
                }
                Ok(Err(error)) => return Err(error.into()),
                Err(_) => {
                    return Err(crate::transport::timed_out("waiting for the next message").into());
                }
            }
        }
    }

    /// Returns the buffer for frames, which [`FrameStream::flush`] then sends.
    pub(in crate::transport) fn batch(&mut self) -> &mut BytesMut {
        &mut self.outgoing
    }

    /// Sends one frame, which is small by construction.
    ///
    /// # Errors
    ///
    /// As [`FrameStream::flush`]; [`Ended::ProtocolError`] if the frame is too large.
    pub(in crate::transport) async fn send(
        &mut self,
        kind: Kind,
        body: &[u8],
    ) -> Result<(), Ended> {
        let put = |out: &mut BytesMut| out.extend_from_slice(body);
        match frame::put(kind, &mut self.outgoing, put) {
            Ok(()) => self.flush().await,
            Err(TooLarge(bytes)) => Err(FrameError::Length(bytes).into()),
        }
    }

    /// Sends the batch. If the future fails or is dropped, the connection must be closed.
    ///
    /// # Errors
    ///
    /// [`Ended::Broken`]: writing failed, or took longer than `write_max`.
    pub(in crate::transport) async fn flush(&mut self) -> Result<(), Ended> {
        let writing = async {
            self.io.write_all(&self.outgoing).await?;
            self.io.flush().await
        };
        timeout(self.write_max, writing)
            .await
            .map_err(|_| crate::transport::timed_out("sending"))??;
        self.outgoing.clear();
        // Release the memory of a large message.
        if self.outgoing.capacity() > 2 * BATCH_BYTES_MAX {
            self.outgoing = BytesMut::new();
        }
        Ok(())
    }

    /// Closes the sending direction.
    ///
    /// # Errors
    ///
    /// The operating system's error, or a timeout.
    pub(in crate::transport) async fn shut_down(&mut self) -> io::Result<()> {
        timeout(self.write_max, self.io.shutdown())
            .await
            .map_err(|_| crate::transport::timed_out("closing the connection"))?
    }
}
