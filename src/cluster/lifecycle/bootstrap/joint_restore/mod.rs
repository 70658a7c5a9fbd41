//! The first start after one snapshot was restored on each host of an `--initial-cluster`.
//!
//! Each restore has written a forming cluster of its own, with permits for the other hosts. The hosts choose one of these; the
//! others give up their copy, and join by their permits. Each step can be repeated after a crash.

mod ballot;

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use http_body_util::Full;
use hyper::{Request, Uri};
use tokio::sync::watch;
use tokio::time::sleep;
use tracing::{info, warn};

use oxetcd_base::cluster::{Address, ClusterId, MemberSpec, Permit, peer_address};
use oxetcd_base::util::backoff::Backoff;
use oxetcd_replication::transport::http;
use oxetcd_replication::wal::data_dir::notes::{INITIAL_CLUSTER_FILE, save_initial_cluster};
use oxetcd_replication::wal::{DataDir, draw_member};
use oxetcd_system::config::{MemberConfig, has_snapshot};
use oxetcd_system::host::{Failure, systemd};

use super::join::{SeatRequest, request_seat};
use super::local::{Contacts, Started, identify};
use super::peer_url::has_listener;
use crate::bootstrap::local::to_history_limits;
use crate::folders::open_directory;
use crate::membership::api::TAKEOVER_PATH;
use crate::membership::client::{RetryPolicy, find_member_list};
use crate::membership::{PeerAccess, keep_members};
pub use ballot::RestoreInputs;
use ballot::{FORMAT, RestoreBallot, RestorePhase, RestoredCopy};

/// The delay between two rounds of requests to the other hosts.
const SURVEY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(250));

/// The timeout of one such request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

const RESTORE_AGAIN: &str = "move the data directory away, and restore the same file with the same flags as on the other hosts";

/// The part of this host in a restore on several hosts, which may be long over.
pub struct JointRestore {
    ballot: RestoreBallot,
    /// The JSON of the ballot, for the peer port.
    shown: watch::Sender<Bytes>,
}

/// The responses of one round.
#[derive(Default)]
struct RestoreSurvey {
    restored: Vec<(Address, RestoreBallot)>,
    /// The reason for each host that does not count.
    obstacles: Vec<String>,
}

impl RestoreInputs {
    /// Returns a permit for each member but `own`.
    pub(super) fn draw_permits(&self, own: &str) -> Result<Vec<Permit>, Failure> {
        let mut permits = Vec::new();
        for (name, url) in self.members.iter().filter(|(name, _)| *name != own) {
            permits.push(Permit {
                id: draw_member()?,
                name: name.clone(),
                peer_urls: vec![url.clone()],
                is_learner: false,
            });
        }
        Ok(permits)
    }

    /// Makes the member that is being restored in `directory` wait for the other hosts.
    pub(super) fn record(
        &self,
        directory: &DataDir,
        name: &str,
        cluster: ClusterId,
    ) -> Result<(), Failure> {
        let ballot = RestoreBallot {
            format: FORMAT,
            inputs: self.clone(),
            own: RestoredCopy {
                name: name.to_owned(),
                cluster: cluster.get(),
            },
            founder: None,
            phase: RestorePhase::Waiting,
        };
        save(directory, &ballot).map(drop)
    }
}

impl JointRestore {
    /// Reads the ballot, if the data directory has one. Until the host is a member, gives `config` its listed peer URL, as in etcd.
    ///
    /// # Errors
    ///
    /// [`Failure::Directory`]: the ballot cannot be read, or is that of another host.
    pub fn open(config: &mut MemberConfig) -> Result<Option<Self>, Failure> {
        let path = config.data_dir.join(INITIAL_CLUSTER_FILE);
        if config.force || !path.exists() {
            return Ok(None);
        }
        let unreadable = |why: &dyn std::fmt::Display| {
            Failure::Directory(format!(
                "cannot read {}: {why}. If this member has served clients since its restore, remove that file",
                path.display()
            ))
        };
        let json = match std::fs::read(&path) {
            Ok(json) => json,
            // It explains a wrong owner.
            Err(error) => return open_directory(&config.data_dir).and(Err(unreadable(&error))),
        };
        let ballot: RestoreBallot =
            serde_json::from_slice(&json).map_err(|error| unreadable(&error))?;
        if ballot.format != FORMAT {
            return Err(unreadable(&"a later release has written it"));
        }
        // A host that was stopped before it received the data joins again, and its options may name no peer URL.
        let lacks_url = config.peer.advertised.is_loopback() && !has_snapshot(&config.data_dir);
        if (ballot.phase != RestorePhase::Done || lacks_url) && !config.force_new_cluster {
            let (own, members) = (&ballot.own.name, &ballot.inputs.members);
            if config.name != *own && config.name_chosen && members.contains_key(&config.name) {
                return Err(Failure::Directory(format!(
                    "{} was restored for {own}, not for {}: move it away, and restore with this host's --name",
                    config.data_dir.display(),
                    config.name
                )));
            }
            if config.can_keep_name() {
                config.name.clone_from(own);
            }
            if let Some(address) = members.get(own).and_then(|url| to_address(config, url)) {
                config.peer.advertised = address;
            }
        }
        let shown = watch::Sender::new(Bytes::from(json));
        Ok(Some(Self { ballot, shown }))
    }

