//! oxetcd is a replicated key-value store that is part of the operating system, with etcd's v2 and v3 APIs: set a key,
//! and every host rewrites a file and reloads a service.
//!
//! This library is its [`client`] for the v2 API, which fails over between members and resumes watches. It runs on Tokio.
//!
//! # Example
//!
//! Set a key, read it, and watch for its next change:
//!
//! ```
//! use std::sync::Arc;
//!
//! use oxetcd::client::watch::{Watch, WatchEvent, WatchSubject};
//! use oxetcd::client::{Address, Client, Get, Put};
//!
//! # #[tokio::main]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let endpoint = "http://127.0.0.1:4001";
//! # use oxetcd::{config, host::systemd::Sockets, server::Server};
//! # let data = tempfile::tempdir()?;
//! # let port = std::net::TcpListener::bind("127.0.0.1:0")?;
//! # port.set_nonblocking(true)?;
//! # let endpoint = &port.local_addr()?.to_string();
//! # let flags = ["-config", "/dev/null", "-name", "example", "-addr", endpoint, "-peer-addr", "127.0.0.1:0", "-data-dir"];
//! # let flags = flags.map(Into::into).into_iter().chain([data.path().into()]);
//! # let config::Invocation::Run { config, .. } = config::read_with(flags, &Default::default())? else { unreachable!() };
//! # let server = Server::bind(*config, Sockets { client: Some(port), peer: None }).await?;
//! # let example = async {
//! let client = Arc::new(Client::new(vec![Address::parse(endpoint)?]));
//! let value = |text: &'static str| Put { value: Some(text.into()), ..Put::default() };
//!
//! client.put("/app/color", &value("blue")).await?;
//! let read = client.get("/app/color", &Get::default()).await?;
//! assert_eq!(read.node.value.as_deref(), Some("blue"));
//!
//! // A watch from the next index misses no change after the read.
//! let since = Some(read.node.modified_index + 1);
//! let subject = WatchSubject { key: "/app".into(), recursive: true, since };
//! let mut watch = Watch::start(client.clone(), subject);
//!
//! client.put("/app/color", &value("green")).await?;
//! loop {
//!     if let WatchEvent::Change(change) = watch.next().await? {
//!         assert_eq!(change.event.node.value.as_deref(), Some("green"));
//!         break;
//!     }
//! }
//! # Ok::<(), Box<dyn std::error::Error>>(()) };
//! # let mut result = None;
//! # let timeout = std::time::Duration::from_secs(60);
//! # server.run(async { result = Some(tokio::time::timeout(timeout, example).await); "the example ended" }).await?;
//! # result.ok_or("the member stopped first")??
//! # }
//! ```
//!
//! The other modules are parts of `etcd`, `etcdctl`, `etcd-cloudinit` and `etcd-discovery`. They are hidden here, and may
//! change in any release.

#[warn(missing_docs)]
pub mod client;
mod released;

#[doc(hidden)]
pub use released::{
    access, backup, bootstrap, cloud_config, cluster, config, consensus, console, ctl, discovery,
    hook, host, http, limits, membership, metrics, net, server, store, transport, wal,
};
