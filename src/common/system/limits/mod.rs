//! What clients may use at the same time: all clients of a port together, and those of one address.
//!
//! Each port has its [`Budget`]. Files, the log, the connections to peers and administration need file descriptors
//! too: [`client_port`] leaves some that no client can take. A limit that is reached is counted, and
//! logged once a minute for each client.

mod queues;

use std::collections::HashMap;
use std::fmt;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use nix::sys::resource::{Resource as SystemResource, getrlimit, setrlimit};
use tracing::warn;

use self::queues::Queues;
use crate::config::ClientLimits;
use crate::host::log_limit::{LogLimit, network};
use crate::host::memory_limit;

/// File descriptors for the log, snapshots, and the connections that this member opens.
const FILES_RESERVED: usize = 40;

/// The connections to a peer port, whatever the limit on open files is.
const PEER_CONNECTIONS_MIN: usize = 24;
const PEER_CONNECTIONS_MAX: usize = 1024;

/// What is limited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resource {
    /// Open connections.
    Connections,
    /// Waiting watches.
    Watches,
    /// Responses that are too long to be in memory as a whole.
    LongResponses,
    /// Bytes of requests that are being received; short requests are not counted.
    RequestBytes,
    /// Connections to the peer port that no member has proved to have opened. For another one, an old one is closed.
    UnprovedConnections,
}

/// The number of resources.
const RESOURCES: usize = 5;

/// The memory that is allowed for a long response while it is sent in chunks, in bytes.
const LONG_RESPONSE_BYTES: usize = 256 << 10;

impl ClientLimits {
    /// Lowers the limits on buffered requests and responses, so that each uses half of the clients' share of `memory`
    /// bytes. The defaults fit into 4 GiB.
    pub fn within(&self, memory: Option<u64>) -> Self {
        let share = memory_limit::client_share(memory.unwrap_or(u64::MAX));
        let half = usize::try_from(share / 2).unwrap_or(usize::MAX);
        Self {
            request_bytes: self.request_bytes.min(half),
            long_responses: self.long_responses.min(half / LONG_RESPONSE_BYTES),
            ..*self
        }
    }
}

/// The limits of one resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limit {
    /// For all clients.
    pub total: usize,
    /// For the clients of one address.
    pub per_address: usize,
}

/// What the clients of a port may use.
pub struct Budget {
    limits: [Limit; RESOURCES],
    /// Whether a request may exceed a limit on bytes while it is the only one that counts against it. Its own length is
    /// limited by its handler.
    admits_sole_request: bool,
    used: Mutex<Used>,
    refused: [AtomicU64; RESOURCES],
    log_limit: LogLimit<(IpAddr, usize)>,
    queues: Queues,
}

/// A part of a budget; returned when it is dropped.
pub struct Share {
    client: Client,
    resource: Resource,
    amount: usize,
}

/// The budget of a port, and an address that uses it.
#[derive(Clone)]
pub struct Client {
    budget: Arc<Budget>,
    address: IpAddr,
}

/// A limit is reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Exceeded {
    resource: Resource,
    /// The address whose limit it is; none if it is that of all clients.
    address: Option<IpAddr>,
    limit: usize,
}

/// The use of one resource, for metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Usage {
    /// How much is in use.
    pub used: usize,
    /// How much can be in use.
    pub limit: usize,
    /// How often a client was refused.
    pub refused: u64,
}

#[derive(Default)]
struct Used {
    total: [usize; RESOURCES],
    /// Addresses that use anything.
    by_address: HashMap<IpAddr, [usize; RESOURCES]>,
}

/// Raise the soft limit on open files to the hard one. Returns the limit.
pub fn raise_open_files() -> usize {
    let Ok((soft, hard)) = getrlimit(SystemResource::RLIMIT_NOFILE) else {
        return PEER_CONNECTIONS_MAX;
    };
    let files = match setrlimit(SystemResource::RLIMIT_NOFILE, hard, hard) {
        Ok(()) => hard,
        Err(error) => {
            warn!(soft, hard, "cannot raise the limit on open files: {error}");
            soft
        }
    };
    usize::try_from(files).unwrap_or(usize::MAX)
}

