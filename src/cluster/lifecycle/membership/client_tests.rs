use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use oxetcd_base::cluster::{AdmissionChain, MemberId};
use oxetcd_replication::transport::loopback::{local, serve_requests};
use oxetcd_replication::transport::timeouts;

use super::super::requests::{NO_PROOF, encode_response};
use super::super::secrets::Secrets;
use super::*;

/// Joins as a host without secrets.
async fn join(
    peers: &[Address],
    applicant: &Applicant,
    retry: RetryPolicy,
) -> Result<JoinAnswer, JoinFailure> {
    let access = PeerAccess::without_files().expect("a certificate");
    super::join(&access, peers, applicant, retry).await
}

const ONCE: RetryPolicy = RetryPolicy::ONCE;

fn request() -> Applicant {
    Applicant {
        local: Local {
            cluster: None,
            ..local(9, 3)
        },
        client_url: "http://127.0.0.1:4001".to_owned(),
        succession: None,
        known: Vec::new(),
    }
}

fn response() -> JoinAnswer {
    let Applicant {
        local, client_url, ..
    } = request();
    JoinAnswer {
        cluster: ClusterId::new(9).expect("not zero"),
        members: vec![Member {
            id: local.id,
            key: local.key.public(),
            name: local.name,
            client_url,
            peer_url: local.peer_url,
        }],
        admissions: AdmissionChain::default(),
    }
}

/// Returns a member that gives the response of `says` to the nth request, with the proof of `secret` if it has one.
async fn member_with(
    secret: Option<Secret>,
    says: impl Fn(usize) -> Result<JoinAnswer, Refusal> + Send + Sync + 'static,
) -> Address {
    let asked = AtomicUsize::new(0);
    let own = local(9, 1);
    let id_and_key = (own.id, own.key.public());
    let handler = Arc::new(move |request: oxetcd_replication::transport::Request| {
        let response = says(asked.fetch_add(1, Ordering::Relaxed));
        let response = response.map(|response| api::encode_join_answer(&response));
        let transcript = Transcript {
            binding: &request.binding,
            cluster: ClusterId::new(9).expect("not zero"),
            joiner: (request.caller.id, request.caller.key),
            member: id_and_key,
        };
        let proof = secret.as_ref();
        let proof = proof.map(|secret| secret.prove(Prover::Member, &transcript));
        let body = encode_response(response, &proof.unwrap_or(NO_PROOF));
        let responded: std::pin::Pin<Box<dyn Future<Output = Vec<u8>> + Send>> =
            Box::pin(std::future::ready(body));
        responded
    });
    let port = serve_requests(own, handler).await;
    peer_address(&format!("127.0.0.1:{port}")).expect("an address")
}

/// Returns a member without a secret.
async fn member(
    says: impl Fn(usize) -> Result<JoinAnswer, Refusal> + Send + Sync + 'static,
) -> Address {
    member_with(None, says).await
}

/// Returns a server that responds to every connection with these bytes.
async fn stranger(bytes: &'static [u8]) -> Address {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("bound").to_string();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut request = [0; 4096];
            let _ = stream.read(&mut request).await;
            let _ = stream.write_all(bytes).await;
        }
    });
    peer_address(&address).expect("an address")
}

async fn nobody() -> Address {
    let address = oxetcd_testing::ports::free_ports(1)[0].to_string();
    peer_address(&address).expect("an address")
}

#[tokio::test]
async fn a_host_with_a_secret_trusts_only_members_that_have_it_too() {
    let [ours, theirs] = [1, 2].map(|byte| Secret::new([byte; 32]));
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(file.path(), ours.to_hex()).expect("written");
    let access = PeerAccess {
        secrets: Secrets::open(Some(file.path().to_path_buf())).expect("a secret"),
        ..PeerAccess::without_files().expect("a certificate")
    };
    for secret in [None, Some(theirs)] {
        for says in [Ok(response()), Err(Refusal::Removed)] {
            let peer = member_with(secret.clone(), move |_| says.clone()).await;
            let failure = super::join(&access, &[peer], &request(), ONCE).await;
            let failure = failure.expect_err("not believed");
            assert!(matches!(failure, JoinFailure::NotAMember { .. }));
            assert!(
                failure.to_string().contains("does not have the secret"),
                "{failure}"
            );
        }
    }
    let peer = member(|_| Err(Refusal::OtherSecret)).await;
    let failure = super::join(&access, &[peer], &request(), ONCE).await;
    let failure = failure.expect_err("refused").to_string();
    assert!(failure.contains("start this host without it"), "{failure}");
    let peer = member_with(Some(ours), |_| Ok(response())).await;
    let joined = super::join(&access, &[peer], &request(), ONCE).await;
    assert_eq!(joined, Ok(response()));
}

/// On one host, a discovery token that the cluster does not know is no obstacle.
#[tokio::test]
async fn a_token_is_not_shown_again_where_it_is_refused() {
    let access = PeerAccess {
        token: Some(Secret::new([1; 32])),
        ..PeerAccess::without_files().expect("a certificate")
    };
    let peer = member(|asked| match asked {
        0 => Err(Refusal::OtherSecret),
        _ => Ok(response()),
    });
    let joined = super::join(&access, &[peer.await], &request(), ONCE).await;
    assert_eq!(joined, Ok(response()));
}

