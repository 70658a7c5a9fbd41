//! `etcdctl site login`: exchanges the fleet's secret for an administrator's certificate.

use std::time::{Duration, Instant};

use clap::{Arg, ArgMatches, Command};
use nix::unistd::{User, gethostname, getuid};

use oxetcd_base::access::hosts::check_name;
use oxetcd_site::{Header, read_header};
use oxetcd_system::host::stderr;

use super::clients::{AcceptedClients, accept_option};
use super::credentials::{Credentials, secret_file_option};
use super::holder::{Holder, Standing, refuse_secret};
use super::locate::require_site;
use super::user_data::list_roles;
use crate::cluster::security::{host_add, role};
use crate::frame::args;
use crate::frame::session::{self, Session, print_done};
use crate::{Exit, GlobalOptions};

const LIFETIME_DAYS: u64 = 90;

/// The time that members which have just joined get to form their cluster.
const FORMING_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// A login whose arguments are valid.
pub(super) struct Login<'a> {
    pub(super) header: &'a Header,
    pub(super) credentials: Credentials,
    pub(super) holder: Holder,
    given_name: Option<&'a str>,
}

pub(crate) fn command() -> Command {
    Command::new("login")
        .about("Get or renew an administrator's certificate for the site, and create its roles.")
        .after_help(
            "Example: etcdctl site login\n\n\
             It needs the fleet's secret. The certificate lasts 90 days, and is kept in ~/.config/etcdctl/sites/NAME/.",
        )
        .args([accept_option(), name_option(), secret_file_option()])
}

pub(super) fn name_option() -> Arg {
    let help =
        "Name of this client in the history (default: the current one, or USER@HOSTNAME.SITE).";
    args::option("name", "NAME", help)
}

pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    let site_file = require_site(matches)?;
    let header = read_header(&site_file)?;
    let clients = AcceptedClients::read(&site_file, &header, matches)?;
    let login = Login::new(global, &header, matches)?;

    session::block_on(global.total_timeout, async {
        login.prepare_cluster().await?;
        let session = &login.holder.session;
        clients.check(session).await?;

        let mut lines = vec![login.issue_certificate().await?];
        lines.extend(clients.enrol(session).await?);
        print_done(session, &lines.join("\n"))
    })
}

impl<'a> Login<'a> {
    pub(super) fn new(
        global: &GlobalOptions,
        header: &'a Header,
        matches: &'a ArgMatches,
    ) -> Result<Self, Exit> {
        let credentials = Credentials::locate(&header.name)?;
        let secret = credentials.require_secret(matches)?;

        let given_name = args::text(matches, "name");
        check_name(given_name.unwrap_or(&name_client(&header.name)))
            .map_err(|refusal| Exit::usage(format!("--name: {refusal}")))?;
        if let Some(name) = given_name
            && (header.hosts.contains(name) || header.members.contains_key(name))
        {
            return Err(Exit::usage(format!(
                "--name: {name} is a host of the site, which needs that name for itself; choose another name for this client"
            )));
        }

        let holder = Holder::open(global, header, &secret)?;
        Ok(Self {
            header,
            credentials,
            holder,
            given_name,
        })
    }

    /// Gets or renews the certificate, and returns the message that says so.
    pub(super) async fn issue_certificate(&self) -> Result<String, Exit> {
        let site = &self.header.name;
        let directory = &self.credentials.directory;
        let ttl = LIFETIME_DAYS * 24 * 3600;
        let name = host_add::add_administrator(
            &self.holder.session,
            directory,
            self.given_name,
            &name_client(site),
            ttl,
        )
        .await?;

        Ok(format!(
            "Logged in to {site} as {name} for {LIFETIME_DAYS} days; the certificate is in {}",
            directory.display()
        ))
    }

    /// Waits until the cluster has formed, creates the site's missing roles, and saves the secret that it has accepted.
    pub(super) async fn prepare_cluster(&self) -> Result<(), Exit> {
        let holder = &self.holder;
        let deadline = Instant::now() + FORMING_TIMEOUT;
        let mut is_first = true;

        while let Err(exit) = create_roles(&holder.session, self.header).await {
            if let standing @ (Standing::Dropped | Standing::Foreign) = holder.ask_members().await {
                return Err(refuse_secret(standing, &self.credentials));
            }
            if Instant::now() >= deadline {
                let hint = "hint: check the addresses in `members`, and systemctl status etcd on each member";
                return Err(exit.with_note(hint));
            }

            if is_first {
                stderr::line(format_args!(
                    "waiting up to {} s for the cluster: {}",
                    FORMING_TIMEOUT.as_secs(),
                    exit.reason()
                ));
                is_first = false;
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
        self.credentials.replace_secret(&holder.secret)
    }
}

/// Creates the missing roles. An existing role stays as it is, because root may have narrowed it.
async fn create_roles(session: &Session, header: &Header) -> Result<(), Exit> {
    session.sync().await?;
    let existing = role::list_names(session).await?;

    for (name, permissions) in list_roles(header) {
        if !existing.contains(&name) {
            role::create(session, &name, &permissions).await?;
        }
    }
    Ok(())
}

/// Returns `USER@HOSTNAME.SITE`. The site is part of it, because each site of a cluster has its own key.
fn name_client(site: &str) -> String {
    let user = User::from_uid(getuid())
        .ok()
        .flatten()
        .map_or_else(|| getuid().to_string(), |user| user.name);
    let host = gethostname().unwrap_or_default();

    let is_invalid = |letter: char| !letter.is_ascii_alphanumeric() && !"-_.@".contains(letter);
    format!("{user}@{}.{site}", host.to_string_lossy()).replace(is_invalid, "-")
}