/// The budget of a client port, if the process may open `files` files.
pub fn client_port(limits: &ClientLimits, files: usize) -> Arc<Budget> {
    let left = files.saturating_sub(FILES_RESERVED + peer_connections(files));
    let connections = limits.connections.min(left).max(1);
    let half = |total: usize| Limit {
        total,
        per_address: total.div_ceil(2),
    };
    let limits = [
        Limit {
            total: connections,
            per_address: limits
                .connections_per_address
                .unwrap_or(connections.div_ceil(2)),
        },
        Limit {
            total: connections,
            per_address: limits
                .watches_per_address
                .unwrap_or(connections.div_ceil(2)),
        },
        half(limits.long_responses),
        half(limits.request_bytes),
        half(0),
    ];
    Budget::create(limits, true)
}

/// The budget of a peer port, if the process may open `files` files. Half of the connections are left to members: the
/// transport closes those of others, so no address is refused.
pub fn peer_port(files: usize) -> Arc<Budget> {
    let total = peer_connections(files);
    let connections = Limit {
        total,
        per_address: total,
    };
    let limit = Limit {
        total,
        per_address: total.div_ceil(2),
    };
    let bytes = Limit {
        total: 16 << 20,
        per_address: 8 << 20,
    };
    let unproved = Limit {
        total: total / 2,
        per_address: total / 2,
    };
    Budget::new([connections, limit, limit, bytes, unproved])
}

/// The budget of a port for monitoring.
pub fn monitoring_port() -> Arc<Budget> {
    let limit = |total| Limit {
        total,
        per_address: total,
    };
    Budget::new([limit(16), limit(0), limit(0), limit(1 << 20), limit(0)])
}

fn peer_connections(files: usize) -> usize {
    (files / 8).clamp(PEER_CONNECTIONS_MIN, PEER_CONNECTIONS_MAX)
}

impl Budget {
    /// A budget with these limits, in the order of [`Resource`].
    pub fn new(limits: [Limit; RESOURCES]) -> Arc<Self> {
        Self::create(limits, false)
    }

    fn create(limits: [Limit; RESOURCES], admits_sole_request: bool) -> Arc<Self> {
        Arc::new(Self {
            limits,
            admits_sole_request,
            used: Mutex::default(),
            refused: Default::default(),
            log_limit: LogLimit::new(),
            queues: Queues::default(),
        })
    }

    /// The limits of a resource.
    pub fn limit(&self, resource: Resource) -> Limit {
        self.limits[resource as usize]
    }

    /// How much of a resource is in use.
    pub fn usage(&self, resource: Resource) -> Usage {
        Usage {
            used: self.used().total[resource as usize],
            limit: self.limit(resource).total,
            refused: self.refused[resource as usize].load(Ordering::Relaxed),
        }
    }

    /// Note how much of a resource is in use, where no [`Share`] does.
    pub fn set_used(&self, resource: Resource, amount: usize) {
        self.used().total[resource as usize] = amount;
    }

    /// Count a client that did not get a resource, or lost it to another one.
    pub fn count_refusal(&self, resource: Resource) {
        self.refused[resource as usize].fetch_add(1, Ordering::Relaxed);
    }

    fn used(&self) -> MutexGuard<'_, Used> {
        self.used.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Client {
    /// A client at `address`. The addresses of one IPv6 network (/64) count as one: its hosts choose them freely.
    pub fn new(budget: Arc<Budget>, address: IpAddr) -> Self {
        let address = network(address);
        Self { budget, address }
    }

    /// Its address, or the network of an IPv6 address.
    pub fn address(&self) -> IpAddr {
        self.address
    }

    /// Use `amount` of a resource.
    ///
    /// # Errors
    ///
    /// [`Exceeded`]: this address, or all clients together, would use more than their limit. At a client port, a sole request
    /// may use more bytes.
    pub fn take(&self, resource: Resource, amount: usize) -> Result<Share, Exceeded> {
        let mut share = self.empty_share(resource);
        share.grow(amount)?;
        Ok(share)
    }

    fn empty_share(&self, resource: Resource) -> Share {
        Share {
            client: self.clone(),
            resource,
            amount: 0,
        }
    }

    /// Returns how much of a resource one address may use.
    pub fn limit(&self, resource: Resource) -> usize {
        self.budget.limit(resource).per_address
    }

    /// Whether no client can use more of a resource.
    pub fn is_exhausted(&self, resource: Resource) -> bool {
        let usage = self.budget.usage(resource);
        usage.used >= usage.limit
    }
}

impl Share {
    /// How much it is.
    pub fn amount(&self) -> usize {
        self.amount
    }