#[tokio::test]
async fn the_first_peer_that_can_admits_the_member() {
    let peers = [nobody().await, member(|_| Ok(response())).await];
    assert_eq!(join(&peers, &request(), ONCE).await, Ok(response()));
}

/// Peers that accept connections and never respond, as hosts do whose disk hangs.
#[tokio::test]
async fn silent_peers_are_not_waited_for() {
    let mut listeners = Vec::new();
    let mut peers = Vec::new();
    for _ in 0..4 {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("bound").to_string();
        peers.push(peer_address(&address).expect("an address"));
        listeners.push(listener);
    }
    peers.push(member(|_| Ok(response())).await);

    // A dial waits for three election timeouts, so no attempt at a silent peer ends within the limit.
    let limit = Duration::from_secs(60);
    timeouts::configure(limit);
    let joined = tokio::time::timeout(limit, join(&peers, &request(), ONCE)).await;
    assert_eq!(joined, Ok(Ok(response())));
}

#[tokio::test]
async fn a_follower_redirects_to_the_leader() {
    let leader = member(|_| Ok(response())).await;
    let leader = format!("http://{leader}");
    let follower = member(move |_| {
        let leader = leader.clone();
        Err(Refusal::NotLeader {
            leader: Some(leader),
        })
    });
    let peers = [follower.await];
    assert_eq!(join(&peers, &request(), ONCE).await, Ok(response()));
}

#[tokio::test]
async fn a_failure_names_the_member_that_is_at_fault() {
    let leader = nobody().await;
    let url = format!("http://{leader}");
    let follower = member(move |_| {
        let leader = Some(url.clone());
        Err(Refusal::NotLeader { leader })
    });
    let peers = [follower.await];
    let failure = join(&peers, &request(), ONCE).await.expect_err("failed");
    let text = failure.to_string();
    assert!(text.contains(&format!("({leader}: ")), "{text}");
    assert!(!text.contains("start one member"), "{text}");
}

#[tokio::test]
async fn attempts_are_limited() {
    let no_leader = || Err(Refusal::Unavailable("there is no leader".to_owned()));
    let twice = RetryPolicy {
        attempts: 2,
        ..ONCE
    };
    let slow = |ready| {
        member(move |asked| {
            if asked < ready {
                no_leader()
            } else {
                Ok(response())
            }
        })
    };
    let peers = [slow(1).await];
    assert_eq!(join(&peers, &request(), twice).await, Ok(response()));
    let peers = [slow(2).await];
    let failure = join(&peers, &request(), twice).await.expect_err("failed");
    assert!(failure.to_string().contains("there is no leader"));
    assert!(!failure.to_string().contains("start one member"));
    let failure = join(&[nobody().await], &request(), ONCE).await;
    let failure = failure.expect_err("nobody is there").to_string();
    assert!(
        failure.contains("start one member without -peers"),
        "{failure}"
    );
}

#[tokio::test]
async fn a_conflict_is_final() {
    let taken = |asked| {
        assert_eq!(asked, 0, "asked again");
        let holder = MemberId::new(2).expect("not zero");
        let name = "three".to_owned();
        Err(Refusal::NameTaken { name, holder })
    };
    let peers = [member(taken).await, member(|_| Ok(response())).await];
    let often = RetryPolicy {
        attempts: 9,
        ..ONCE
    };
    let failure = join(&peers, &request(), often).await.expect_err("failed");
    assert!(
        failure.to_string().contains("0000000000000002"),
        "{failure}"
    );
}

#[tokio::test]
async fn peers_that_are_not_members() {
    for bytes in [
        &b"220 mail.example ESMTP\r\n"[..],
        b"HTTP/1.1 400 Bad Request\r\ncontent-length: 0\r\n\r\n",
        b"\x15\x03\x03\x00\x02\x02\x46",
    ] {
        let at = stranger(bytes).await;
        let peers = [nobody().await, at.clone()];
        let often = RetryPolicy {
            attempts: 9,
            ..ONCE
        };
        let failure = join(&peers, &request(), often).await;
        let text = String::from_utf8_lossy(bytes);
        match failure {
            Err(JoinFailure::NotAMember { at: named, .. }) => assert_eq!(named, at, "{text}"),
            other => panic!("{text}: {other:?}"),
        }
    }
}

#[tokio::test]
async fn redirects_in_a_circle_end() {
    let asked = Arc::new(AtomicUsize::new(0));
    let itself = Arc::new(std::sync::OnceLock::<Address>::new());
    let (count, leader) = (asked.clone(), itself.clone());
    let lost = member(move |_| {
        count.fetch_add(1, Ordering::Relaxed);
        let leader = leader.get().map(|at| format!("http://{at}"));
        let leader = leader.unwrap_or_default();
        Err(Refusal::NotLeader {
            leader: Some(leader),
        })
    });
    let lost = itself.get_or_init({
        let lost = lost.await;
        || lost
    });
    let failure = join(std::slice::from_ref(lost), &request(), ONCE).await;
    assert!(matches!(failure, Err(JoinFailure::Unavailable { .. })));
    assert_eq!(asked.load(Ordering::Relaxed), REDIRECTS_MAX + 1);
}
