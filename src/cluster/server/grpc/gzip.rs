//! Requests that are compressed with gzip. Responses are never compressed, which every client accepts.

use std::io::Read;

use bytes::Bytes;
use flate2::bufread::GzDecoder;
use tonic::Status;

use oxetcd_system::limits::{Client, Resource};

use super::framing::{PREFIX_BYTES, check_length, hold};

/// The longest message that a client thread decompresses itself: its other connections wait meanwhile.
const INFLATED_HERE_MAX: usize = 16 << 10;

/// Returns the message in a frame with gRPC's prefix, decompressed if the prefix says so. Its memory is taken from the budget
/// of `client` first, by the length at the end of gzip's format.
///
/// # Errors
///
/// `ResourceExhausted`: it is longer than `bytes_max`, or the budget is exhausted. `Internal`: it is malformed.
pub(crate) async fn decompress(
    frame: Bytes,
    bytes_max: usize,
    client: Client,
) -> Result<Bytes, Status> {
    let message = frame.slice(PREFIX_BYTES..);
    if frame[0] == 0 {
        return Ok(message);
    }
    let length = message
        .last_chunk::<4>()
        .ok_or_else(|| malformed("too short"))?;
    let length = u32::from_le_bytes(*length) as usize;
    check_length(length, bytes_max)?;
    // The frame returns its share first: a sole request fits into any budget, but only with one share.
    let message = Vec::from(message);
    drop(frame);
    let share = client.take(Resource::RequestBytes, message.len() + length)?;
    let is_short = length.max(message.len()) <= INFLATED_HERE_MAX;
    let run = move || Ok(hold(inflate(&message, length)?, share));
    if is_short {
        return run();
    }
    let inflated = tokio::task::spawn_blocking(run).await;
    inflated.unwrap_or_else(|error| Err(Status::unavailable(error.to_string())))
}

/// Decompresses one gzip member that must have `length` bytes.
fn inflate(mut compressed: &[u8], length: usize) -> Result<Vec<u8>, Status> {
    let mut message = Vec::with_capacity(length + 1);
    // One byte more, so that the decoder reaches the checksum.
    GzDecoder::new(&mut compressed)
        .take(length as u64 + 1)
        .read_to_end(&mut message)
        .map_err(malformed)?;
    if message.len() != length || !compressed.is_empty() {
        return Err(malformed("its length is wrong"));
    }
    Ok(message)
}

fn malformed(why: impl std::fmt::Display) -> Status {
    Status::internal(format!(
        "grpc: failed to decompress the received message: {why}"
    ))
}
