use std::fs;
use std::future::ready;
use std::net::{TcpListener, TcpStream};

use tokio::net::TcpSocket;

use super::*;

const OPTIONS: ConnectOptions = ConnectOptions {
    timeout: Duration::from_secs(1),
    keepalive: None,
};

/// Listens at `address`, which other sockets may share.
fn listen(address: &str, backlog: u32) -> TcpListener {
    let address: SocketAddr = address.parse().expect("an address");
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4(),
        SocketAddr::V6(_) => TcpSocket::new_v6(),
    };
    let socket = socket.expect("a socket");
    socket.set_reuseport(true).expect("shared");
    socket.bind(address).expect("bound");

    let listener = socket.listen(backlog).expect("listening");
    listener.into_std().expect("unregistered")
}

fn find_address(listener: &TcpListener) -> SocketAddr {
    listener.local_addr().expect("bound")
}

/// Accepts all waiting connections, and returns their number.
fn accept_all(listener: &TcpListener) -> usize {
    listener.incoming().take_while(Result::is_ok).count()
}

/// The check of a service whose socket unit has the address of a listener.
struct Service {
    check: TcpCheck,
    address: Address,
    own: OwnSockets,
}

impl Service {
    fn new(host: &str, listener: &TcpListener) -> Self {
        let bound = find_address(listener);
        let mut own = OwnSockets::default();
        own.activated.push(bound);

        Self {
            check: TcpCheck::default(),
            address: Address::parse(&format!("{host}:{}", bound.port())).expect("an address"),
            own,
        }
    }

    async fn run(&self) -> Result<(), ConnectError> {
        let own = ready(self.own.clone());
        self.check.run(&self.address, OPTIONS, own).await
    }

    /// Passes five checks, and returns the number of connections that they have made.
    async fn count_connections(&self, listeners: &[&TcpListener]) -> usize {
        let mut count = 0;
        for _ in 0..5 {
            self.run().await.expect("healthy");
            count += listeners.iter().copied().map(accept_all).sum::<usize>();
        }
        count
    }
}

#[tokio::test]
async fn an_own_socket_gets_one_connection_in_each_turn() {
    let mut cases = vec![("127.0.0.1:0", "127.0.0.1"), ("0.0.0.0:0", "127.0.0.2")];
    if TcpListener::bind("[::1]:0").is_ok() {
        cases.extend([("[::1]:0", "[::1]"), ("[::]:0", "[::1]")]);
        cases.push(("[::]:0", "127.0.0.1"));
    }

    for (bound, host) in cases {
        let listener = listen(bound, 8);
        let service = Service::new(host, &listener);
        assert_eq!(service.count_connections(&[&listener]).await, 1, "{bound}");

        service.check.reset();
        assert_eq!(service.count_connections(&[&listener]).await, 1, "{bound}");
    }
}

#[tokio::test]
async fn sockets_that_share_a_port_get_one_connection_together() {
    let first = listen("127.0.0.1:0", 8);
    let second = listen(&find_address(&first).to_string(), 8);
    let service = Service::new("127.0.0.1", &first);
    assert_eq!(service.count_connections(&[&first, &second]).await, 1);

    drop(first);
    assert_eq!(service.count_connections(&[&second]).await, 0);
}

#[tokio::test]
async fn a_socket_belongs_to_its_cgroup_and_to_those_above() {
    let listener = listen("127.0.0.1:0", 8);
    let cgroups = fs::read_to_string("/proc/self/cgroup").expect("readable");
    let Some(cgroup) = cgroups.lines().find_map(|line| line.strip_prefix("0::")) else {
        return;
    };

    for (path, connections) in [(cgroup, 1), ("/", 1), ("/no-such.slice", 5), ("", 5)] {
        let mut service = Service::new("127.0.0.1", &listener);
        service.own = OwnSockets::default();
        service.own.add_cgroup(path);
        let counted = service.count_connections(&[&listener]).await;
        assert_eq!(counted, connections, "{path}");
    }
}

#[tokio::test]
async fn a_socket_that_takes_over_the_address_is_not_trusted() {
    let wildcard = listen("0.0.0.0:0", 8);
    let service = Service::new("127.0.0.1", &wildcard);
    assert_eq!(service.count_connections(&[&wildcard]).await, 1);

    let foreign = listen(&service.address.to_string(), 8);
    assert_eq!(service.count_connections(&[&foreign]).await, 5);
}

#[tokio::test]
async fn a_closed_port_fails_the_next_check() {
    let listener = listen("127.0.0.1:0", 8);
    let service = Service::new("127.0.0.1", &listener);
    assert_eq!(service.count_connections(&[&listener]).await, 1);

    // A socket at another address of the host does not help.
    let _other = listen(&format!("127.0.0.2:{}", service.address.port), 8);
    drop(listener);
    assert_eq!(service.run().await, Err(ConnectError::Refused));
}

#[tokio::test]
async fn a_hung_server_fails_once_a_client_has_waited_and_the_queue_has_filled() {
    let listener = listen("127.0.0.1:0", 2);
    let service = Service::new("127.0.0.1", &listener);
    assert_eq!(service.count_connections(&[&listener]).await, 1);

    // Linux queues one connection more than the backlog.
    let _client = TcpStream::connect(find_address(&listener)).expect("queued");
    assert_eq!(service.run().await, Ok(()));
    assert_eq!(service.run().await, Ok(()));
    let timeout = ConnectError::Timeout(OPTIONS.timeout);
    assert_eq!(service.run().await, Err(timeout));

    assert_eq!(accept_all(&listener), 3);
    assert_eq!(service.count_connections(&[&listener]).await, 1);
}

#[tokio::test]
async fn a_busy_server_that_accepts_gets_no_connection() {
    let listener = listen("127.0.0.1:0", 8);
    let service = Service::new("127.0.0.1", &listener);
    assert_eq!(service.count_connections(&[&listener]).await, 1);

    // The server accepts one of its clients after the check has first seen the queue.
    let _clients = [(); 3].map(|()| TcpStream::connect(find_address(&listener)).expect("queued"));
    let accepting = async { listener.accept().expect("a client") };
    let (result, _) = tokio::join!(biased; service.run(), accepting);

    assert_eq!(result, Ok(()));
    assert_eq!(accept_all(&listener), 2);
}
