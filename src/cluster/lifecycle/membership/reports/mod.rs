//! The reports of hosts at a member, and their exchange with the other members.
//!
//! A worker reports to the member that it polls. Each member asks all others on links, every few seconds and before it
//! serves the view: first for the age and the digest of each report, and then for the reports that it lacks.

mod changes;
mod completeness;
mod names;
mod orders;
mod outputs;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::join_all;
use jiff::Timestamp;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use oxetcd_base::access::hosts::KeyId;
use oxetcd_base::access::{Need, Principal};
use oxetcd_base::cluster::{Member, MemberId, Refusal, RefusalKind, peer_address};
use oxetcd_base::util::mutex::lock;
use oxetcd_fleet::report::instance::{Instance, Sightings};
use oxetcd_fleet::report::own::Reporter;
use oxetcd_fleet::report::restarts::RestartOrder;
use oxetcd_fleet::report::table::{Full, HeardReport, SharedEntry, Table};
use oxetcd_fleet::report::view::{self, Enrolment, FleetView, Host, Presence, Role};
use oxetcd_fleet::report::{self, Heartbeat, RefusedHost, Report, to_json};
use oxetcd_replication::consensus::Handle;
use oxetcd_replication::transport::Local;
use oxetcd_replication::transport::timeouts::scaled;

pub use self::changes::watch_own_report;
use self::completeness::Availability;
pub use self::outputs::FailureId;
use self::outputs::Outputs;
use super::links::RequestLinks;
use super::queue::list_records;
use super::requests::decode_response;

/// The first byte of an administrative request for reports.
pub(super) const READ_REPORTS: u8 = 6;

/// The time between two exchanges that no client has asked for; half of the time after which a host is silent.
const INTERVAL: Duration = Duration::from_secs(5);

/// The timeout for an exchange with one member. What has arrived until then is kept.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The number of entries in one response without reports, and the length at which one with reports ends. Both stay below
/// the 1 MiB of a response.
const ENTRIES_MAX: usize = 1500;
const REPORTS_BYTES_MAX: usize = 900 << 10;

/// The number of names in one request, which has 64 KiB.
const NAMES_MAX: usize = 120;

/// The directory for which `guest` needs the permission to write if hosts report without a certificate. It has no keys.
const GUEST_DIRECTORY: &str = "/_etcd/reports";

/// The reports at one member.
pub struct Reports {
    handle: Handle,
    local: Local,
    pub(super) links: RequestLinks,
    /// None for a member that is embedded in another service.
    own: Option<Arc<Reporter>>,
    table: Mutex<Table>,
    sightings: Mutex<Sightings>,
    /// The time at which this member first had a leader.
    led_since: OnceLock<Instant>,
    peers: Mutex<HashMap<MemberId, Arc<Peer>>>,
    availability: Mutex<Option<Availability>>,
    changes: watch::Sender<()>,
    /// The hosts in the table whose changed reports the other members have not been told about.
    changed_hosts: Mutex<BTreeSet<String>>,
    outputs: Mutex<Outputs>,
}

/// The exchanges with one other member.
#[derive(Default)]
struct Peer {
    /// The start of the last complete one; locked during an exchange.
    gathered: tokio::sync::Mutex<Option<Instant>>,
    /// Whether it has refused the last one, because its release has no reports.
    is_outdated: AtomicBool,
}

/// A request of another member.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
enum Query {
    /// The entries that follow this name, without their reports.
    After(String),
    /// The entries with these sorted names and their reports, as far as they fit.
    Reports(Vec<String>),
    /// The milliseconds since this instance of a host's daemon was heard, if it was.
    Instance(String, u64),
    /// A notice that this member has changed reports of the hosts with these sorted names.
    Changed(String, Vec<String>),
    /// The output of a failed step.
    Output(FailureId),
    /// An order for the hooks of the member's host and of its workers.
    Restart(RestartOrder),
}

/// The proof with which a worker or standby reports.
#[derive(Clone, Copy)]
pub enum Proof {
    None,
    /// A certificate of a CA that the port trusts.
    Certificate,
    /// A certificate with which the sender could be a member under the name in its report.
    PeerCertificate,
    Enrolment(KeyId),
}

