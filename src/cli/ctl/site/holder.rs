//! Connects to a site's members with the fleet's secret, and finds out whether they still accept it.
//!
//! The client derives a member's certificate from the secret, as a standby does. The secret itself is never sent.

use std::sync::Arc;
use std::time::Duration;

use clap::ArgMatches;
use futures_util::future::join_all;
use tokio::time::timeout;

use oxetcd_base::cluster::Address;
use oxetcd_base::cluster::secret::Secret;
use oxetcd_client::Request;
use oxetcd_site::Header;
use oxetcd_system::host::stderr;
use oxetcd_system::net::managed::MemberTls;

use super::credentials::{Credentials, derive_ca, with_members};
use crate::frame::args;
use crate::frame::session::{self, Session};
use crate::{Exit, GlobalOptions};

/// The time that a member gets to say whether it accepts a secret.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

/// The status of all responses to the holder of a dropped secret.
const GONE: u16 = 410;

/// A session with the rights of a secret.
pub(super) struct Holder {
    pub(super) session: Session,
    pub(super) secret: Secret,
    tls: Arc<MemberTls>,
}

/// The members' verdict on a secret.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Standing {
    Accepted,
    /// A member says that the secret was replaced.
    Dropped,
    /// Most members do not have the secret.
    Foreign,
    /// Too few members respond.
    Unknown,
}

impl Holder {
    pub(super) fn open(
        global: &GlobalOptions,
        header: &Header,
        secret: &Secret,
    ) -> Result<Self, Exit> {
        let tls = MemberTls::open(vec![secret.clone()], Vec::new()).map_err(Exit::from_local)?;

        let mut options = with_members(global, header)?;
        options.tls = tls.connector.clone();
        options.credentials = None;
        options.credential_files = None;
        // Keep a new secret out of the output of `--debug`.
        options.hides_values = true;

        // Always use TLS over the network, because only the handshake proves that the returned CA is the fleet's.
        for member in &mut options.members {
            member.tls |= !member.is_socket();
        }

        let mut session = Session::new(&options);
        let client = session::client(&options, options.members.clone());
        session.client = Arc::new(client.with_patience(true).with_host_rights());
        Ok(Self {
            session,
            secret: secret.clone(),
            tls,
        })
    }

    /// Asks all members at once whether they accept the secret.
    pub(super) async fn ask_members(&self) -> Standing {
        let members = self.session.endpoints();
        let answers = join_all(members.iter().map(|member| self.ask(member))).await;
        let foreign = answers
            .iter()
            .filter(|&&answer| answer == Standing::Foreign);

        if answers.contains(&Standing::Dropped) {
            Standing::Dropped
        } else if 2 * foreign.count() > members.len() {
            Standing::Foreign
        } else if answers.contains(&Standing::Accepted) {
            Standing::Accepted
        } else {
            Standing::Unknown
        }
    }

    async fn ask(&self, member: &Address) -> Standing {
        let client = self.session.client_of(vec![member.clone()]);
        let request = Request::page("/v2/ca");

        match timeout(ANSWER_TIMEOUT, client.peek(&request)).await {
            Ok(Ok(answer)) if answer.is_success() => Standing::Accepted,
            Ok(Ok(answer)) if answer.status == GONE => Standing::Dropped,
            Ok(Err(_)) if self.tls.is_foreign(member) => Standing::Foreign,
            Ok(_) | Err(_) => Standing::Unknown,
        }
    }
}

/// Explains [`Standing::Dropped`] or [`Standing::Foreign`].
pub(super) fn explain_refusal(standing: Standing) -> &'static str {
    if standing == Standing::Dropped {
        "this secret was replaced, and never works again: get the new one, and give it to etcdctl site login as --secret-file"
    } else {
        "the members have another secret, or no managed TLS: check `members`, or give their secret to etcdctl site login as --secret-file"
    }
}

/// Returns the error for a refused secret, in a command that has not tried the secret of an interrupted replacement.
pub(super) fn refuse_secret(standing: Standing, credentials: &Credentials) -> Exit {
    let mut message = String::from(explain_refusal(standing));

    let pending = credentials.pending_path();
    if pending.exists() {
        message += &format!(
            "\nhint: a replacement was interrupted, and its secret is in {}; run etcdctl site replace-secret again",
            pending.display()
        );
    }
    Exit::unauthenticated(message)
}

/// Checks that the secret for a host's user-data is not stale. The cluster may be down, as before a rebuild.
///
/// A secret from `--secret-file` is refused only if it was dropped, because it may be meant to correct the members.
pub(super) fn check_is_current(
    global: &GlobalOptions,
    matches: &ArgMatches,
    header: &Header,
    secret: &Secret,
) -> Result<(), Exit> {
    let credentials = Credentials::locate(&header.name)?;
    let path = credentials.secret_path();
    let is_given = args::text(matches, "secret-file").is_some();
    if credentials
        .read_saved_secret()?
        .is_some_and(|saved| saved != *secret)
    {
        stderr::line(format_args!(
            "warning: {} has another secret; etcdctl site login --secret-file replaces it",
            path.display()
        ));
    }

    // Before the first login, there is no cluster to ask.
    let Some(last_cas) = credentials.read_cas() else {
        return Ok(());
    };

    session::block_on(None, async {
        match Holder::open(global, header, secret)?.ask_members().await {
            Standing::Accepted => {}
            Standing::Dropped => return Err(refuse_secret(Standing::Dropped, &credentials)),
            Standing::Foreign if is_given => {
                stderr::line("warning: the running members have another secret");
            }
            Standing::Foreign => return Err(refuse_secret(Standing::Foreign, &credentials)),
            Standing::Unknown if is_given => {}
            Standing::Unknown if last_cas.contains(&derive_ca(secret)?) => {
                stderr::line(format_args!(
                    "warning: no member responds, so {} is used unchecked; if the secret was replaced since your last \
                     login, give the new one with --secret-file",
                    path.display()
                ));
            }
            Standing::Unknown => {
                return Err(Exit::usage(format!(
                    "{} is not the secret that the members had at your last login: give theirs with --secret-file",
                    path.display()
                )));
            }
        }
        Ok(())
    })
}
