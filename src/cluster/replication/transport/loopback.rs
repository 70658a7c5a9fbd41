//! Members on the loopback interface, for the tests of this crate and of those that send requests on links.

use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, OnceLock};

use tokio::net::TcpListener;
use tokio::sync::watch;

use oxetcd_base::cluster::{AdmissionChain, ClusterId, MemberId, MemberKey};
use oxetcd_system::net::links::{LinkTls, read_client_hello};

use super::{
    Answer, Handlers, KnownMembers, Listener, Local, PeerPort, UnauthenticatedConnections,
};

/// Member `id`, whose key belongs to its id.
pub fn local(cluster: u64, id: u64) -> Local {
    static TLS: OnceLock<LinkTls> = OnceLock::new();
    let seed = [u8::try_from(id).expect("small"); 32];
    Local {
        cluster: ClusterId::new(cluster),
        id: MemberId::new(id).expect("not zero"),
        key: MemberKey::from_seed(seed).expect("a key"),
        admissions: AdmissionChain::default(),
        name: format!("m{id}"),
        peer_url: format!("http://10.0.0.{id}:7001"),
        tls: TLS
            .get_or_init(|| LinkTls::open(None).expect("a certificate"))
            .clone(),
    }
}

/// Serves a peer port, for links only, at a free port of the loopback interface.
pub(crate) async fn serve(peer_port: Arc<PeerPort>) -> u16 {
    let socket = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let port = socket.local_addr().expect("bound").port();
    let unproved = UnauthenticatedConnections::new(oxetcd_system::limits::peer_port(1024));
    tokio::spawn(async move {
        while let Ok((stream, source)) = socket.accept().await {
            let (peer_port, own) = (peer_port.clone(), stream.local_addr());
            let ticket = unproved.enter(source.ip());
            tokio::spawn(async move {
                if let Ok(incoming) = read_client_hello(stream).await {
                    peer_port.take(incoming, [source, own.expect("connected")], ticket);
                }
            });
        }
    });
    port
}

/// Starts a member on loopback that passes requests to `handler`. Returns its port.
pub async fn serve_requests(local: Local, handler: Answer) -> u16 {
    let gone = watch::Sender::new(BTreeSet::new());
    let handlers = Handlers {
        inbox: Arc::new(|_| ()),
        receive: Arc::new(|_, _, _| Err(io::Error::other("no room here"))),
        is_leader: Arc::new(|_, _| false),
        leader: Arc::new(|| None),
        answer: handler,
    };
    let peer_port = PeerPort::new(local.tls.clone());
    let known = KnownMembers::new(gone.subscribe());
    peer_port.serve(Listener::new(local, known, Arc::default(), handlers));
    serve(peer_port).await
}