impl Proof {
    fn proves_name(self) -> bool {
        matches!(self, Self::PeerCertificate | Self::Enrolment(_))
    }
}

/// The refusal of a report. The texts are ASCII, since they are also sent in a header.
#[derive(Debug, thiserror::Error)]
pub enum ReportRefusal {
    #[error("a host reports only under its own name, and not through a worker")]
    NotOwn,
    #[error("a member or an enrolled host has this name: choose another -name")]
    NameTaken,
    #[error(
        "with access control, a host needs a certificate to report; or run etcdctl role grant guest --path '{GUEST_DIRECTORY}/*' --write"
    )]
    Unproved,
    #[error("the name of the host is not valid")]
    InvalidName,
    #[error(
        "the member has too many reports: etcdctl host forget removes those of hosts that are gone"
    )]
    Full,
}

impl Reports {
    pub fn new(handle: Handle, local: Local, own: Option<Arc<Reporter>>) -> Arc<Self> {
        Arc::new(Self {
            handle,
            local,
            links: RequestLinks::default(),
            own,
            table: Mutex::default(),
            sightings: Mutex::default(),
            led_since: OnceLock::new(),
            peers: Mutex::default(),
            availability: Mutex::default(),
            changes: watch::Sender::new(()),
            changed_hosts: Mutex::default(),
            outputs: Mutex::default(),
        })
    }

    /// Records the heartbeat of a worker. Returns false if its report is not known.
    pub fn confirm(
        &self,
        heartbeat: &Heartbeat,
        instance: Option<Instance>,
        proof: Proof,
    ) -> Result<bool, ReportRefusal> {
        self.authorize(&heartbeat.name, proof)?;
        self.hear(&heartbeat.name, instance);
        Ok(self
            .lock_table()
            .confirm(heartbeat, proof.proves_name(), Instant::now()))
    }

    /// Stores the report of a worker or standby.
    pub fn store(
        &self,
        digest: u64,
        report: Report,
        instance: Option<Instance>,
        proof: Proof,
    ) -> Result<(), ReportRefusal> {
        let authorized = self.authorize(&report.name, proof);
        // A standby has the name of a member while it joins.
        if let (Err(ReportRefusal::NameTaken), report::Role::Standby) = (&authorized, report.role)
            && !self.handle.applied().store.has_member_named(&report.name)
        {
            let standby = RefusedHost {
                name: report.name.clone(),
                role: report.role,
                address: report.address.clone(),
                reason: "an enrolled host has its name, so it cannot become a member".to_owned(),
                is_client: false,
            };
            self.set_refused(report::digest(report.name.as_bytes()), Some(standby));
        }
        authorized?;
        self.hear(&report.name, instance);
        let is_own_role = match report.role {
            report::Role::Member => false,
            report::Role::Standby => !matches!(proof, Proof::Enrolment(_)),
            report::Role::Worker => true,
        };
        if !is_own_role {
            return Err(ReportRefusal::NotOwn);
        }

        let name = report.name.clone();
        let uptime = instance.map(|instance| instance.uptime);
        let needs_proof = self.handle.applied().store.access().enabled;
        let mut table = self.lock_table();
        let now = Instant::now();

        // Otherwise anybody could hide the services and followers of a standby.
        if needs_proof && !proof.proves_name() && table.has_proven_standby(&name, now) {
            return Err(ReportRefusal::NameTaken);
        }

        let has_changed = table.find_digest(&name) != Some(digest);
        let stored = table.store(digest, report, uptime, proof.proves_name(), now);
        drop(table);
        stored.map_err(|Full| self.publish(ReportRefusal::Full))?;

        if has_changed {
            self.note_change(name);
        }
        Ok(())
    }

    /// Shows a refusal in the report of this member, since the refused host may not be listed at all.
    fn publish(&self, refusal: ReportRefusal) -> ReportRefusal {
        if let Some(own) = &self.own {
            own.record_refusal(refusal.to_string());
        }
        refusal
    }