    /// Use `amount` more.
    ///
    /// # Errors
    ///
    /// [`Exceeded`]: as for [`Client::take`]; the share stays as it was.
    pub fn grow(&mut self, amount: usize) -> Result<(), Exceeded> {
        self.try_grow(amount).inspect_err(|exceeded| {
            let (budget, client) = (&self.client.budget, self.client.address);
            budget.count_refusal(self.resource);
            let key = (client, self.resource as usize);
            if let Some(suppressed) = budget.log_limit.allow(key, Instant::now()) {
                warn!(%client, suppressed, "client refused: {exceeded}");
            }
        })
    }

    fn try_grow(&mut self, amount: usize) -> Result<(), Exceeded> {
        let Client { budget, address } = &self.client;
        let (kind, limit) = (self.resource as usize, budget.limit(self.resource));
        let mut used = budget.used();
        let of_address = used.by_address.get(address).map_or(0, |used| used[kind]);
        let may_exceed = budget.admits_sole_request && self.resource == Resource::RequestBytes;
        let exceeds = |used: usize, limit| {
            used.saturating_add(amount) > limit && !(may_exceed && used == self.amount)
        };
        let exceeded = if exceeds(of_address, limit.per_address) {
            Some((Some(*address), limit.per_address))
        } else if exceeds(used.total[kind], limit.total) {
            Some((None, limit.total))
        } else {
            None
        };
        let Some((address, limit)) = exceeded else {
            used.total[kind] += amount;
            used.by_address.entry(*address).or_default()[kind] += amount;
            self.amount += amount;
            return Ok(());
        };
        Err(Exceeded {
            resource: self.resource,
            address,
            limit,
        })
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        let kind = self.resource as usize;
        let mut used = self.client.budget.used();
        used.total[kind] -= self.amount;
        if let Some(of_address) = used.by_address.get_mut(&self.client.address) {
            of_address[kind] -= self.amount;
            if of_address.iter().all(|&amount| amount == 0) {
                used.by_address.remove(&self.client.address);
            }
        }
        drop(used);
        if self.resource == Resource::LongResponses && self.amount > 0 {
            self.client.budget.queues.notify();
        }
    }
}

impl fmt::Display for Exceeded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (what, total, per_address) = match self.resource {
            Resource::Connections => (
                "connections",
                "-max-connections and the limit on open files",
                "-max-connections-per-address",
            ),
            Resource::Watches => ("watches", "-max-connections", "-max-watches-per-address"),
            Resource::LongResponses => (
                "long responses at the same time",
                "-max-long-responses",
                "half of -max-long-responses",
            ),
            Resource::RequestBytes => (
                "bytes of requests at the same time",
                "-max-request-bytes",
                "half of -max-request-bytes",
            ),
            Resource::UnprovedConnections => {
                let limit = "an eighth of the limit on open files";
                (
                    "connections to the peer port that are not a member's",
                    limit,
                    limit,
                )
            }
        };
        let limit = self.limit;
        match self.address {
            Some(address) => write!(f, "more than {limit} {what} from {address} ({per_address})"),
            None => write!(f, "more than {limit} {what} ({total})"),
        }
    }
}

impl std::error::Error for Exceeded {}

