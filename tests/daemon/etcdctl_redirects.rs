//! Redirects: their resolution, and who gets the password.

use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener};

use oxetcd::client::{Address, Client, Request};

use crate::cluster::{Cluster, Member};
use crate::etcdctl::{at, lock_down};

/// Starts a server that redirects `/a/start` with these headers. It lists itself as a member, and otherwise responds with
/// the head of the request.
fn serve(headers: String) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("bound");
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: String = lines.take_while(|line| !line.is_empty()).collect();
            let (status, body) = match head.split(' ').nth(1) {
                Some("/a/start") => (format!("302 Found\r\n{headers}"), String::new()),
                Some("/v2/machines") => ("200 OK".to_owned(), format!("http://{address}")),
                _ => ("200 OK".to_owned(), head),
            };
            let _ = write!(
                stream,
                "HTTP/1.1 {status}\r\nConnection: close\r\n\r\n{body}"
            );
        }
    });
    address
}

#[tokio::test]
async fn locations_are_resolved_and_other_servers_get_no_password() {
    let other = serve(String::new());
    for (location, target, has_password) in [
        ("doc".to_owned(), "/a/doc", true),
        ("../b/./doc#part".to_owned(), "/b/doc", true),
        ("?v[]=2".to_owned(), "/a/start?v%5B%5D=2", true),
        (
            "/ä b?next=http://x/".to_owned(),
            "/%C3%A4%20b?next=http://x/",
            true,
        ),
        (format!("//{other}/doc"), "/doc", false),
        (format!("HTTP://{other}?q"), "/?q", false),
        (
            format!("http://{other}/doc\r\nX-Etcd-Cluster-Id: 1f"),
            "/doc",
            false,
        ),
    ] {
        let first = serve(format!("Location: {location}")).to_string();
        let client = Client::new(vec![Address::parse(&first).expect("an address")])
            .with_credentials("u", "pw");
        let response = client
            .send(&Request::page("/a/start"))
            .await
            .expect(&location);
        let head = String::from_utf8_lossy(&response.body);
        assert!(head.starts_with(&format!("GET {target} ")), "{head}");
        assert_eq!(head.contains("Basic"), has_password, "{location}");
    }
}

#[test]
fn the_password_follows_a_standby_to_its_leader() {
    let mut cluster = Cluster::prepare(4, &["-cluster-active-size=3"]);
    for number in 0..3 {
        cluster.members[number].start();
        cluster.wait_for_size(number, number + 1);
    }
    cluster.members[3].start();
    cluster.wait_for(3, Member::is_standby);
    lock_down(cluster.members[0].client);
    for line in ["--no-sync set /a 1", "get /a", "config set syncInterval 1"] {
        at(
            cluster.members[3].client,
            &format!("-u root:pw {line}"),
            0,
            "1",
        );
    }
}