    fn authorize(&self, name: &str, proof: Proof) -> Result<(), ReportRefusal> {
        if !report::is_valid_name(name) {
            return Err(ReportRefusal::InvalidName);
        }
        let store = &self.handle.applied().store;
        let is_guest_allowed = || {
            let key = format!("{GUEST_DIRECTORY}/{name}");
            (store.access()).allows(&Principal::Anonymous, Need::Write, &key)
        };
        let is_own = |key| {
            let host = store.hosts().find(key);
            host.is_ok_and(|(own, enrolment)| own == name && enrolment.token.is_some())
        };
        match proof {
            Proof::Enrolment(key) if !is_own(key) => Err(ReportRefusal::NotOwn),
            Proof::None if !is_guest_allowed() => Err(self.publish(ReportRefusal::Unproved)),
            Proof::None | Proof::Certificate | Proof::PeerCertificate
                if store.hosts().get(name).is_some() =>
            {
                Err(ReportRefusal::NameTaken)
            }
            _ if store.has_member_named(name) => Err(ReportRefusal::NameTaken),
            Proof::None | Proof::Certificate | Proof::PeerCertificate | Proof::Enrolment(_) => {
                Ok(())
            }
        }
    }

    /// Drops the report of a host at all members.
    pub fn forget(&self, name: &str) {
        self.lock_table().forget(name, Instant::now());
    }

    /// Returns the view with what the other members know now.
    pub async fn gather_view(&self) -> FleetView {
        FleetView {
            unreached: self.gather().await,
            ..self.local_view()
        }
    }

    /// Returns the view without asking the other members.
    pub fn local_view(&self) -> FleetView {
        FleetView {
            unreached: Vec::new(),
            reboot_holders: Vec::new(),
            member: self.local.name.clone(),
            hosts: self.list_hosts(),
        }
    }

    /// Returns the hosts without asking the other members.
    pub fn list_hosts(&self) -> Vec<Host> {
        let recorded = self.list_recorded();
        let table = self.lock_current_table();
        view::list_hosts(recorded, &table, Instant::now(), Timestamp::now())
    }

    /// Lists the last report of each host, without asking the other members.
    pub fn list_heard(&self) -> Vec<HeardReport> {
        self.lock_current_table().list_heard(Instant::now())
    }

    /// Returns the services in a host's last report, and whether that is recent and complete.
    pub fn list_services(&self, host: &str) -> (Vec<report::Item>, bool) {
        let table = if host == self.local.name {
            self.lock_current_table()
        } else {
            self.lock_table()
        };
        table
            .list_services(host, Instant::now())
            .unwrap_or_default()
    }

    /// Lists the hosts that the replicated state names.
    fn list_recorded(&self) -> BTreeMap<String, Host> {
        let applied = self.handle.applied();
        let members = applied.store.members().map(|member| {
            let role = if applied.raft_status.leader == Some(member.id) {
                Role::Leader
            } else if applied.is_voter(member.id) {
                Role::Follower
            } else {
                Role::Learner
            };
            (member.clone(), role)
        });
        let (members, store): (Vec<_>, _) = (members.collect(), applied.store.clone());
        drop(applied);
        let mut hosts = BTreeMap::new();
        for (name, record) in store.hosts().iter() {
            // Other clients have no daemon.
            let Some(token) = record.enrolment.token else {
                continue;
            };
            let mut host = Host::new(name, Role::Worker);
            host.enrolment = Some(Enrolment {
                role: record.enrolment.identity.role.clone(),
                token: token.to_string(),
            });
            if record.is_revoked {
                host.state = Presence::Revoked;
            }
            hosts.insert(name.clone(), host);
        }
        for (member, role) in members {
            let mut host = Host::new(&member.name, role);
            host.address = peer_address(&member.peer_url).ok().map(|own| own.host);
            if self.peer(member.id).is_outdated.load(Ordering::Relaxed) {
                host.state = Presence::Unknown;
            }
            if store
                .hosts()
                .get(&member.name)
                .is_some_and(|other| !other.is_revoked)
            {
                host.note_enrolled_namesake();
            }
            hosts.insert(member.name, host);
        }
        view::add_records(&mut hosts, list_records(&store));
        hosts
    }