    /// Subscribes to the ballot that the peer port shows.
    pub fn subscribe(&self) -> watch::Receiver<Bytes> {
        self.shown.subscribe()
    }

    /// Waits for a majority of the hosts, and joins their cluster. Returns none if the member in the data directory is to start.
    ///
    /// # Errors
    ///
    /// [`Failure`]: the directory cannot be written, or the cluster was restored from other inputs.
    pub async fn run(
        &mut self,
        config: &MemberConfig,
        (client_url, peer_url): (String, String),
        access: &PeerAccess,
    ) -> Result<Option<Started>, Failure> {
        if self.ballot.phase == RestorePhase::Done {
            return Ok(None);
        }
        let mut directory = open_directory(&config.data_dir)?;
        if config.force_new_cluster {
            if self.ballot.phase == RestorePhase::Waiting {
                self.advance(&directory, None, RestorePhase::Done)?;
            }
            return Ok(None);
        }
        let spec = MemberSpec {
            name: config.name.clone(),
            client_url,
            peer_url,
        };
        let (mut backoff, mut reported) = (SURVEY_BACKOFF, String::new());
        loop {
            let survey = self.survey(config, access).await;
            if let Some(founder) = self.find_cluster(&survey, access, &spec).await? {
                self.advance(&directory, Some(founder), RestorePhase::Joining)?;
            }
            let founder = self.ballot.founder.clone();
            let others = Vec::from_iter(survey.restored.iter().map(|(_, host)| host));
            let mut status = if self.ballot.phase == RestorePhase::Joining {
                self.give_up_copy(&mut directory)?;
                let cluster = founder.as_ref().and_then(|it| ClusterId::new(it.cluster));
                let members = survey
                    .restored
                    .iter()
                    .filter(|(_, host)| host.founder == founder);
                let peers = members.map(|(address, _)| address.clone()).collect();
                let contacts = Contacts {
                    access: access.clone(),
                    peers,
                };
                let (retry, limits) = (RetryPolicy::ONCE, to_history_limits(config));
                match request_seat(directory, spec.clone(), cluster, &contacts, retry, limits)
                    .await?
                {
                    SeatRequest::Admitted(member) => {
                        // It stays until the member is ready.
                        let mut status = String::from("restored, receiving the data");
                        if let Some(founder) = &founder
                            && !self.ballot.has_majority_joined(&others)
                        {
                            status += &format!(". {}", explain_lost_founder(&founder.name));
                        }
                        systemd::status(&status);
                        self.advance(&member.directory, founder, RestorePhase::Done)?;
                        return Ok(Some(Started::Member(member)));
                    }
                    SeatRequest::Failed(back, failure) => {
                        directory = *back;
                        format!("restored, joining the new cluster: {failure}")
                    }
                }
            } else {
                let next = self.ballot.vote(&others);
                if next.phase == RestorePhase::Done {
                    return self.found(&directory, spec).map(|()| None);
                }
                self.advance(&directory, next.founder, next.phase)?;
                self.describe_wait(&survey)
            };
            if let Some(name) = self.ballot.find_lost_founder(&others) {
                status += &format!(". Start etcd on {name}. {}", explain_lost_founder(name));
            }
            if status != reported {
                info!("{status}");
                systemd::status(&status);
                reported = status;
                backoff.reset();
            }
            sleep(backoff.next_delay()).await;
        }
    }

    /// Asks the other listed hosts for their ballots.
    async fn survey(&self, config: &MemberConfig, access: &PeerAccess) -> RestoreSurvey {
        let RestoreBallot { inputs, own, .. } = &self.ballot;
        let mut others = Vec::new();
        for (name, url) in &inputs.members {
            if *name != own.name
                && let Some(address) = to_address(config, url)
            {
                others.push((name, address));
            }
        }
        let mut requests = Vec::new();
        for (_, address) in &others {
            let mut request = Request::new(Full::default());
            *request.uri_mut() = Uri::from_static(TAKEOVER_PATH);
            requests.push(http::request(
                &access.pages,
                address,
                request,
                REQUEST_TIMEOUT,
            ));
        }
        let responses = join_all(requests).await;
        let mut survey = RestoreSurvey::default();
        for ((name, address), response) in others.iter().zip(responses) {
            let obstacle =
                match response.map(|it| serde_json::from_slice::<RestoreBallot>(&it.body)) {
                    Err(error) => Some(format!("does not respond ({error})")),
                    Ok(Err(_)) => Some(String::from("runs on data that is not from this restore")),
                    Ok(Ok(host)) if host.own.name != **name => {
                        Some(format!("was restored as {:?}", host.own.name))
                    }
                    Ok(Ok(host)) => {
                        let is_elsewhere =
                            host.phase == RestorePhase::Done && host.founder != self.ballot.founder;
                        let earlier = is_elsewhere.then(|| {
                            String::from(
                                "is in a cluster that has no leader, or had this member before",
                            )
                        });
                        let difference = inputs.describe_difference(&host.inputs);
                        survey.restored.push((address.clone(), host));
                        difference.or(earlier)
                    }
                };
            survey
                .obstacles
                .extend(obstacle.map(|why| format!("; {name} ({address}) {why}")));
        }
        survey
    }

