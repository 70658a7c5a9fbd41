use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use oxetcd_testing::authority::Authority;

use super::*;

/// The bindings of both sides, caller first, or the error of the caller and of the listener.
async fn link(from: &LinkTls, to: &LinkTls) -> Result<[Binding; 2], [Option<io::Error>; 2]> {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("bound");
    let accepting = async {
        let (stream, _) = listener.accept().await?;
        let incoming = read_client_hello(stream).await?;
        assert!(is_link(&incoming));
        let mut stream = to.accept(incoming).await?;
        // The verdict on the caller's certificate comes with the first bytes that are read.
        stream.write_all(b"x").await?;
        stream.flush().await?;
        binding(&stream)
    };
    let calling = async {
        let stream = TcpStream::connect(address).await?;
        let mut stream = from.connect("127.0.0.1", stream).await?;
        stream.read_exact(&mut [0]).await?;
        binding(&stream)
    };
    match tokio::join!(calling, accepting) {
        (Ok(called), Ok(accepted)) => Ok([called, accepted]),
        (called, accepted) => Err([called.err(), accepted.err()]),
    }
}

#[tokio::test]
async fn both_ends_have_the_same_binding_and_each_connection_another() {
    let [one, other] = [(); 2].map(|()| LinkTls::open(None).expect("a certificate"));
    let [called, accepted] = link(&one, &other).await.expect("linked");
    assert_eq!(called, accepted);
    let [again, _] = link(&one, &other).await.expect("linked");
    assert_ne!(called, again);
}

/// A caller chooses among the key exchanges that the listener knows.
#[tokio::test]
async fn an_expensive_key_exchange_is_refused() {
    let [stranger, member] = [(); 2].map(|()| LinkTls::open(None).expect("a certificate"));
    let provider = Arc::new(crate::net::tls::provider_with(&[ring::kx_group::SECP384R1]));
    let mut client = ClientConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(VERSIONS)
        .expect("TLS 1.3")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(generated::AnyCertificate::WithKey(provider)))
        .with_no_client_auth();
    client.alpn_protocols = vec![PROTOCOL.to_vec()];
    stranger.current.write().expect("no panic").client = Arc::new(client);

    let [_, refusal] = link(&stranger, &member).await.expect_err("refused");
    let refusal = refusal.expect("the listener refuses").to_string();
    assert!(refusal.contains("allow X25519 or P-256"), "{refusal}");
}

#[tokio::test]
async fn configured_certificates_are_verified_in_both_directions() {
    let folder = tempfile::tempdir().expect("a folder");
    let (authority, stranger) = (
        Authority::new(folder.path()),
        Authority::new(&folder.path().join("other")),
    );
    let files = |authority: &Authority, name: &str| {
        let (cert, key) = authority.sign(name);
        let ca = Some(authority.certificate());
        LinkTls::open(Some(TlsFiles { cert, key, ca })).expect("good files")
    };
    let (one, other) = (files(&authority, "one"), files(&authority, "other"));
    link(&one, &other).await.expect("linked");
    let foreign = files(&stranger, "foreign");
    let without = LinkTls::open(None).expect("a certificate");
    assert!(link(&foreign, &one).await.is_err(), "the caller's CA");
    assert!(link(&one, &foreign).await.is_err(), "the listener's CA");
    assert!(link(&without, &one).await.is_err(), "no certificate");
    assert!(link(&one, &without).await.is_err(), "an own certificate");
}

#[tokio::test]
async fn http_connections_are_not_links() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("bound");
    let client = tokio::spawn(async move {
        let stream = TcpStream::connect(address).await?;
        let tls = super::super::tls::Connector::default();
        tls.connect("localhost", stream).await.map(|_| ())
    });
    let (stream, _) = listener.accept().await.expect("accepted");
    let incoming = read_client_hello(stream).await.expect("a client hello");
    assert!(!is_link(&incoming));
    drop(incoming);
    assert!(client.await.expect("no panic").is_err());
}

#[tokio::test]
async fn a_reload_ends_links_whose_ca_is_gone() {
    let folder = tempfile::tempdir().expect("a folder");
    let (authority, next) = (
        Authority::new(folder.path()),
        Authority::new(&folder.path().join("next")),
    );
    // Each end has a CA file of its own.
    let ends = ["caller", "listener"].map(|name| {
        let (cert, key) = authority.sign(name);
        let ca = folder.path().join(format!("{name}-ca"));
        std::fs::copy(authority.certificate(), &ca).expect("copied");
        let files = TlsFiles {
            cert,
            key,
            ca: Some(ca.clone()),
        };
        (LinkTls::open(Some(files)).expect("good files"), ca)
    });
    let [(caller, _), (listener, _)] = &ends;
    for (reloaded, (tls, ca)) in ends.iter().enumerate() {
        let socket = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = socket.local_addr().expect("bound");
        let accepting = async {
            let (stream, _) = socket.accept().await.expect("accepted");
            let incoming = read_client_hello(stream).await.expect("a client hello");
            listener.accept(incoming).await.expect("linked")
        };
        let calling = async {
            let stream = TcpStream::connect(address).await.expect("accepted");
            caller.connect("127.0.0.1", stream).await.expect("linked")
        };
        let (called, accepted) = tokio::join!(calling, accepting);
        let mut streams = [called, accepted];
        let reload = || tls.prepare().expect("good files").apply();
        reload();
        let [called, accepted] = &mut streams;
        called.write_all(b"x").await.expect("still open");
        called.flush().await.expect("still open");
        accepted.read_exact(&mut [0]).await.expect("still open");
        let kept = std::fs::read(ca).expect("there");
        std::fs::copy(next.certificate(), ca).expect("copied");
        let waiting = tokio::spawn({
            let [called, accepted] = streams;
            let (mut ended, other) = match reloaded {
                0 => (called, accepted),
                _ => (accepted, called),
            };
            async move {
                let read = ended.read_exact(&mut [0]).await;
                drop(other);
                read.expect_err("ended").kind()
            }
        });
        tokio::task::yield_now().await;
        reload();
        assert_eq!(
            waiting.await.expect("no panic"),
            io::ErrorKind::ConnectionAborted
        );
        std::fs::write(ca, kept).expect("written");
        reload();
    }
}
