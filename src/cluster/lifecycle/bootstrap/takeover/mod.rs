//! The first start on the data of etcd 3.4 to 3.7: the hosts of etcd's cluster choose a founder, which makes a new cluster of its
//! data, and the others join it by their permits. etcd's files are only read, and each step can be repeated after a crash.
//!
//! `election` has the choice, `survey` asks the other hosts, and `record` keeps the state of this one. `names` makes
//! the names unique, and `forecast` is the dry run.

mod election;
mod forecast;
mod names;
mod record;
mod survey;

use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::watch;
use tokio::time::sleep;
use tracing::{info, warn};

use oxetcd_base::cluster::{Address, MemberId, MemberSpec, Permit, RefusalKind};
use oxetcd_base::util::backoff::Backoff;
use oxetcd_base::util::plural::counted;
use oxetcd_replication::consensus::wall_clock;
use oxetcd_replication::wal::DataDir;
use oxetcd_system::config::{EtcdFiles, MemberConfig};
use oxetcd_system::host::{Failure, systemd};

use self::election::{Founder, Phase, State, Step, decide};
pub use self::forecast::Forecast;
use self::record::Record;
pub(super) use self::record::retire_record;
use self::survey::{Survey, list_addresses, name_member};
use super::found::found_from_etcd;
use super::join::{JoinAttempt, try_to_join};
use super::local::{Contacts, LogCondition, Started, recover};
use super::peer_url::has_listener;
use crate::bootstrap::local::to_history_limits;
use crate::folders::open_directory;
use crate::membership::PeerAccess;
use crate::membership::client::{JoinFailure, RetryPolicy, list_reasons};
use crate::upstream::etcd_data::{self, Content, Directory, Member};

/// The delay between two rounds of questions to the other hosts. It starts again with each change of the status, since clients wait
/// for three rounds once etcd has lost its quorum.
const SURVEY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(2), Duration::from_millis(100));

/// The timeout of one question. A round takes this long if a host is down, and clients have no cluster meanwhile.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(1);

/// The time after a refusal to join, which an operator has to resolve.
const REFUSAL_INTERVAL: Duration = Duration::from_secs(2);

/// The remedy that gives up the writes of oxetcd.
const KEEP_ETCD: &str = "To keep etcd's, stop all hosts, and on each move 'member/oxetcd' and 'oxetcd' out of the data directory";

/// The part of this host in a takeover, which may be long over.
pub struct Takeover {
    /// Our directory.
    path: PathBuf,
    record: Record,
    /// The JSON of its state, for the peer port.
    shown: watch::Sender<Bytes>,
    /// The data of etcd, and the lock on it, while this host may still found the cluster.
    etcd: Option<(Directory, Content)>,
}

impl Takeover {
    /// Reads the files of etcd if they are still to be taken over, and otherwise checks that etcd has not written since. Gives `config`
    /// the name and the peer URL that the member has in etcd. Returns none if there is no takeover.
    ///
    /// # Errors
    ///
    /// [`Failure::Directory`]: the data cannot be taken over, or etcd and oxetcd both have later writes. [`Failure::Options`]: the
    /// options contradict it. [`Failure::Other`]: an etcd still runs.
    pub async fn open(config: &mut MemberConfig) -> Result<Option<Self>, Failure> {
        if !config.is_etcd3 {
            return Ok(None);
        }
        let given = config.clone();
        let opened = tokio::task::spawn_blocking(move || Self::read(&given)).await;
        let Some(takeover) = opened.map_err(|error| error.to_string())?? else {
            return Ok(None);
        };
        if let Some(own) = find_own(&takeover.record.state) {
            if let Some(change) = names::adopt(config, &takeover.record.state.data)
                && takeover.record.state.phase != Phase::Serving
            {
                warn!("{change}");
            }
            // Later the member list of the new cluster has it.
            if takeover.record.state.phase != Phase::Serving
                && let Some(address) = choose_peer_address(config, own)
                && address != config.peer.advertised
            {
                info!(
                    peer_url = address.url(),
                    "using the peer URL in etcd's data"
                );
                config.peer.advertised = address;
            }
        }
        Ok(Some(takeover))
    }

    /// Subscribes to the state that the peer port shows.
    pub fn subscribe(&self) -> watch::Receiver<Bytes> {
        self.shown.subscribe()
    }

