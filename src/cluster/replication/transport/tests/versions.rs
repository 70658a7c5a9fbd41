//! The refusal of a peer whose release is too old.

use bytes::{BufMut, BytesMut};
use tokio::net::TcpListener;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::time::timeout;

use oxetcd_base::cluster::{ClusterVersion, Member, peer_address};
use oxetcd_system::net::links::read_client_hello;

use super::endpoint::{Endpoint, PATIENCE, local};
use crate::transport::handshake::caller::Caller;
use crate::transport::handshake::hello::{Hello, Side};
use crate::transport::wire::frame;
use crate::transport::wire::kind::Kind;
use crate::transport::{Purpose, ask_version};

/// Starts the member m2, which states that it supports `version`, or states nothing as the first releases did.
///
/// For each of its links for messages, the channel says whether any frame has arrived on it.
async fn start_peer(version: Option<u32>) -> (Member, UnboundedReceiver<bool>) {
    let own = local(7, 2);
    let socket = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = socket.local_addr().expect("bound");
    let member = Member {
        id: own.id,
        key: own.key.public(),
        name: own.name.clone(),
        client_url: "http://127.0.0.1:1".to_owned(),
        peer_url: format!("http://{address}"),
    };

    let (sender, links) = unbounded_channel();
    tokio::spawn(async move {
        while let Ok((stream, source)) = socket.accept().await {
            let incoming = read_client_hello(stream).await.expect("TLS");
            let caller = Caller::read(&own.tls, incoming, [source, address]).await;
            let mut caller = caller.expect("a hello");

            let (purpose, to) = (caller.hello.purpose, Some(caller.hello.identity.id));
            let signed_for = (Side::Listener, &caller.binding);
            let out = caller.stream.batch();
            let hello = |out: &mut BytesMut| Hello::put(&own, purpose, to, signed_for, out);
            assert!(frame::put(Kind::Hello, out, hello).is_ok());
            assert!(frame::put(Kind::Accepted, out, |_| ()).is_ok());
            if let (Purpose::AddressCheck, Some(version)) = (purpose, version) {
                assert!(frame::put(Kind::Answer, out, |out| out.put_u32_le(version)).is_ok());
            }
            caller.stream.flush().await.expect("sent");

            let sender = sender.clone();
            tokio::spawn(async move {
                if purpose == Purpose::Messages {
                    let _ = sender.send(caller.stream.next(PATIENCE).await.is_ok());
                }
                let _ = caller.stream.shut_down().await;
            });
        }
    });
    (member, links)
}

#[tokio::test]
async fn a_peer_below_version_10_is_named_with_the_remedy() {
    let too_old = "m2 runs a release before 0.9.0, which is not supported: upgrade it";
    for (version, expected) in [
        (None, Err(too_old.to_owned())),
        (Some(9), Err(too_old.to_owned())),
        (Some(10), Ok(ClusterVersion(10))),
        (Some(11), Ok(ClusterVersion(11))),
    ] {
        let (peer, _) = start_peer(version).await;
        let address = peer_address(&peer.peer_url).expect("an address");
        let asked = ask_version(&local(7, 1), (peer.id, peer.key), &address).await;
        assert_eq!(asked.map_err(|error| error.to_string()), expected);
    }
}

#[tokio::test]
async fn a_peer_below_version_10_is_sent_nothing() {
    for (version, is_sent_to) in [(9, false), (10, true)] {
        let (peer, mut links) = start_peer(Some(version)).await;
        let mut member = Endpoint::new(7, 1).await;
        member.peers.set_members(&[peer]);

        let has_frame = timeout(PATIENCE, links.recv()).await.expect("a link");
        assert_eq!(has_frame, Some(is_sent_to), "version {version}");
    }
}
