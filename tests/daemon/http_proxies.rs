//! Discovery and `--from-url` through an HTTP proxy.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc::{self, Receiver};
use std::thread;

use oxetcd_testing::authority::Authority;
use oxetcd_testing::process::isolated;

use crate::cluster::{Cluster, TIMEOUT};
use crate::user_files::{ETCD, run};

/// Starts a proxy for which every host is `server`. Returns its URL, and the first request head of each connection.
fn start_proxy(server: SocketAddr) -> (String, Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://u:p%40@{}", listener.local_addr().expect("bound"));
    let (sender, heads) = mpsc::channel();
    thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            let sender = sender.clone();
            thread::spawn(move || -> io::Result<u64> {
                let mut input = BufReader::new(client.try_clone()?);
                let mut head = read_head(&mut input);
                let _ = sender.send(head.clone());
                if head.starts_with("CONNECT") {
                    client.write_all(b"HTTP/1.0 200 Connection established\r\n\r\n")?;
                    head.clear();
                }
                let mut upstream = TcpStream::connect(server)?;
                let mut responses = upstream.try_clone()?;
                thread::spawn(move || io::copy(&mut head.as_bytes().chain(input), &mut upstream));
                io::copy(&mut responses, &mut client)
            });
        }
    });
    (url, heads)
}

fn read_head(input: &mut impl BufRead) -> String {
    let mut head = String::new();
    while input.read_line(&mut head).is_ok_and(|length| length > 2) {}
    head
}

#[test]
fn discovery_uses_the_proxy() {
    for (variable, scheme, expected) in [
        (
            "HTTP_PROXY",
            "http",
            " http://discovery.invalid:80/v2/keys/token",
        ),
        (
            "ETCD_DISCOVERY_PROXY",
            "http",
            " http://discovery.invalid:80/v2/keys/token",
        ),
        ("https_proxy", "https", "CONNECT discovery.invalid:443 "),
    ] {
        let mut service = Cluster::prepare(1, &["-allowed-hosts=*"]);
        let authority = Authority::new(service.directory());
        if scheme == "https" {
            let (cert, key) = authority.sign_for("service", &["discovery.invalid"]);
            service.members[0].add_argument(&format!("-cert-file={}", cert.display()));
            service.members[0].add_argument(&format!("-key-file={}", key.display()));
        }
        service.members[0].start();
        service.wait_for(0, |member| TcpStream::connect(member.client).is_ok());
        let (proxy, heads) = start_proxy(service.members[0].client);
        let mut cluster = Cluster::prepare(
            2,
            &[
                "-peers=",
                &format!("-discovery={scheme}://discovery.invalid/v2/keys/token"),
            ],
        );
        let trust = format!("SSL_CERT_FILE={}", authority.certificate().display());
        for member in &mut cluster.members {
            member.start_under(&["env", "-i", &trust, &format!("{variable}={proxy}")]);
        }
        cluster.wait_until_formed();
        let heads: Vec<String> = heads.try_iter().collect();
        assert!(!heads.is_empty());
        for head in heads {
            assert!(
                head.contains(expected) && head.contains("Basic dTpwQA=="),
                "{head}"
            );
        }
    }
}

#[test]
fn a_document_is_fetched_through_the_proxy_unless_its_host_is_exempt() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let server = listener.local_addr().expect("bound");
    thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            read_head(&mut BufReader::new(&client));
            let _ =
                client.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 14\r\n\r\n#cloud-config\n");
        }
    });
    let (proxy, heads) = start_proxy(server);
    let fetch = |host: &str, exempt: &str| {
        let url = format!("http://{host}:{}/doc", server.port());
        let (status, text) = run(isolated(env!("CARGO_BIN_EXE_etcd-cloudinit"))
            .args(["--validate", "--from-url", &url])
            .env_clear()
            .envs([("http_proxy", proxy.as_str()), ("NO_PROXY", exempt)]));
        assert_eq!(status, 0, "{text}");
    };
    fetch("127.0.0.1", "");
    // A connection to 0.0.0.0 goes to this host.
    for exempt in [
        "*",
        "a.example, 0.0.0.0/8",
        &format!("0.0.0.0:{}", server.port()),
    ] {
        fetch("0.0.0.0", exempt);
    }
    fetch("config.invalid", "other.invalid");
    assert!(
        heads
            .recv_timeout(TIMEOUT)
            .expect("a request")
            .starts_with("GET http://config.invalid:")
    );
}

#[test]
fn an_unusable_proxy_is_refused_without_its_password() {
    let (status, text) =
        run(isolated(ETCD).args(["-check", "-discovery-proxy", "socks5://u:hunter2@proxy:1"]));
    assert!(
        status == 78 && text.contains("not an HTTP proxy") && !text.contains("hunter2"),
        "{text}"
    );
}