    /// Waits for a majority of etcd's voters, and founds the cluster or joins it. Returns none if the data directory has a member
    /// already.
    ///
    /// # Errors
    ///
    /// [`Failure`]: our directory cannot be written, etcd has later writes here than the cluster has, or `-force-new-cluster` would
    /// found a cluster beside a running one.
    pub async fn run(
        &mut self,
        config: &MemberConfig,
        (client_url, peer_url): (String, String),
        access: &PeerAccess,
    ) -> Result<Option<Started>, Failure> {
        if self.record.state.phase == Phase::Serving {
            return Ok(None);
        }
        let mut directory = open_directory(&self.path)?;
        let recovered = recover(&mut directory, to_history_limits(config), false)?;
        if !matches!(recovered, LogCondition::Whole(None)) {
            self.etcd = None;
            return Ok(None);
        }
        self.save()?;
        let spec = MemberSpec {
            name: config.name.clone(),
            client_url,
            peer_url,
        };
        let (mut survey, mut reported) = (Survey::default(), String::new());
        let (mut backoff, mut warned) = (SURVEY_BACKOFF, None);
        while self.record.state.phase != Phase::Founding {
            let own = &self.record.state;
            survey = survey
                .repeat(&access.pages, own, &config.peers, SURVEY_TIMEOUT)
                .await;
            if let Some(difference) = survey.describe_differing_copies(own)
                && warned.as_ref() != Some(&difference)
            {
                warn!("{difference}");
                warned = Some(difference);
            }
            if config.force_new_cluster {
                check_force(&survey, own)?;
                break;
            }
            let mut is_refused = false;
            let status = match decide(own, &survey.states()) {
                Step::Wait => survey.describe(own),
                Step::Vote(founder) => {
                    self.advance(founder, Phase::Waiting)?;
                    continue;
                }
                Step::Found => {
                    self.advance(own.to_founder(), Phase::Founding)?;
                    continue;
                }
                Step::Diverged(founder) => return Err(explain_divergence(config, own, founder)),
                Step::Join(founder) => {
                    // Until it is admitted, this is only a vote: that cluster may be about to be given up.
                    self.advance(founder, own.phase)?;
                    let contacts = Contacts {
                        access: access.clone(),
                        peers: survey.list_decided(),
                    };
                    let limits = to_history_limits(config);
                    match try_to_join(directory, spec.clone(), contacts, RetryPolicy::ONCE, limits)
                        .await?
                    {
                        JoinAttempt::Started(started) => {
                            self.etcd = None;
                            self.advance(founder, Phase::Joining)?;
                            return Ok(Some(started));
                        }
                        JoinAttempt::Failed(back, failure) => {
                            directory = *back;
                            is_refused = failure.refusal().is_some();
                            explain_join(&failure, &spec)
                        }
                    }
                }
            };
            if status != reported {
                info!("{status}");
                systemd::status(&status);
                reported = status;
                backoff.reset();
            }
            let delay = backoff.next_delay();
            sleep(if is_refused { REFUSAL_INTERVAL } else { delay }).await;
        }
        self.found(config, directory, spec).map(Some)
    }

    /// Records that clients are served from now on, so that etcd's data is never taken over again.
    ///
    /// # Errors
    ///
    /// [`Failure::Other`]: the record cannot be written.
    pub fn complete(&mut self) -> Result<(), Failure> {
        if std::mem::replace(&mut self.record.state.phase, Phase::Serving) != Phase::Serving {
            self.save()?;
            info!("the takeover from etcd is complete");
        }
        Ok(())
    }

    fn read(config: &MemberConfig) -> Result<Option<Self>, Failure> {
        let path = &config.data_dir;
        let stored = Record::load(path)?;
        if stored.is_none() && DataDir::is_used(path) {
            return Ok(None);
        }
        if config.force {
            return Record::remove(path).map(|()| None);
        }
        let phase = stored.as_ref().map_or(Phase::Waiting, |it| it.state.phase);
        let known = stored.as_ref().filter(|_| phase == Phase::Serving);
        let found = match &config.etcd_files {
            Some(files) => read_etcd(config, files, known.map(|known| known.checksum))?,
            None => None,
        };
        let (record, etcd) = match (stored, found) {
            (Some(mut record), Some((directory, content, checksum))) if phase > Phase::Waiting => {
                if record.state.is_overtaken_by(&content.summary) {
                    return Err(explain_later_writes(config, directory.path()));
                }
                if std::mem::replace(&mut record.checksum, checksum) != checksum {
                    record.save(path)?;
                }
                (
                    record,
                    (phase != Phase::Serving).then_some((directory, content)),
                )
            }
            (Some(record), None) if phase > Phase::Waiting => (record, None),
            (_, Some((_, content, _))) if is_superseded(config, &content)? => {
                return Record::remove(path).map(|()| None);
            }
            (stored, Some((directory, content, checksum))) => {
                // A vote lasts until etcd has run here again.
                let stored = stored.filter(|stored| stored.state.data == content.summary);
                let state = State {
                    data: content.summary.clone(),
                    founder: stored.and_then(|stored| stored.state.founder),
                    phase,
                };
                (Record::new(state, checksum), Some((directory, content)))
            }
            (_, None) => return Record::remove(path).map(|()| None),
        };
        Ok(Some(Self {
            path: path.clone(),
            shown: watch::Sender::new(record.state.to_json()),
            record,
            etcd,
        }))
    }

