//! A CA or a client certificate means TLS, and the password then goes to no server without it.

use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener};
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::sync::mpsc::{self, Receiver};

use crate::certificates::{shell, start};
use crate::cluster::Cluster;

/// The ways to give a CA or a certificate, each as the start of a command line.
const SETTINGS: [&str; 7] = [
    "$ctl --ca-file a.crt",
    "$ctl --cert-file a.crt --key-file a.key",
    "ETCDCTL_CA_FILE=a.crt $ctl",
    "ETCDCTL_CACERT=a.crt $ctl",
    "ETCDCTL_CERT=a.crt ETCDCTL_KEY=a.key $ctl",
    "ETCDCTL_CACERT=a.crt ETCDCTL_DEFAULT_API=3 $ctl",
    "$ctl --config ca.conf",
];

/// Prepares a member, with a self-signed certificate and a configuration that names it as the CA.
fn prepare() -> Cluster {
    let cluster = Cluster::prepare(1, &[]);
    let script = r#"own a -addext $san; echo 'ca_file = "a.crt"' >ca.conf"#;
    assert_eq!(shell(&cluster, script).0, 0);
    cluster
}

/// Starts a server that reports the first byte of each connection before it closes that.
fn record_first_bytes() -> (SocketAddr, Receiver<u8>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("bound");
    let (sender, bytes) = mpsc::channel();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let mut first = [0];
            if stream.peek(&mut first).is_ok_and(|length| length > 0) {
                let _ = sender.send(first[0]);
            }
        }
    });
    (address, bytes)
}

/// Starts a server that lists `plain` as its member, redirects `/moved` there, and drops every other request.
fn refer_to(plain: SocketAddr, socket: &Path) {
    let listener = UnixListener::bind(socket).expect("a socket");
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: String = lines.take_while(|line| !line.is_empty()).collect();
            let (status, body) = if head.contains("/v2/machines") {
                ("200 OK".to_owned(), format!("http://{plain}"))
            } else if head.contains("/moved") {
                (
                    format!("307 Moved\r\nLocation: http://{plain}/v2/keys/a"),
                    String::new(),
                )
            } else {
                continue;
            };
            let _ = write!(
                stream,
                "HTTP/1.1 {status}\r\nConnection: close\r\n\r\n{body}"
            );
        }
    });
}

#[test]
fn an_endpoint_without_a_scheme_gets_a_handshake() {
    /// The content type with which a TLS handshake begins.
    const HANDSHAKE: u8 = 22;

    let cluster = prepare();
    let (server, first_bytes) = record_first_bytes();
    let listed =
        format!(r#"echo 'peers = ["https://{server}"]' >listed.conf; $ctl --config listed.conf"#);

    for setting in SETTINGS.into_iter().chain([listed.as_str()]) {
        for command in ["ls", "v3 get a", "with-lock /a true", "member list"] {
            let script = format!("{setting} -C {server} --dial-timeout 1 -u root:pw {command}");
            let (status, text) = shell(&cluster, &script);
            let seen = Vec::from_iter(first_bytes.try_iter());
            assert!(status != 0 && !seen.is_empty(), "{script}: {text}");
            assert!(
                seen.iter().all(|byte| *byte == HANDSHAKE),
                "{script}: {seen:?}"
            );
        }
    }
}

#[test]
fn the_password_goes_to_no_server_without_tls() {
    let cluster = prepare();
    let (plain, first_bytes) = record_first_bytes();
    let socket = cluster.directory().join("socket");
    refer_to(plain, &socket);
    let (socket, down) = (socket.display(), cluster.members[0].client);

    for setting in SETTINGS {
        for (arguments, part) in [
            (format!("-C http://{plain} ls"), "without encryption"),
            (
                format!("-C {down},http://{plain} bench"),
                "without encryption",
            ),
            (format!("-C {down},http://{plain} ls"), "not encrypted"),
            (
                format!("-C unix://{socket},{down} ls /dropped"),
                "not encrypted",
            ),
            (
                format!("-C unix://{socket},{down} ls /moved"),
                "not encrypted",
            ),
        ] {
            let script = format!("{setting} -u root:pw {arguments}");
            let (status, text) = shell(&cluster, &script);
            assert!(status != 0 && text.contains(part), "{script}: {text}");
            assert_eq!(first_bytes.try_recv().ok(), None, "{script}");
        }
    }

    // Without a password, `http://` still selects a plain server.
    shell(
        &cluster,
        &format!("$ctl --ca-file a.crt -C http://{plain} ls"),
    );
    assert_eq!(first_bytes.try_recv(), Ok(b'G'));
}

#[test]
fn every_command_reads_the_variables_of_etcd() {
    let mut cluster = prepare();
    start(&mut cluster, ["a.crt", "a.key", "a.crt"]);
    let address = cluster.members[0].client;

    let script = format!(
        "export ETCDCTL_ENDPOINTS={address} ETCDCTL_CACERT=a.crt ETCDCTL_CERT=a.crt ETCDCTL_KEY=a.key
         $ctl user add root:pw; $ctl auth enable
         export ETCDCTL_USER=root ETCDCTL_PASSWORD=pw
         $ctl set /k 1; $ctl v3 put k 1; $ctl endpoint health; $ctl user list
         mkdir hooks; echo \"{{key: /k, templates: [{{dest: $PWD/file, inline: rendered}}]}}\" >hooks/h.yaml
         $ctl hook run --all --once --dir hooks --state-dir state | grep +rendered
         ETCDCTL_PASSWORD=wrong $ctl -u root:pw user list
         ETCDCTL_CACERT=missing ETCDCTL_CA_FILE=a.crt $ctl user list
         ETCDCTL_CACERT=missing $ctl secret new
         ETCDCTL_PASSWORD=wrong $ctl get /k || echo \"refused with $?\""
    );
    let (status, text) = shell(&cluster, &script);
    assert!(status == 0 && text.contains("refused with 4"), "{text}");
    assert!(!text.contains("ignored"), "{text}");
}
