//! An HTTP client of the v2 API: several members, pooled connections, redirects, and no write applied twice.
//!
//! [`Client::send`] sends a [`Request`] to the first member that responds and returns its [`Answer`]. A
//! [`watch::Watch`] delivers every event from an index on. [`Client::get`], [`Client::put`] and [`Client::delete`]
//! cover the usual requests, as in the [example](crate#example). For TLS, pass a [`Connector`] to [`Client::with_tls`].

pub use oxetcd_base::cluster::{Address, InvalidAddress};
pub use oxetcd_client::{
    Answer, ApiError, Body, Cause, Client, Delete, Error, Event, Get, Node, Put, Request, Step,
};
pub use oxetcd_system::config::TlsFiles;
pub use oxetcd_system::net::ConnectError;
pub use oxetcd_system::net::tls::{
    Connector, Error as TlsError, HANDSHAKE_TIMEOUT, Prepared, Trust,
};

/// A watch that fails over between members, and resumes without missing an event.
pub mod watch {
    pub use oxetcd_client::watch::{Change, Watch, WatchEvent, WatchSubject};
}