    fn advance(&mut self, founder: Founder, phase: Phase) -> Result<(), Failure> {
        let state = &mut self.record.state;
        if (state.founder, state.phase) == (Some(founder), phase) {
            return Ok(());
        }
        if phase > Phase::Waiting {
            let (member, entry) = (name_member(state, founder.member), founder.last.index);
            info!("the new cluster has etcd's data from {member}, up to entry {entry}");
        }
        (state.founder, state.phase) = (Some(founder), phase);
        self.save()
    }

    fn save(&self) -> Result<(), Failure> {
        self.record.save(&self.path)?;
        self.shown.send_replace(self.record.state.to_json());
        Ok(())
    }

    /// Founds the cluster: with a permit for each other member of etcd, or by `-force-new-cluster` alone.
    fn found(
        &mut self,
        config: &MemberConfig,
        directory: DataDir,
        spec: MemberSpec,
    ) -> Result<Started, Failure> {
        let Some((_lock, content)) = self.etcd.take() else {
            return Err(Failure::Directory(format!(
                "this host is to found the cluster from etcd's files, which are gone: put them back, or remove {} on each host",
                self.path.display()
            )));
        };
        let now = wall_clock();
        let store = content.to_store(now);
        let store = store.map_err(|error| Failure::Directory(error.to_string()))?;
        if !content.orphans.is_empty() {
            let count = counted(content.orphans.len(), "key has", "keys have");
            warn!("{count} a lease that etcd's data lacks, and will not expire, as in etcd");
        }
        let own = content.summary.member;
        let mut others = content.summary.members.clone();
        drop(content);
        others.retain(|other| other.id != own);
        if config.force_new_cluster {
            for other in others.drain(..) {
                let other = name_member(&self.record.state, other.id);
                warn!("-force-new-cluster: {other} is left out, with the writes that only it has");
            }
            super::forced::record_new_cluster(&directory.disk())?;
            self.advance(self.record.state.to_founder(), Phase::Founding)?;
        }
        let permits = others.into_iter().filter_map(|other| {
            Some(Permit {
                id: MemberId::new(other.id)?,
                name: names::to_unique(&other, &self.record.state.data),
                peer_urls: other.peer_urls,
                is_learner: other.is_learner,
            })
        });
        let id = MemberId::new(own).ok_or("etcd's log names no member")?;
        let member = found_from_etcd(
            directory,
            (spec, id),
            (store, now),
            &config.settings,
            permits.collect(),
        )?;
        Ok(Started::Member(Box::new(member)))
    }
}

fn explain_divergence(config: &MemberConfig, state: &State, founder: Founder) -> Failure {
    Failure::Directory(format!(
        "etcd has committed entry {} on this host, but the oxetcd cluster began at entry {} of {}, so each has writes that the \
         other may lack. {KEEP_ETCD}. To keep oxetcd's, move {}/member away and start with initial-cluster-state=existing",
        state.data.committed.index,
        founder.last.index,
        name_member(state, founder.member),
        config.data_root.display()
    ))
}

