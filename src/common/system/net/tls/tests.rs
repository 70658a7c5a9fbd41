use std::io;

use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

use oxetcd_testing::authority::Authority;

use super::files::add_ca_certificates;
use super::*;
use crate::config::TlsFiles;
use crate::net::explain::{Expired, TlsError, io_error};

fn folder() -> TempDir {
    tempfile::tempdir().expect("a folder")
}

/// Files signed by `authority` for `name`; with `strict`, clients need a certificate too.
fn files(authority: &Authority, name: &str, strict: bool) -> TlsFiles {
    let (cert, key) = authority.sign(name);
    let ca = strict.then(|| authority.certificate());
    TlsFiles { cert, key, ca }
}

fn trusting(authority: &Authority) -> Connector {
    Connector::open(Trust::Only(authority.certificate()), None).expect("an authority")
}

/// Send a word from the client to the server and back; the result of each side.
async fn exchange(from: &Connector, to: &Acceptor, host: &str) -> (io::Result<()>, io::Result<()>) {
    let (near, far): (DuplexStream, DuplexStream) = duplex(4096);
    let serving = async {
        let mut stream = to.accept(far).await?;
        let mut word = [0; 4];
        stream.read_exact(&mut word).await?;
        stream.write_all(&word).await?;
        stream.flush().await
    };
    let calling = async {
        let mut stream = from.connect(host, near).await?;
        stream.write_all(b"word").await?;
        stream.flush().await?;
        let mut word = [0; 4];
        stream.read_exact(&mut word).await.map(|_| ())
    };
    tokio::join!(calling, serving)
}

#[tokio::test]
async fn a_trusted_server_is_accepted() {
    let folder = folder();
    let authority = Authority::new(folder.path());
    let port = Acceptor::open(files(&authority, "server", false)).expect("good files");
    for host in ["127.0.0.1", "localhost"] {
        let (called, served) = exchange(&trusting(&authority), &port, host).await;
        called.and(served).expect(host);
    }
    let (called, _) = exchange(&trusting(&authority), &port, "127.0.0.2").await;
    assert!(called.is_err(), "the certificate is not for that host");
    let stranger = Authority::new(&folder.path().join("other"));
    let (called, served) = exchange(&trusting(&stranger), &port, "localhost").await;
    assert!(called.is_err() && served.is_err());
}

#[tokio::test]
async fn with_a_ca_file_clients_need_a_certificate() {
    let folder = folder();
    let authority = Authority::new(folder.path());
    let member = files(&authority, "member", true);
    let port = Acceptor::open(member.clone()).expect("good files");
    let peer = Connector::of_member(member).expect("good files");
    let (called, served) = exchange(&peer, &port, "localhost").await;
    called.and(served).expect("members trust each other");

    let (called, served) = exchange(&trusting(&authority), &port, "localhost").await;
    assert!(called.is_err(), "without a certificate");
    let why = served.expect_err("refused").to_string();
    assert!(why.contains("no certificates"), "{why}");

    let stranger = Authority::new(&folder.path().join("other"));
    let own = files(&stranger, "stranger", false);
    let trust = Trust::Only(authority.certificate());
    let stranger = Connector::open(trust, Some(own)).expect("good files");
    let (called, served) = exchange(&stranger, &port, "localhost").await;
    assert!(called.is_err() && served.is_err(), "of another authority");
}

#[tokio::test]
async fn a_client_that_also_offers_p_384_needs_no_second_round_trip() {
    let folder = folder();
    let authority = Authority::new(folder.path());
    let port = Acceptor::open(files(&authority, "server", false)).expect("good files");
    let mut roots = RootCertStore::empty();
    add_ca_certificates(&mut roots, &authority.certificate()).expect("an authority");
    let provider = provider_with(&[X25519, SECP256R1, SECP384R1]);
    let config = ClientConfig::builder_with_provider(provider.into())
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_root_certificates(roots)
        .with_no_client_auth();

    let (near, far) = duplex(4096);
    let name = "localhost".try_into().expect("a name");
    let calling = tokio_rustls::TlsConnector::from(Arc::new(config)).connect(name, near);
    let (called, served) = tokio::join!(calling, port.accept(far));
    served.expect("accepted");

    let (_, connection) = called.expect("connected").into_inner();
    assert_eq!(
        connection.handshake_kind(),
        Some(rustls::HandshakeKind::Full)
    );
}

