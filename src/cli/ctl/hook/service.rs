//! The connection setup, signal handling and logging that `exec-watch` and `hook run` share.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::LocalSet;

use oxetcd_agent::hook::{ReadError, RunError, Shutdown};
use oxetcd_base::cluster::Address;
use oxetcd_client::Client;

use crate::frame::session::{self, Session};
use crate::frame::terminal::log::print_line;
use crate::{Exit, GlobalOptions};

/// The action to take if no member is reachable when `etcdctl` starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ConnectRetry {
    /// Exit with the connection error.
    Never,
    /// Start the watches anyway. They keep retrying, and report their status as waiting.
    UntilReached,
}

/// Connects to the cluster, and runs `work` until it returns an exit code.
///
/// # Errors
///
/// - The runtime or the signal handlers cannot be set up.
/// - No member is reachable, and `retry` is [`ConnectRetry::Never`].
/// - `work` fails.
pub(crate) fn serve<W>(
    global: &GlobalOptions,
    uses_v2: bool,
    retry: ConnectRetry,
    work: W,
) -> Result<(), Exit>
where
    W: AsyncFnOnce(Arc<Client>, &Shutdown) -> Result<u8, Exit>,
{
    let runtime = session::runtime()?;
    let outcome = LocalSet::new().block_on(&runtime, async {
        let shutdown = Shutdown::listen().map_err(Exit::cannot("install", "signal handlers"))?;
        match connect(global, uses_v2, retry, &shutdown).await? {
            Some(client) => work(client, &shutdown).await,
            None => Ok(0),
        }
    });

    runtime.shutdown_timeout(Duration::ZERO);
    match outcome? {
        0 => Ok(()),
        code => Err(Exit::plain(code, "")),
    }
}

/// Connects to the cluster. Returns `None` if a shutdown signal arrives first.
async fn connect(
    global: &GlobalOptions,
    uses_v2: bool,
    retry: ConnectRetry,
    shutdown: &Shutdown,
) -> Result<Option<Arc<Client>>, Exit> {
    let connecting = async {
        let session = Session::new(global);
        if !uses_v2 {
            // Do not fetch the member list now, because that needs the v2 API, which upstream etcd
            // may not serve. The hook's v3 watch fetches the list later.
            if global.sync && !global.members.iter().all(Address::is_socket) {
                session.client.sync_later();
            }
            return Ok(session.client);
        }

        match session.sync().await {
            Ok(()) => {}
            Err(exit) if retry == ConnectRetry::Never => return Err(exit),
            Err(exit) => print_line(
                None,
                &format!("{}; retrying", exit.message.replace('\n', "; ")),
            ),
        }
        Ok(session.client)
    };

    tokio::select! {
        client = connecting => client.map(Some),
        () = shutdown.requested() => Ok(None),
    }
}

impl From<ReadError> for Exit {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Client(error) => error.into(),
            ReadError::V3(error) => error.into(),
            ReadError::Unsettled => Self::refused(error.to_string()),
        }
    }
}

pub(crate) fn to_exit(error: &RunError) -> Exit {
    match error {
        RunError::Cluster(error) => Exit::from(error.clone()),
        RunError::State(_) | RunError::Lost(_) | RunError::Signal(_) => {
            Exit::usage(error.to_string())
        }
    }
}
