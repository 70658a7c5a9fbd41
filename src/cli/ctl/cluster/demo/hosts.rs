//! The demo's hosts. Each is a directory with a member and a hook.

use std::fs;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};

use tokio::process::Child;

use oxetcd_system::host::stderr;

use super::sandbox::{DemoError, Sandbox};

pub(super) const NAMES: [&str; 3] = ["n1", "n2", "n3"];

/// The election timeout. It is longer than the default, because the members share one computer that may be busy.
const ELECTION_TIMEOUT_MS: u32 = 1000;

/// The number of lines of each log that are printed after a failure.
const LOG_LINES: usize = 5;

/// The hook of the host `NAME`, in the sandbox `DIRECTORY`.
const HOOK: &str = r#"key: /config/app
files:
  - dest: DIRECTORY/NAME/app.conf
    inline: |
      port = {{ get('/config/app/port') }}
# On a real host, you would write `restart: app`, and verify with a request.
command: echo "$(date +%T) NAME loads $(cat NAME/app.conf)" >>app.log
verify: |
  grep -Eqsx 'port = [0-9]+' NAME/app.conf && exit
  echo 'the port is not a number'
  exit 1
verify-timeout: 2
healthy-for: 1
on-failure: rollback
rollout: {at-once: 1}
"#;

pub(super) struct Host {
    pub(super) name: &'static str,
    pub(super) client_address: SocketAddr,
    peer_address: SocketAddr,
    /// The listeners that keep both ports free until the member starts.
    reservations: Vec<TcpListener>,
    member: Option<Child>,
}

impl Host {
    /// Chooses free ports for all hosts.
    pub(super) fn reserve_all() -> Result<Vec<Self>, DemoError> {
        let hosts: io::Result<_> = NAMES.into_iter().map(Self::reserve).collect();
        hosts.map_err(DemoError::Ports)
    }

    fn reserve(name: &'static str) -> io::Result<Self> {
        let client = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let peer = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        // Connect once, because binding also succeeds while the interface is down.
        TcpStream::connect(client.local_addr()?)?;

        Ok(Self {
            name,
            client_address: client.local_addr()?,
            peer_address: peer.local_addr()?,
            reservations: vec![client, peer],
            member: None,
        })
    }

    /// Writes the member's configuration and the hook.
    pub(super) fn write_files(&self, sandbox: &Sandbox, all: &[Self]) -> io::Result<()> {
        let Self {
            name,
            client_address,
            peer_address,
            ..
        } = self;
        let directory = &sandbox.directory;
        let peers = Vec::from_iter(all.iter().map(|host| host.peer_address.to_string()));

        let configuration = format!(
            "name = \"{name}\"\n\
             data_dir = \"{directory}/{name}/data\"\n\
             addr = \"{client_address}\"\n\
             unix_socket = \"{directory}/{name}/socket\"\n\
             peers = {peers:?}\n\
             cluster.size = {}\n\
             peer.election_timeout = {ELECTION_TIMEOUT_MS}\n\
             peer.addr = \"{peer_address}\"\n",
            all.len()
        );
        sandbox.write(&format!("{name}/etcd.conf"), &configuration)?;

        let hook = HOOK.replace("NAME", name).replace("DIRECTORY", directory);
        sandbox.write(&format!("{name}/hooks/app.yaml"), &hook)
    }

    pub(super) fn start_member(&mut self, sandbox: &Sandbox) -> Result<(), DemoError> {
        let name = self.name;
        self.reservations.clear();
        self.member =
            Some(sandbox.start(&format!("etcd -config {name}/etcd.conf 2>>{name}/etcd.log"))?);
        Ok(())
    }

    pub(super) async fn kill_member(&mut self, sandbox: &Sandbox) -> Result<(), DemoError> {
        if let Some(mut member) = self.member.take()
            && let Some(pid) = member.id()
        {
            sandbox.run(&format!("kill -KILL {pid}")).await?;
            member.wait().await?;
        }
        Ok(())
    }

    pub(super) fn start_hook(&self, sandbox: &Sandbox) -> Result<(), DemoError> {
        let name = self.name;
        sandbox.start(&format!(
            "etcdctl -C unix://$PWD/{name}/socket hook run app --dir {name}/hooks --state-dir {name}/state 2>{name}/hook.log"
        ))?;
        Ok(())
    }
}

pub(super) fn list_endpoints(hosts: &[Host]) -> String {
    Vec::from_iter(hosts.iter().map(|host| host.client_address.to_string())).join(",")
}

/// Prints the end of each log, before the logs are removed with the sandbox.
pub(super) fn print_logs(sandbox: &Sandbox, hosts: &[Host]) {
    for host in hosts {
        for log in ["etcd.log", "hook.log"] {
            let name = format!("{}/{log}", host.name);
            let text = fs::read_to_string(sandbox.path(&name)).unwrap_or_default();

            let skipped = text.lines().count().saturating_sub(LOG_LINES);
            for line in text.lines().skip(skipped) {
                stderr::line(format_args!("{name}: {line}"));
            }
        }
    }
}