    /// Keeps the table current for the metrics, and for the time after another member has failed. Never returns.
    pub async fn follow(self: Arc<Self>) {
        tokio::join!(
            self.note_first_leader(),
            self.keep_gathering(),
            self.track_availability(),
            self.follow_own_report(),
            self.send_notices()
        );
    }

    async fn keep_gathering(&self) {
        let _ = timeout(INTERVAL, self.gather_after_start()).await;

        loop {
            let started = Instant::now();
            self.expire(started);
            self.gather().await;
            sleep(INTERVAL.saturating_sub(started.elapsed())).await;
        }
    }

    fn expire(&self, now: Instant) {
        let mut table = self.lock_table();
        lock(&self.sightings).expire(&table, now);
        table.expire(now);
    }

    /// Asks all other members. Returns the names of those that did not send all their reports.
    pub async fn gather(&self) -> Vec<String> {
        let now = Instant::now();
        let others = self.list_others();
        lock(&self.peers).retain(|id, _| others.iter().any(|member| member.id == *id));
        let exchanges = others.into_iter().map(async |member| {
            let peer = self.peer(member.id);
            let exchange = async {
                // Clients that wait for the same member share an exchange.
                let mut gathered = peer.gathered.lock().await;
                if gathered.is_none_or(|started| started < now) {
                    let started = Instant::now();
                    self.exchange(&member).await?;
                    *gathered = Some(started);
                }
                Ok(())
            };
            let result = timeout(scaled(TIMEOUT), exchange).await;
            let result = result.unwrap_or(Err(ExchangeError::Unreachable));
            let is_outdated = result == Err(ExchangeError::Outdated);
            peer.is_outdated.store(is_outdated, Ordering::Relaxed);
            result.is_err().then_some(member.name)
        });
        join_all(exchanges).await.into_iter().flatten().collect()
    }

    fn list_others(&self) -> Vec<Member> {
        let mut others: Vec<Member> = self.handle.applied().store.members().cloned().collect();
        others.retain(|member| member.id != self.local.id);
        others
    }

    async fn exchange(&self, member: &Member) -> Result<(), ExchangeError> {
        let mut after = String::new();
        loop {
            let (entries, asked): (Vec<SharedEntry>, _) =
                self.ask(member, &Query::After(after)).await?;
            let last = entries.get(ENTRIES_MAX - 1).map(|last| last.name.clone());
            let wanted = self.merge(entries, asked);
            self.fetch_reports(member, wanted).await?;

            let Some(last) = last else {
                return Ok(());
            };
            after = last;
        }
    }

    /// Fetches and merges the reports of the hosts with these sorted names.
    async fn fetch_reports(
        &self,
        member: &Member,
        mut wanted: Vec<String>,
    ) -> Result<(), ExchangeError> {
        while !wanted.is_empty() {
            let names = wanted.iter().take(NAMES_MAX).cloned().collect();
            let (entries, asked): (Vec<SharedEntry>, _) =
                self.ask(member, &Query::Reports(names)).await?;
            wanted.retain(|name| entries.last().is_some_and(|last| *name > last.name));

            self.merge(entries, asked);
            self.changes.send_replace(());
        }
        Ok(())
    }

    /// Merges the entries of another member. Returns the names of those that need their reports.
    fn merge(&self, entries: Vec<SharedEntry>, asked: Instant) -> Vec<String> {
        let (mut table, entries) = (self.lock_table(), entries.into_iter());
        let wanted = entries.filter_map(|entry| table.merge(entry, asked));
        wanted.collect()
    }

