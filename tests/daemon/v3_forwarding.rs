//! The v3 API at standbys and proxies, and with TLS.

use std::sync::Arc;

use futures_util::future::join_all;
use serde_json::json;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};
use tonic::Code;

use oxetcd_testing::authority::Authority;

use crate::cluster::{Cluster, Member, QUICK_ELECTIONS, TIMEOUT};
use crate::founding::equip;
use crate::grpc::Channel;
use crate::proxy::{find_member_in_use, start_proxy, wait_for_write};
use crate::standby::with_a_standby;
use crate::v3_transport::{KEY, PUT, READING_TXN, post, proxy_of};

#[tokio::test(flavor = "multi_thread")]
async fn a_standby_forwards_calls() {
    let cluster = with_a_standby(&[]);
    cluster.wait_for(3, |standby| standby.log().contains("forwarding"));
    let standby = cluster.members[3].client;
    let channel = Channel::connect(standby).await;
    let mut watch = channel.watch().await;
    assert_eq!(post(standby, "/v3/kv/put", "", PUT).status, 200);
    assert_eq!(watch.next().await["events"][0]["kv"]["value"], "MQ==");
    let found = channel.call("KV/Range", KEY).await.expect("read");
    assert_eq!(found["count"], "1");
    assert_eq!(
        channel.fail("Auth/UserList", "{}").await.0,
        Code::PermissionDenied,
        "its callers are not local"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proxy_fails_over_and_keeps_its_clients() {
    let mut cluster = Cluster::prepare(3, &[QUICK_ELECTIONS]);
    cluster.members[0].start();
    let proxy = start_proxy(&[
        QUICK_ELECTIONS,
        &format!("-peers={}", cluster.members[0].client),
    ]);
    cluster.members[1..].iter_mut().for_each(Member::start);
    cluster.wait_until_formed();
    proxy.wait_for(0, |proxy| proxy.log().contains("members=3"));
    let address = proxy.members[0].client;
    let channel = Channel::connect(address).await;
    for list in [
        channel
            .call("Cluster/MemberList", "{}")
            .await
            .expect("a list"),
        post(address, "/v3/cluster/member/list", "", "").json(),
    ] {
        for member in [0, 1, 2].map(|number| &list["members"][number]) {
            let is_in_use = member["ID"] == list["header"]["member_id"];
            let urls = is_in_use.then(|| [format!("http://{address}")]);
            assert!(member["name"].is_string(), "{list}");
            assert_eq!(member["clientURLs"], json!(urls), "{list}");
        }
    }

    // More than one connection to the member carries. All at once could delay the proxy's check until it fails over.
    let mut watches = Vec::new();
    for _ in 0..22 {
        watches.extend(join_all((0..50).map(|_| channel.watch())).await);
    }

    cluster.members[find_member_in_use(&proxy)].signal("-STOP");
    wait_for_write(&proxy);
    let mut watch = channel.with("hasleader", "true").watch().await;
    channel.call("KV/Put", PUT).await.expect("written");
    for waiting in [&mut watch].into_iter().chain(&mut watches) {
        // An event may wait until the proxy has resumed all streams, which takes many seconds of CPU time.
        waiting.frame_timeout = 10 * TIMEOUT;
        assert_eq!(waiting.next().await["events"][0]["kv"]["value"], "MQ==");
    }

    // The other streams keep waiting for a member.
    cluster.members.iter_mut().for_each(Member::kill);
    assert_eq!(watch.end().await.0, Code::Unavailable);
    assert_eq!(channel.fail("KV/Range", KEY).await.0, Code::Unavailable);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_only_proxy_refuses_writes() {
    let cluster = Cluster::start(1);
    let proxy = proxy_of(&cluster, &["-proxy=readonly"]);
    let channel = Channel::connect(proxy.members[0].client).await;
    for (method, request) in [
        ("KV/Put", PUT),
        (
            "KV/Txn",
            &READING_TXN.replace("request_range", "requestPut"),
        ),
        ("Lease/LeaseKeepAlive", "{}"),
        ("Maintenance/Alarm", r#"{"action":"DEACTIVATE"}"#),
        ("v3lockpb.Lock/Lock", "{}"),
    ] {
        let (code, text) = channel.fail(method, request).await;
        assert!(
            code == Code::PermissionDenied && text.contains("read-only"),
            "{method}: {text}"
        );
    }
    assert_eq!(
        post(proxy.members[0].client, "/v3/kv/put", "", PUT).status,
        403
    );
    channel.watch().await;
    assert_eq!(
        channel.call("KV/Txn", READING_TXN).await.expect("read")["header"]["revision"],
        "1"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn tls_prefers_http_1_and_the_certificate_of_a_proxy_gives_no_rights() {
    let mut cluster = Cluster::prepare(1, &[]);
    let authority = Authority::new(&cluster.directory().join("tls"));
    equip(&authority, &mut cluster.members[0], "", "client-port");
    cluster.members[0].start();
    let mut proxy = Cluster::prepare(
        1,
        &[
            "-proxy=on",
            &format!("-peers=https://{}", cluster.members[0].client),
        ],
    );
    equip(&authority, &mut proxy.members[0], "peer-", "root");
    proxy.members[0].start();
    wait_for_write(&proxy);
    let (certificate, key) = authority.sign("root");
    let read = |path| CertificateDer::from_pem_file(path).expect("a certificate");
    let mut roots = RootCertStore::empty();
    roots.add(read(authority.certificate())).expect("a CA");
    let key = PrivateKeyDer::from_pem_file(key).expect("a key");
    #[expect(deprecated, reason = "the server uses this provider too")]
    let provider = tokio_rustls::rustls::crypto::ring::default_provider();
    let config = ClientConfig::builder_with_provider(provider.into())
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_root_certificates(roots)
        .with_client_auth_cert(vec![read(certificate)], key);
    let config = config.expect("a configuration");
    let connect = async |offered: &[&str], agreed: &str| {
        let mut config = config.clone();
        config.alpn_protocols = offered
            .iter()
            .map(|name| name.as_bytes().to_vec())
            .collect();
        let stream = tokio::net::TcpStream::connect(cluster.members[0].client)
            .await
            .expect("it listens");
        let connector = TlsConnector::from(Arc::new(config));
        let stream = connector
            .connect("localhost".try_into().expect("a name"), stream)
            .await
            .expect("a handshake");
        assert_eq!(
            stream.get_ref().1.alpn_protocol().unwrap_or_default(),
            agreed.as_bytes()
        );
        stream
    };
    connect(&["h2", "http/1.1"], "http/1.1").await;
    connect(&["http/1.0"], "http/1.0").await;
    connect(&[], "").await;
    let direct = Channel::over(connect(&["grpc-exp", "h2"], "h2").await).await;
    let root = r#"{"name":"root","password":"secret"}"#;
    let proxied = Channel::connect(proxy.members[0].client).await;
    assert_eq!(
        proxied.fail("Auth/UserAdd", root).await.0,
        Code::PermissionDenied,
        "it is not local"
    );
    direct.call("Auth/UserAdd", root).await.expect("added");
    direct.call("Auth/AuthEnable", "{}").await.expect("enabled");
    direct
        .call("KV/Put", PUT)
        .await
        .expect("the certificate is root's");
    proxied.fail("KV/Range", KEY).await;
    let login = proxied
        .with("token", "expired")
        .call("Auth/Authenticate", root)
        .await
        .expect("a token");
    let token = login["token"].as_str().expect("a token");
    assert_eq!(
        proxied
            .with("token", token)
            .call("KV/Range", KEY)
            .await
            .expect("read")["count"],
        "1"
    );
    let head = format!("Authorization: {token}\r\n");
    assert_eq!(
        post(proxy.members[0].client, "/v3/kv/range", &head, KEY).json()["count"],
        "1"
    );
}