    /// Returns the founder of a running cluster that still expects this host. One that lists it is from an earlier restore.
    async fn find_cluster(
        &self,
        survey: &RestoreSurvey,
        access: &PeerAccess,
        spec: &MemberSpec,
    ) -> Result<Option<RestoredCopy>, Failure> {
        let inputs = &self.ballot.inputs;
        for (address, host) in &survey.restored {
            if host.phase == RestorePhase::Done
                && host.inputs.members == inputs.members
                && let Some(founder) = &host.founder
                && let Some(cluster) = ClusterId::new(founder.cluster)
                && let Ok(list) =
                    find_member_list(&access.pages, std::slice::from_ref(address), cluster).await
                && list.leader.is_some()
                && !list.members.iter().any(|one| one.peer_url == spec.peer_url)
            {
                return match inputs.describe_difference(&host.inputs) {
                    None => Ok(Some(founder.clone())),
                    Some(difference) => Err(Failure::Directory(format!(
                        "this host does not join the cluster at {address}, which {difference}: {RESTORE_AGAIN}"
                    ))),
                };
            }
        }
        Ok(None)
    }

    fn describe_wait(&self, survey: &RestoreSurvey) -> String {
        let RestoreBallot {
            inputs,
            own,
            founder,
            ..
        } = &self.ballot;
        let awaited = match founder {
            Some(founder) if founder != own => {
                format!("{}, which founds the cluster", founder.name)
            }
            Some(_) | None => format!("a majority of {} members", inputs.members.len()),
        };
        let mut status = format!(
            "restored, waiting for {awaited}{}",
            survey.obstacles.concat()
        );
        if survey
            .restored
            .iter()
            .any(|(_, host)| host.inputs != *inputs)
        {
            status += &format!(". On the host that is wrong, {RESTORE_AGAIN}");
        }
        status
    }

    /// Makes the copy of this host the cluster.
    fn found(&mut self, directory: &DataDir, spec: MemberSpec) -> Result<(), Failure> {
        let own = self.ballot.own.clone();
        let cluster = ClusterId::new(own.cluster).ok_or("the restore names no cluster")?;
        // A restart finds the peer URL there, if the options lack it.
        keep_members(&directory.disk(), cluster, &[identify(directory, spec)?])?;
        self.advance(directory, Some(own), RestorePhase::Done)
    }

    /// Deletes the restored data of this host, which the founder has too.
    fn give_up_copy(&self, directory: &mut DataDir) -> Result<(), Failure> {
        let cluster = directory.identity().and_then(|identity| identity.cluster);
        // Unlike a deletion, setting it aside is atomic.
        if cluster == ClusterId::new(self.ballot.own.cluster)
            && let Err(error) = std::fs::remove_dir_all(directory.set_aside()?)
        {
            warn!(%error, "restored copy set aside, and not removed");
        }
        Ok(())
    }

    fn advance(
        &mut self,
        directory: &DataDir,
        founder: Option<RestoredCopy>,
        phase: RestorePhase,
    ) -> Result<(), Failure> {
        if self.ballot.founder != founder || self.ballot.phase != phase {
            (self.ballot.founder, self.ballot.phase) = (founder, phase);
            self.shown.send_replace(save(directory, &self.ballot)?);
        }
        Ok(())
    }
}

/// Returns the remedy for a lost founder. It names its condition, since no ballot shows a start with `-force-new-cluster` there.
fn explain_lost_founder(name: &str) -> String {
    format!(
        "If {name} is lost and no host has served clients since the restore, do this on all other hosts: stop etcd, move the data \
         directory away, repeat the restore with the same file and flags, and start etcd. Do the same on {name} before it returns"
    )
}

/// Stores a ballot durably, and returns its JSON.
fn save(directory: &DataDir, ballot: &RestoreBallot) -> Result<Bytes, Failure> {
    let json = serde_json::to_string(ballot).map_err(|error| error.to_string())? + "\n";
    save_initial_cluster(&directory.disk(), json.as_bytes())?;
    Ok(json.into())
}

/// Parses a listed peer URL. It keeps its scheme if this member listens with it.
fn to_address(config: &MemberConfig, url: &str) -> Option<Address> {
    let address = peer_address(url).ok()?;
    let tls = if has_listener(config, address.tls) {
        address.tls
    } else {
        !address.tls
    };
    Some(address.with_tls(tls))
}
