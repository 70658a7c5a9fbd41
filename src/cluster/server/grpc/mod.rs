//! The calls of the v3 API, for gRPC and for the JSON gateway.
//!
//! `table` lists the calls with their handlers, which translate between `proto` and `service`. `codec` encodes their
//! messages, and `framing` finds them in a body. `http/v3` brings the requests. `txn_size` and `capacity` bound the memory
//! of decoded transactions and of unsent responses.

mod call;
mod capacity;
mod codec;
mod counts;
mod framing;
mod gzip;
mod table;
mod txn_size;

mod kv;
mod lease;
mod range_stream;
mod status;
mod watch;

mod auth;
mod cluster;
mod health;
mod maintenance;

// The handlers of locks and elections.
mod concurrency;

use futures_util::stream::BoxStream;
use tonic::Status;

pub(crate) use call::Call;
pub(crate) use capacity::{Capacity, UNCOUNTED_BYTES_MAX, UnsentBytes};
pub(crate) use codec::Format;
pub(crate) use counts::{Counts, Started};
pub(crate) use framing::{Framing, PREFIX_BYTES, Splitter, hold, to_frame};
pub(crate) use gzip::decompress;
pub(crate) use health::{require_known_service, to_health};
pub(crate) use table::{Handler, Method};

/// The requests or the responses of a streaming call. An error ends it.
pub(crate) type Messages<T> = BoxStream<'static, Result<T, Status>>;
