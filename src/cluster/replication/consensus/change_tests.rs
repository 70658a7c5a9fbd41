//! The proposal for each change, case by case. Who may join is tested in `oxetcd_base::cluster::admission`.

use std::time::Duration;

use oxetcd_base::cluster::{PublicKey, QuorumLoss, RefusalKind};
use oxetcd_store::{ClusterTime, HistoryLimits, Stamped};

use super::*;

const CLUSTER: u64 = 9;

fn member(id: u64, name: &str) -> Member {
    Member {
        id: MemberId::new(id).expect("not zero"),
        key: PublicKey::new([7; 32]),
        name: name.to_owned(),
        client_url: format!("http://{name}:4001"),
        peer_url: format!("http://{name}:7001"),
    }
}

/// The members 1 (the leader), 2 and 3, called a, b and c. The `dead` were last heard an hour ago; the active size is 4.
struct Scene {
    store: Store,
    configuration: Configuration,
    liveness: Liveness,
}

impl Scene {
    fn new(dead: &[u64]) -> Self {
        let mut store = Store::new(HistoryLimits {
            events: 9,
            bytes: 9_999,
        });
        let settings = Command::PutSettings("{\"activeSize\":4}".into());
        let members = [member(1, "a"), member(2, "b"), member(3, "c")];
        let ids = members.each_ref().map(|member| member.id);
        let members = members.into_iter().map(Command::PutMember);
        for command in members.chain([settings]) {
            let stamped = Stamped {
                stamp: ClusterTime::ZERO,
                id: None,
                command,
            };
            store.apply(&stamped, &mut Vec::new()).expect("fits");
        }
        let hour = Duration::from_secs(3_600);
        let ago = |id: &MemberId| {
            if dead.contains(&id.get()) {
                hour
            } else {
                Duration::ZERO
            }
        };
        let liveness = Liveness {
            leader: ids[0],
            voters: ids.into_iter().collect(),
            learners: [].into(),
            last_heard: ids.iter().map(|id| (*id, ago(id))).collect(),
            awaited: [].into(),
            led_for: hour,
            silence_max: Duration::from_secs(1),
            confirmed_within: Duration::MAX,
        };
        let configuration = Configuration {
            voters: vec![1, 2, 3],
            ..Configuration::default()
        };
        Self {
            store,
            configuration,
            liveness,
        }
    }

    fn plan(&self, change: ClusterChange) -> Result<Plan, Refusal> {
        let cluster = ClusterId::new(CLUSTER).expect("not zero");
        let Self {
            store,
            configuration,
            liveness,
        } = self;
        plan(&change, cluster, store, configuration, liveness)
    }

    fn join(&self, member: Member) -> Result<Plan, Refusal> {
        let request = JoinRequest {
            member,
            cluster: ClusterId::new(CLUSTER),
        };
        self.plan(ClusterChange::Join(request))
    }

    fn learner(&mut self, member: Member) {
        self.configuration.learners.push(member.id.get());
        self.liveness.learners.insert(member.id);
        self.apply(Command::PutMember(member));
    }

    fn apply(&mut self, command: Command) {
        let stamped = Stamped {
            stamp: ClusterTime::ZERO,
            id: None,
            command,
        };
        self.store.apply(&stamped, &mut Vec::new()).expect("fits");
    }
}

#[test]
fn a_new_member_becomes_a_learner() {
    let mut scene = Scene::new(&[]);
    let new = member(4, "d");
    let joins = Plan::Propose(Command::PutMember(new.clone()), vec![Step::AddLearner(4)]);
    assert_eq!(scene.join(new.clone()), Ok(joins));
    scene.learner(new.clone());
    scene.liveness.last_heard.insert(new.id, Duration::ZERO);
    assert_eq!(scene.join(new.clone()), Ok(Plan::Nothing));
    let moved = Member {
        peer_url: "http://elsewhere:7001".to_owned(),
        ..new
    };
    let moves = Plan::Propose(Command::PutMember(moved.clone()), Vec::new());
    assert_eq!(scene.join(moved), Ok(moves));
    let Err(Refusal::Full(list)) = scene.join(member(5, "e")) else {
        panic!("the cluster is full");
    };
    assert_eq!(list.cluster.get(), CLUSTER);
    assert_eq!(list.settings.active_size(), 4);
}

