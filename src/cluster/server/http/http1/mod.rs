//! Code that depends on how hyper reads and writes HTTP/1.
//!
//! hyper does not promise the following. Check each point when upgrading it; `input_tests.rs` and `tests/scenarios`
//! exercise them.
//!
//! - `input`: hyper calls the service as soon as it has a whole head, before it reads on. With `half_close` it does not read
//!   between the end of a request and the end of its response.
//! - `head`: it cuts a request target at `#`, rejects certain bytes in it, and limits its length.
//! - `chunks`: a bare LF in a trailer is malformed, and a malformed body ends the connection.
//! - `socket`: it responds to a malformed request itself, in one write without a body, and then closes. It repeats a write
//!   that returned `Pending`.
//!   It also flushes while the service is pending, which lets a waiting v3 call notice the end of its connection.
//! - `events`: it flushes the head of a response while the body is pending. Its buffers are then empty, as they are between
//!   requests, so `into_parts` loses no bytes.
//! - `linger`: it ends a connection with `poll_shutdown`, and waits for that.
//! - `stop_notice`: it calls `poll_shutdown` only after the response to each request that it gave to the service.

pub(super) mod body;
pub(super) mod chunks;
pub(super) mod events;
pub(super) mod head;
pub(super) mod input;
pub(super) mod linger;
pub(super) mod socket;
pub(super) mod stop_notice;