#[tokio::test]
async fn tls_1_2_is_supported() {
    let folder = folder();
    let authority = Authority::new(folder.path());
    let port = Acceptor::open(files(&authority, "server", false)).expect("good files");
    let mut roots = RootCertStore::empty();
    add_ca_certificates(&mut roots, &authority.certificate()).expect("an authority");
    let config = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS12])
        .expect("a version")
        .with_root_certificates(roots)
        .with_no_client_auth();
    let old = trusting(&authority);
    old.adjust(|current| *current = config).expect("it is open");
    let (called, served) = exchange(&old, &port, "localhost").await;
    called.and(served).expect("TLS 1.2");
}

#[tokio::test]
async fn reload_applies_to_all_clones() {
    let folder = folder();
    let first = Authority::new(folder.path());
    let served_files = files(&first, "server", false);
    let port = Acceptor::open(served_files.clone()).expect("good files");
    let clone = port.clone();
    // A second authority in the same directory: old and new files have the same names.
    let second = Authority::new(folder.path());
    let caller = trusting(&second);
    assert!(exchange(&caller, &clone, "localhost").await.0.is_err());

    std::fs::write(&served_files.cert, "no certificate").expect("written");
    assert!(port.reload().is_err());
    second.sign("server");
    port.reload().expect("good files");
    let (called, served) = exchange(&caller, &clone, "localhost").await;
    called
        .and(served)
        .expect("all clones have the new certificate");
}

/// A client that is connected when its authority is replaced is disconnected; one of the new authority is not.
#[tokio::test]
async fn a_connection_ends_when_its_authority_is_no_longer_trusted() {
    let folder = folder();
    let (old, new) = (
        Authority::new(&folder.path().join("old")),
        Authority::new(&folder.path().join("new")),
    );
    let served = files(&old, "server", true);
    let port = Acceptor::open(served.clone()).expect("good files");
    let connect = async |authority: &Authority| {
        let trust = Trust::Only(old.certificate());
        let client = Connector::open(trust, Some(files(authority, "client", false)));
        let client = client.expect("good files");
        let (near, far) = duplex(4096);
        let (near, far) = tokio::join!(client.connect("localhost", near), port.accept(far));
        (near.expect("connected"), port.guard(far.expect("accepted")))
    };
    let (_near, mut far) = connect(&old).await;
    // A reload with the same authority changes nothing.
    port.reload().expect("good files");
    let mut byte = [0];
    let waited = tokio::time::timeout(Duration::from_millis(50), far.read(&mut byte)).await;
    assert!(waited.is_err(), "the connection has ended");

    std::fs::copy(new.certificate(), old.certificate()).expect("replaced");
    port.reload().expect("good files");
    let ended = tokio::time::timeout(Duration::from_secs(60), far.read(&mut byte)).await;
    let error = ended.expect("it ends").expect_err("an error");
    assert_eq!(error.kind(), io::ErrorKind::ConnectionAborted);
}

/// Replaces a certificate by one that has expired.
fn expire(files: &TlsFiles) {
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
    let mut params = rcgen::CertificateParams::new(vec!["localhost".to_owned()]).expect("valid");
    params.not_before = rcgen::date_time_ymd(2019, 1, 1);
    params.not_after = rcgen::date_time_ymd(2020, 1, 1);
    let expired = params.self_signed(&key).expect("signed");
    std::fs::write(&files.cert, expired.pem()).expect("written");
    std::fs::write(&files.key, key.serialize_pem()).expect("written");
}

