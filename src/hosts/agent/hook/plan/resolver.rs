//! Resolves the host names of backends with the system's resolver, as nginx and HAProxy do when
//! they load a configuration.

use std::collections::BTreeMap;
use std::net::ToSocketAddrs;
use std::time::{Duration, Instant};

use tokio::sync::watch;
use tokio::time::timeout;

use oxetcd_template::engine::HostNames;

/// The maximum time that a rendering waits for lookups. It allows for one dead name server, which
/// costs 5 s by default.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(7);

/// The pause before an unresolved name is looked up again.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// The lookups of the names in a hook's latest rendering. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Resolver(watch::Sender<BTreeMap<String, Lookup>>);

#[derive(Debug, Default)]
struct Lookup {
    state: LookupState,
    /// Whether the latest rendering has left the name out.
    is_skipped: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum LookupState {
    #[default]
    Due,
    Running,
    Resolved,
    Failed(Instant),
}

impl Resolver {
    /// Looks up `names` concurrently, and returns those that do not resolve.
    ///
    /// A name that has already failed is left to [`Self::poll_skipped`], so that a slow failure
    /// delays only one rendering.
    pub(crate) async fn find_unresolved(&self, names: &HostNames) -> HostNames {
        self.0.send_modify(|lookups| {
            lookups.retain(|name, _| names.contains(name));
            for name in names {
                let lookup = lookups.entry(name.clone()).or_default();
                if !lookup.is_skipped && lookup.state != LookupState::Running {
                    lookup.state = self.start(name);
                }
            }
        });

        let is_awaited =
            |lookup: &Lookup| lookup.state == LookupState::Running && !lookup.is_skipped;
        let mut changes = self.0.subscribe();
        let finishing = changes.wait_for(|lookups| !lookups.values().any(is_awaited));
        drop(timeout(LOOKUP_TIMEOUT, finishing).await);

        let mut unresolved = HostNames::new();
        self.0.send_modify(|lookups| {
            for (name, lookup) in lookups {
                lookup.is_skipped = lookup.state != LookupState::Resolved;
                if lookup.is_skipped {
                    unresolved.insert(name.clone());
                }
            }
        });
        unresolved
    }

    /// Retries the skipped names in the background. Returns whether one of them resolves by now.
    pub(crate) fn poll_skipped(&self) -> bool {
        let mut has_recovered = false;
        self.0.send_modify(|lookups| {
            for (name, lookup) in lookups.iter_mut().filter(|(_, lookup)| lookup.is_skipped) {
                match lookup.state {
                    LookupState::Resolved => has_recovered = true,
                    LookupState::Failed(time) if time.elapsed() >= RETRY_PAUSE => {
                        lookup.state = self.start(name);
                    }
                    LookupState::Due | LookupState::Running | LookupState::Failed(_) => {}
                }
            }
        });
        has_recovered
    }

    fn start(&self, name: &str) -> LookupState {
        let lookups = self.0.clone();
        let name = name.to_owned();

        // Use a thread of its own. A lookup cannot be cancelled, so in the runtime's pool it would
        // delay file operations and the exit of the process.
        let spawned = std::thread::Builder::new().spawn(move || {
            let state = match (name.as_str(), 0).to_socket_addrs() {
                Ok(_) => LookupState::Resolved,
                Err(_) => LookupState::Failed(Instant::now()),
            };
            lookups.send_modify(|lookups| {
                if let Some(lookup) = lookups.get_mut(&name) {
                    lookup.state = state;
                }
            });
        });
        spawned.map_or_else(
            |_| LookupState::Failed(Instant::now()),
            |_| LookupState::Running,
        )
    }
}