    /// Returns the response to a query, and the time at which that was sent.
    async fn ask<T: DeserializeOwned>(
        &self,
        member: &Member,
        query: &Query,
    ) -> Result<(T, Instant), ExchangeError> {
        use ExchangeError::{Outdated, Unreachable};

        let request = [vec![READ_REPORTS], to_json(query)].concat();
        let asking = Box::pin(self.links.ask(&self.local, member, &request, TIMEOUT));
        let (response, asked) = asking.await.ok_or(Unreachable)?;
        match decode_response(&response).ok_or(Unreachable)? {
            (Ok(json), _) => Ok((
                serde_json::from_slice(json).map_err(|_| Unreachable)?,
                asked,
            )),
            (Err(refusal), _) if refusal.kind() == RefusalKind::Invalid => Err(Outdated),
            (Err(_), _) => Err(Unreachable),
        }
    }

    /// Responds to the query of another member.
    pub(super) async fn respond(&self, json: &[u8]) -> Result<Bytes, Refusal> {
        let query = serde_json::from_slice(json)
            .map_err(|error| Refusal::Invalid(format!("not a request for reports: {error}")))?;

        let json = match query {
            Query::After(name) => {
                let table = self.lock_current_table();
                let entries = Vec::from_iter(table.list(&name, Instant::now()).take(ENTRIES_MAX));
                drop(table);
                to_json(&entries)
            }
            Query::Instance(host, id) => {
                let heard = lock(&self.sightings).find_heard(&host, id);
                // Rounded up, so that it never gets younger by passing between members.
                to_json(&heard.map(|time| time.elapsed().as_millis() + 1))
            }
            Query::Reports(names) => {
                // Locked for one entry at a time, so that no heartbeat waits for the encoding.
                drop(self.lock_current_table());
                let read = |name: &String| self.lock_table().read(name, Instant::now());
                encode_fitting(names.iter().filter_map(read))
            }
            Query::Changed(sender, hosts) => {
                Box::pin(self.handle_notice(&sender, hosts)).await;
                to_json(&())
            }
            Query::Restart(order) => {
                self.keep_order(order);
                to_json(&())
            }
            Query::Output(failure) => to_json(&lock(&self.outputs).share(failure)),
        };
        Ok(json.into())
    }

    /// Locks the table, and puts the current report of this host into it.
    fn lock_current_table(&self) -> MutexGuard<'_, Table> {
        let mut table = self.lock_table();
        let Some(own) = self.own.as_deref().map(Reporter::report_with_digest) else {
            return table;
        };

        let now = Instant::now();
        let heartbeat = Heartbeat {
            name: own.report.name.clone(),
            digest: own.digest,
        };
        if !table.confirm(&heartbeat, true, now) {
            // There is always room for a member.
            let _ = table.store(own.digest, Report::clone(&own.report), None, true, now);
        }
        table
    }

    fn lock_table(&self) -> MutexGuard<'_, Table> {
        lock(&self.table)
    }

    fn peer(&self, id: MemberId) -> Arc<Peer> {
        lock(&self.peers).entry(id).or_default().clone()
    }
}

/// The failure of an exchange. The links for messages log the causes of failed connections.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ExchangeError {
    Unreachable,
    /// The member's release has no reports.
    Outdated,
}

/// Encodes the first entries as a JSON array, as far as they stay below [`REPORTS_BYTES_MAX`].
fn encode_fitting(entries: impl Iterator<Item = impl Serialize>) -> Vec<u8> {
    let mut bytes = 0;
    let encoded = entries.map(|entry| to_json(&entry)).take_while(|json| {
        bytes += json.len();
        bytes < REPORTS_BYTES_MAX
    });
    [b"[", &Vec::from_iter(encoded).join(&b',')[..], b"]"].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_ends_before_the_entry_that_reaches_the_limit() {
        // The quotes of each entry count, and the commas do not.
        let fill = |room: usize| "x".repeat(REPORTS_BYTES_MAX - 2 - room);
        for (room, count) in [(0, 0), (1, 1), (3, 1), (4, 2), (7, 3)] {
            let entries = [fill(room), "a".to_owned(), "b".to_owned()];
            let is_same = encode_fitting(entries.iter()) == to_json(&&entries[..count]);
            assert!(is_same, "room for {room} bytes");
        }
    }
}