/// Locks and reads the files of etcd, and returns the checksum of their log too. Returns none if there are none, and if they
/// were taken over with the `known` checksum and have not changed.
fn read_etcd(
    config: &MemberConfig,
    files: &EtcdFiles,
    known: Option<u32>,
) -> Result<Option<(Directory, Content, u32)>, Failure> {
    let read = || {
        let Some(directory) = Directory::open(&files.data_dir, &files.wal_dir)? else {
            return Ok(None);
        };
        let checksum = directory.checksum()?;
        if known == Some(checksum) {
            return Ok(None);
        }
        let status = format!("reading the data of etcd in {}", files.data_dir.display());
        info!("{status}");
        systemd::status(&status);
        let content = directory.read(
            to_history_limits(config),
            config.quota_bytes,
            config.etcd3.limits.learners,
        )?;
        Ok(Some((directory, content, checksum)))
    };
    let path = files.data_dir.display();
    match read() {
        Ok(found) => Ok(found),
        // The operator has removed a part of them.
        Err(etcd_data::Error::NoLog(_)) if known.is_some() => Ok(None),
        Err(error @ etcd_data::Error::InUse) => Err(Failure::Other(format!("{path}: {error}"))),
        Err(error) if known.is_some() => Err(Failure::Directory(format!(
            "the files of etcd in {path} have changed since they were taken over, and cannot be compared. If you need nothing in \
             them, remove member/snap and member/wal there. The reason: {error}"
        ))),
        Err(error) => Err(Failure::Directory(format!(
            "the data of etcd in {path} is not taken over, and nothing was changed: {error}. If the remedy needs etcd, install \
             etcd again"
        ))),
    }
}

/// Returns whether the options name a cluster to join in place of a single etcd that nobody has used.
///
/// # Errors
///
/// [`Failure::Options`]: `-peers` would be ignored, or the keys lost.
fn is_superseded(config: &MemberConfig, content: &Content) -> Result<bool, Failure> {
    let is_alone = content.summary.members.len() == 1;
    let has_peers =
        !config.peers.is_empty() && config.cluster_size.is_none() && !config.is_declared_existing;
    if is_alone && has_peers && !content.is_unused() {
        return Err(Failure::Options(String::from(
            "the data directory has the keys of a single etcd, and -peers names another cluster: start without -peers to take them \
             over, or once with -force to join without them",
        )));
    }
    Ok(is_alone && content.is_unused() && (has_peers || config.discovery.is_some()))
}

fn find_own(state: &State) -> Option<&Member> {
    let mut members = state.data.members.iter();
    members.find(|member| member.id == state.data.member)
}

/// Returns the peer address in etcd's data that is most like the advertised one. It keeps its scheme if the member listens with it.
fn choose_peer_address(config: &MemberConfig, own: &Member) -> Option<Address> {
    let advertised = &config.peer.advertised;
    let addresses = list_addresses(own).into_iter();
    let address =
        addresses.min_by_key(|one| (!one.is_same_endpoint(advertised), one != advertised))?;
    Some(if has_listener(config, address.tls) {
        address
    } else {
        address.with_tls(advertised.tls)
    })
}

fn explain_later_writes(config: &MemberConfig, etcd: &Path) -> Failure {
    let (theirs, ours) = (etcd.join("member"), config.data_dir.display());
    let theirs = theirs.display();
    Failure::Directory(format!(
        "etcd has written to {theirs} since oxetcd took its data over into {ours}, so each may have keys, users or members that the \
         other lacks. {KEEP_ETCD}; to keep oxetcd's, stop all hosts, put back each data directory that you moved away to go back \
         to etcd, and on the other hosts move the folders snap and wal out of {theirs}"
    ))
}

/// Fails if `-force-new-cluster` would found a second cluster.
fn check_force(survey: &Survey, own: &State) -> Result<(), Failure> {
    let serving = survey.list_serving().next();
    let serving = serving.map(|address| format!("{address} has served since the switch"));
    match serving.or_else(|| survey.describe_etcd_quorum(own)) {
        None => Ok(()),
        Some(other) => Err(Failure::Options(format!(
            "-force-new-cluster would found a second cluster, since {other}: start without that option"
        ))),
    }
}

/// Returns the status of a host that the new cluster has not admitted.
fn explain_join(failure: &JoinFailure, spec: &MemberSpec) -> String {
    let name = &spec.name;
    let reason = match failure {
        JoinFailure::Unavailable { reasons, .. } => list_reasons(reasons),
        // The refusal may advise `member add`, which is for a host without data.
        JoinFailure::Refused { by, refusal } if refusal.kind() == RefusalKind::Unproved => {
            format!(
                "the cluster at {by} has refused: {refusal}. If {name} must be added anew, it joins without the data here: \
                 before you add it, stop it, move 'member' away from its data directory, and any folder 'oxetcd' too, and set \
                 initial-cluster-state=existing"
            )
        }
        JoinFailure::Refused { .. } | JoinFailure::NotAMember { .. } => failure.to_string(),
    };
    format!("taking over from etcd, joining the new cluster: {reason}")
}