impl From<Exceeded> for tonic::Status {
    fn from(exceeded: Exceeded) -> Self {
        Self::resource_exhausted(exceeded.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client(budget: &Arc<Budget>, address: &str) -> Client {
        Client::new(budget.clone(), address.parse().expect("an address"))
    }

    fn limits() -> ClientLimits {
        ClientLimits {
            connections: 10,
            connections_per_address: None,
            watches_per_address: Some(2),
            value_bytes: 1,
            request_bytes: 100,
            long_responses: 4,
        }
    }

    #[test]
    fn an_address_gets_half_and_returns_it() {
        let budget = client_port(&limits(), 1 << 20);
        let one = client(&budget, "10.0.0.1");
        let taken: Vec<_> = (0..5).map(|_| one.take(Resource::Connections, 1)).collect();
        assert!(taken.iter().all(Result::is_ok));
        let refused = one.take(Resource::Connections, 1).err().expect("refused");
        assert_eq!(
            refused.to_string(),
            "more than 5 connections from 10.0.0.1 (-max-connections-per-address)"
        );
        let other = client(&budget, "10.0.0.2");
        let share = other.take(Resource::Connections, 5).expect("the rest");
        assert!(one.is_exhausted(Resource::Connections));
        let third = client(&budget, "10.0.0.3").take(Resource::Connections, 1);
        assert!(
            third
                .err()
                .expect("refused")
                .to_string()
                .contains("more than 10 connections (")
        );
        drop((taken, share));
        let usage = budget.usage(Resource::Connections);
        assert_eq!((usage.used, usage.refused), (0, 2));
        assert!(budget.used().by_address.is_empty());
    }

    #[test]
    fn little_memory_lowers_the_limits_on_buffers() {
        let defaults = ClientLimits {
            request_bytes: 256 << 20,
            long_responses: 1024,
            ..limits()
        };
        let small = defaults.within(Some(512 << 20));
        assert_eq!((small.request_bytes, small.long_responses), (32 << 20, 128));
        assert_eq!(defaults.within(Some(4 << 30)), defaults);
        assert_eq!(defaults.within(None), defaults);
    }

    #[test]
    fn a_share_grows_to_the_limit() {
        let budget = client_port(&limits(), 1 << 20);
        let one = client(&budget, "::ffff:10.0.0.1");
        let mut share = one.take(Resource::RequestBytes, 20).expect("a share");
        let _second = one.take(Resource::RequestBytes, 10).expect("a share");
        assert!(share.grow(20).is_ok() && share.grow(1).is_err());
        assert_eq!(
            (share.amount(), budget.usage(Resource::RequestBytes).used),
            (40, 50)
        );
        assert!(
            client(&budget, "10.0.0.1")
                .take(Resource::RequestBytes, 1)
                .is_err()
        );
        assert!(one.take(Resource::Watches, 3).is_err());
    }

    #[test]
    fn a_request_exceeds_a_limit_only_alone_and_at_the_client_port() {
        let budget = client_port(&limits(), 1 << 20);
        let [one, other] = ["10.0.0.1", "10.0.0.2"].map(|address| client(&budget, address));
        let mut long = one.take(Resource::RequestBytes, 60).expect("alone");
        assert!(one.take(Resource::RequestBytes, 1).is_err());
        let short = other.take(Resource::RequestBytes, 10).expect("the rest");
        assert!(long.grow(30).is_ok() && long.grow(1).is_err());
        drop(short);
        assert!(long.grow(1000).is_ok() && other.take(Resource::RequestBytes, 1).is_err());
        let stranger = client(&peer_port(1), "10.0.0.1");
        assert!(stranger.take(Resource::RequestBytes, 9 << 20).is_err());
    }

    #[test]
    fn a_network_of_ipv6_is_one_address() {
        let budget = client_port(&limits(), 1 << 20);
        let _share = client(&budget, "2001:db8::1").take(Resource::Connections, 5);
        assert!(
            client(&budget, "2001:db8::2:1")
                .take(Resource::Connections, 1)
                .is_err()
        );
        assert!(
            client(&budget, "2001:db8:0:1::1")
                .take(Resource::Connections, 1)
                .is_ok()
        );
    }

    #[test]
    fn clients_leave_descriptors_to_the_others() {
        let many = ClientLimits {
            connections: 16_384,
            ..limits()
        };
        for (files, clients, peers) in [
            (128, 64, 24),
            (1024, 856, 128),
            (1 << 20, 16_384, 1024),
            (0, 1, 24),
        ] {
            let total = |budget: Arc<Budget>| budget.limit(Resource::Connections).total;
            assert_eq!(total(client_port(&many, files)), clients);
            assert_eq!(total(peer_port(files)), peers);
        }
    }
}