#[tokio::test]
async fn both_sides_name_an_expiry() {
    let folder = folder();
    let authority = Authority::new(folder.path());
    let port = Acceptor::open(files(&authority, "server", true)).expect("good files");
    let own = files(&authority, "client", false);
    expire(&own);
    let client = Connector::open(Trust::Only(authority.certificate()), Some(own));
    let (called, served) = exchange(&client.expect("good files"), &port, "localhost").await;
    let [called, served] = [called, served]
        .map(|result| io_error(result.expect_err("expired")).downcast::<TlsError>());
    assert!(
        matches!(called, Ok(TlsError::Expired(Expired::Local))),
        "{called:?}"
    );
    assert!(
        matches!(served, Ok(TlsError::Expired(Expired::Remote { .. }))),
        "{served:?}"
    );
}

#[test]
fn an_expired_certificate_is_not_reloaded() {
    let folder = folder();
    let authority = Authority::new(folder.path());
    let served = files(&authority, "server", false);
    let port = Acceptor::open(served.clone()).expect("good files");
    assert_eq!(port.expiry_warning(), None);
    expire(&served);
    let error = port.reload().expect_err("expired").to_string();
    assert!(
        error.ends_with("expired on 2020-01-01T00:00:00Z"),
        "{error}"
    );
    assert!(port.expiry_warning().is_some());
}

#[test]
fn errors_name_the_file() {
    let folder = folder();
    let authority = Authority::new(folder.path());
    let good = files(&authority, "good", true);
    let (_, other_key) = authority.sign("other");
    let missing = folder.path().join("missing");
    let garbage = folder.path().join("garbage");
    std::fs::write(&garbage, "-----BEGIN CERTIFICATE-----\n!\n").expect("written");
    let with = |change: &dyn Fn(&mut TlsFiles)| {
        let mut files = good.clone();
        change(&mut files);
        let error = Acceptor::open(files.clone()).err().expect("refused");
        assert_eq!(Connector::of_member(files).err(), Some(error.clone()));
        error
    };
    for (at, path) in [(0, &missing), (1, &garbage), (2, &good.key)] {
        let cert = with(&|files| files.cert.clone_from(path));
        let ca = with(&|files| files.ca = Some(path.clone()));
        for error in [cert, ca] {
            let kind = match error {
                Error::Unreadable(..) => 0,
                Error::Content(_, "damaged PEM") => 1,
                Error::Content(..) => 2,
                Error::Mismatch(..)
                | Error::Outdated(..)
                | Error::Unusable(..)
                | Error::NoCaCertificates
                | Error::Library(_) => 3,
            };
            assert_eq!(kind, at, "{error}");
            assert!(error.to_string().contains(&path.display().to_string()));
        }
    }
    let error = with(&|files| files.key.clone_from(&good.cert));
    assert!(matches!(error, Error::Content(..)), "{error}");
    let error = with(&|files| files.key.clone_from(&other_key));
    assert!(matches!(error, Error::Mismatch(..)), "{error}");
}

#[tokio::test]
async fn with_the_options_of_etcd_a_member_calls_no_peer_of_an_expired_ca() {
    let folder = folder();
    let member = files(&Authority::with_expiry(folder.path(), 2020), "member", true);
    let port = Acceptor::open(member.clone()).expect("good files");
    for checks_ca_dates in [false, true] {
        let policy = TlsPolicy {
            checks_ca_dates,
            ..TlsPolicy::default()
        };
        let peer = Connector::with_policy(Some(member.clone()), policy).expect("good files");
        let (called, _) = exchange(&peer, &port, "localhost").await;
        let refusal = called
            .err()
            .map(|error| error.to_string().contains("its CA has expired"));
        assert_eq!(refusal, checks_ca_dates.then_some(true));
    }
}
