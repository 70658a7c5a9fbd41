//! Strangers who answer a member that it was removed: it keeps its data.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use oxetcd_base::cluster::{ClusterId, MemberId, MemberKey, MemberSpec, peer_address};
use oxetcd_lifecycle::bootstrap::{Contacts, SeatRequest, request_seat};
use oxetcd_lifecycle::membership::PeerAccess;
use oxetcd_lifecycle::membership::client::RetryPolicy;
use oxetcd_replication::transport::{
    Handlers, KnownMembers, Listener, Local, Purpose, Unproved, dial,
};
use oxetcd_replication::wal::DataDir;
use oxetcd_store::HistoryLimits;
use oxetcd_system::limits::peer_port;
use oxetcd_system::net::links::read_client_hello;
use tokio::net::TcpListener;
use tokio::runtime::Runtime;
use tokio::sync::watch;

use crate::cluster::{Cluster, Member, QUICK_ELECTIONS};

/// A host with a peer port of its own.
struct FalsePeer {
    runtime: Runtime,
    access: PeerAccess,
    address: SocketAddr,
    /// How often it was called.
    calls: Arc<AtomicUsize>,
}

impl FalsePeer {
    fn open() -> Self {
        let runtime = Runtime::new().expect("threads");
        let access = PeerAccess::without_files().expect("a certificate");
        let socket = runtime.block_on(TcpListener::bind("127.0.0.1:0"));
        let socket = socket.expect("a port");
        let address = socket.local_addr().expect("an address");
        let calls = Arc::new(AtomicUsize::new(0));
        let (port, counted) = (access.port.clone(), calls.clone());
        runtime.spawn(async move {
            let unproved = Unproved::new(peer_port(1024));
            while let Ok((stream, source)) = socket.accept().await {
                counted.fetch_add(1, Ordering::Relaxed);
                if let Ok(incoming) = read_client_hello(stream).await {
                    port.take(incoming, [source, address], unproved.enter(source.ip()));
                }
            }
        });
        Self {
            runtime,
            access,
            address,
            calls,
        }
    }

    fn spec(&self) -> MemberSpec {
        MemberSpec {
            name: String::from("false"),
            client_url: format!("http://{}", self.address),
            peer_url: format!("http://{}", self.address),
        }
    }

    /// From now on answer as `local`, which reports that these members were removed.
    fn report_removed(&self, local: Local, ids: BTreeSet<MemberId>) {
        let known = KnownMembers::new(watch::Sender::new(ids).subscribe());
        let handlers = Handlers {
            inbox: Arc::new(|_| ()),
            receive: Arc::new(|_, _, _| Err(std::io::Error::other("no snapshots here"))),
            is_leader: Arc::new(|_, _| false),
            leader: Arc::new(|| None),
            answer: Arc::new(|_| Box::pin(async { Vec::new() })),
        };
        let listener = Listener::new(local, known, Arc::default(), handlers);
        self.access.port.serve(listener);
    }
}

/// The cluster of a member, and the ids of its members.
fn list_members(member: &Member) -> (ClusterId, Vec<MemberId>) {
    let list = member.get_from_peer_port("/oxetcd/roster");
    let list = list.expect("it serves").json();
    let number = |value: &serde_json::Value| {
        let text = value.as_str().expect("text");
        u64::from_str_radix(text, 16).expect("an id")
    };
    let members = list["members"].as_array().expect("a list");
    let ids = members.iter().map(|member| number(&member["id"]));
    let ids = ids.map(|id| MemberId::new(id).expect("not zero"));
    let cluster = ClusterId::new(number(&list["cluster"])).expect("not zero");
    (cluster, ids.collect())
}

fn has_key(member: &Member) -> bool {
    let found = member.get("/v2/keys/kept?quorum=true");
    found.is_ok_and(|answer| answer.status == 200)
}

fn assert_kept(cluster: &Cluster) {
    for number in 0..cluster.members.len() {
        cluster.wait_for(number, has_key);
        let directory = cluster.directory().join(format!("m{number}.etcd"));
        let names = std::fs::read_dir(directory).expect("the directory");
        let mut names = names.map(|entry| entry.expect("an entry").file_name());
        let aside = names.find(|name| name.to_string_lossy().starts_with("aside-"));
        assert_eq!(aside, None, "m{number}");
    }
}

/// It joins a member that is alone, which any process of the host may do, and then says that the member was removed.
#[test]
fn a_lone_member_does_not_believe_a_guest() {
    let mut cluster = Cluster::start(1);
    cluster.members[0].set("/kept", "1");
    let (_, ids) = list_members(&cluster.members[0]);
    let guest = FalsePeer::open();
    let folder = tempfile::tempdir().expect("a directory");
    let directory = DataDir::open(folder.path()).expect("an empty directory");
    let contacts = Contacts {
        access: guest.access.clone(),
        peers: vec![peer_address(&cluster.members[0].peer.to_string()).expect("an address")],
    };
    let once = RetryPolicy::ONCE;
    let limits = HistoryLimits::default();
    let asked = request_seat(directory, guest.spec(), None, &contacts, once, limits);
    let Ok(SeatRequest::Admitted(admitted)) = guest.runtime.block_on(asked) else {
        panic!("not admitted");
    };
    let local = guest.access.identify(&admitted.directory, &guest.spec());
    guest.report_removed(local.expect("a member"), ids.into_iter().collect());
    cluster.wait_for(0, |member| {
        let log = member.log();
        log.contains("a member reports that this one was removed")
    });
    // The member has rejected the report. It must also reject the repetitions.
    let calls = || guest.calls.load(Ordering::Relaxed);
    let before = calls();
    cluster.wait_for(0, |_| calls() >= before + 2);
    assert_kept(&cluster);
    cluster.members[0].kill();
    cluster.members[0].start();
    assert_kept(&cluster);
}

/// It claims to be another member that moved, so that the others would ask it.
#[test]
fn members_do_not_believe_who_claims_the_id_of_another() {
    let mut cluster = Cluster::start_with(3, &[QUICK_ELECTIONS]);
    cluster.members[0].set("/kept", "1");
    let (id, ids) = list_members(&cluster.members[0]);
    let liar = FalsePeer::open();
    for (victim, claimed) in cluster.members.iter().zip(ids.iter().cycle().skip(1)) {
        let local = Local {
            cluster: Some(id),
            id: *claimed,
            key: MemberKey::from_seed([9; 32]).expect("a key"),
            admissions: Default::default(),
            name: String::from("m1"),
            peer_url: liar.spec().peer_url,
            tls: liar.access.port.tls().clone(),
        };
        liar.report_removed(local.clone(), ids.iter().copied().collect());
        let address = peer_address(&victim.peer.to_string()).expect("an address");
        let called = liar
            .runtime
            .block_on(dial(&local, None, &address, Purpose::Messages));
        let refused = called.map(|_| ()).expect_err("refused").to_string();
        assert!(
            refused.contains("has another key") || refused.contains("the id of the receiver"),
            "{refused}"
        );
    }
    // After a restart of a member, the others dial the address that they have for it.
    for number in 0..3 {
        cluster.members[number].kill();
        cluster.members[number].start();
        cluster.wait_until_formed();
    }
    assert_eq!(liar.calls.load(Ordering::Relaxed), 0);
    assert_kept(&cluster);
}
