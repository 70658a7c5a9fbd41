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
//! # use oxetcd_server::server::Server;
//! # use oxetcd_system::{config, host::systemd::Sockets};
//! # let data = tempfile::tempdir()?;
//! # let port = std::net::TcpListener::bind("127.0.0.1:0")?;
//! # port.set_nonblocking(true)?;
//! # let endpoint = &port.local_addr()?.to_string();
//! # let flags = ["-config", "/dev/null", "-name", "example", "-addr", endpoint, "-peer-addr", "127.0.0.1:0", "-data-dir"];
//! # let flags = flags.map(Into::into).into_iter().chain([data.path().into()]);
//! # let config::Action::Run { config, .. } = config::read_action(flags, &Default::default())? else { unreachable!() };
//! # let server = Server::start(*config, Sockets { client: Some(port), peer: None }).await?;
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

#[warn(missing_docs)]
pub mod client;