#[test]
fn a_dead_namesake_is_replaced_by_one_entry() {
    let rebuilt = || member(4, "c");
    let replace = Command::ReplaceMember {
        old: member(3, "c").id,
        member: rebuilt(),
    };
    let steps = vec![Step::Remove(3), Step::AddLearner(4)];
    let replaces = Plan::Propose(replace, steps);
    assert_eq!(Scene::new(&[3]).join(rebuilt()), Ok(replaces));
    let taken = Err(Refusal::NameTaken {
        name: "c".to_owned(),
        holder: member(3, "c").id,
    });
    assert_eq!(Scene::new(&[]).join(rebuilt()), taken);
    let lost = Scene::new(&[2, 3]).join(rebuilt());
    assert!(matches!(lost, Err(Refusal::CannotReplace { .. })));
}

#[test]
fn a_removed_member_never_joins_again() {
    let mut scene = Scene::new(&[3]);
    let id = |number| member(number, "x").id;
    let leader_leaves = Scene::new(&[]).plan(ClusterChange::Remove(id(1)));
    assert_eq!(leader_leaves, Ok(Plan::TransferLeadership));
    let unknown = Err(Refusal::UnknownMember);
    assert_eq!(scene.plan(ClusterChange::Remove(id(9))), unknown);
    let loss = QuorumLoss::NoQuorum {
        voters: 2,
        living: 1,
    };
    let lost = scene.plan(ClusterChange::Remove(id(2)));
    assert_eq!(lost, Err(Refusal::CannotRemove(loss)));
    let Ok(Plan::Propose(leaves, steps)) = scene.plan(ClusterChange::Remove(id(3))) else {
        panic!("the quorum is kept");
    };
    assert_eq!(steps, [Step::Remove(3)]);
    scene.apply(leaves);
    scene.configuration.voters = vec![1, 2];
    let again = scene.join(member(3, "c"));
    assert_eq!(again, Err(Refusal::Removed));
}

#[test]
fn settings_are_written_even_if_they_are_the_same() {
    let scene = Scene::new(&[]);
    let same = read_settings(&scene.store);
    assert_eq!(same.active_size(), 4);
    let Ok(Plan::Propose(Command::PutSettings(text), _)) =
        scene.plan(ClusterChange::Configure(same))
    else {
        panic!("it is written");
    };
    assert_eq!(Settings::parse(&text), same);
}

fn permit(id: u64, is_learner: bool) -> Permit {
    Permit {
        id: MemberId::new(id).expect("not zero"),
        name: String::new(),
        peer_urls: vec![format!("http://host{id}:7001")],
        is_learner,
    }
}

#[test]
fn a_permit_admits_its_own_member_and_no_other() {
    let mut scene = Scene::new(&[3]);
    scene
        .store
        .mark_as_etcd3([permit(4, false), permit(5, true)]);
    let join = |scene: &Scene, member, permit_id| {
        let request = JoinRequest {
            member,
            cluster: None,
        };
        scene.plan(ClusterChange::JoinByPermit(
            request,
            permit(permit_id, false).id,
        ))
    };
    let refused = |plan: Result<Plan, Refusal>| plan.expect_err("refused").kind();
    assert_eq!(
        refused(join(&scene, member(4, "c"), 4)),
        RefusalKind::Conflict,
        "c is dead"
    );
    assert_eq!(
        refused(join(&scene, member(6, "f"), 4)),
        RefusalKind::Conflict
    );
    assert_eq!(
        refused(join(&scene, member(6, "f"), 6)),
        RefusalKind::Unavailable
    );
    // The second one is beyond the active size.
    for new in [member(4, "d"), member(5, "e")] {
        let steps = vec![Step::AddLearner(new.id.get())];
        let joins = Plan::Propose(Command::PutMember(new.clone()), steps);
        assert_eq!(join(&scene, new.clone(), new.id.get()), Ok(joins));
        scene.learner(new);
    }
    let reinstalled = join(&scene, member(7, "d"), 4);
    assert!(matches!(
        reinstalled,
        Ok(Plan::Propose(Command::ReplaceMember { .. }, _))
    ));

    let [voter, learner] = [4, 5].map(|number| permit(number, false).id);
    let promotes = Plan::ChangePermits(PermitChange::Promote(voter), vec![Step::AddVoter(4)]);
    assert_eq!(scene.plan(ClusterChange::Promote(voter)), Ok(promotes));
    let holds = Plan::ChangePermits(PermitChange::Hold(learner), Vec::new());
    assert_eq!(scene.plan(ClusterChange::Promote(learner)), Ok(holds));
}
