//! `etcdctl site replace-secret`: gives the members a new secret, and drops the old one.
//!
//! The new secret is saved in `fleet.secret.new` before any member sees it, and stays there until the old one is dropped
//! everywhere. Every step can be repeated, so another run completes an interrupted one.

use std::fs::{self, File, TryLockError};
use std::time::{Duration, Instant};

use clap::{ArgMatches, Command};
use hyper::Method;
use serde_json::json;
use tokio::time::sleep;

use oxetcd_base::cluster::secret::Secret;
use oxetcd_lifecycle::membership::enrolment::ListedHost;
use oxetcd_lifecycle::membership::replacement::{CurrentSecret, NextSecret};
use oxetcd_site::{Header, read_name_and_members};
use oxetcd_system::host::stderr;

use super::credentials::{Credentials, derive_ca};
use super::holder::{Holder, Standing, explain_refusal};
use super::locate::require_site;
use super::trusted::Trusted;
use crate::cluster::security::secret::generate;
use crate::cluster::security::token::read_secret;
use crate::cluster::security::{host_add, host_api};
use crate::frame::args;
use crate::frame::session::{self, Session};
use crate::frame::terminal::question::confirm;
use crate::{Exit, GlobalOptions};

/// The time that members get to drop the old secret, and that running workers then get to drop its CA.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// A replacement to which the operator has consented.
struct Replacement<'a> {
    credentials: &'a Credentials,
    /// The secret in `fleet.secret` at the start.
    old: Secret,
    new: Secret,
    /// The id of the new secret's CA.
    ca: String,
    /// The members and hosts that the operator has seen.
    trusted: Trusted,
    /// A session with the new secret, which outlasts the drop of the old one.
    session: Session,
}

pub(crate) fn command() -> Command {
    Command::new("replace-secret")
        .about("Replace the fleet's secret on all members, without an outage.")
        .after_help(
            "Example: etcdctl site replace-secret\n\n\
             It lists the members and hosts that stay trusted, and asks. All members must be up, and every other \
             client must have connected with the new CA. The members then refuse the old secret and its join tokens. If the command is interrupted, run it again.",
        )
        .args([
            args::switch("yes", "Do not ask for consent."),
            args::switch("add-only", "Stop before the old secret is dropped, so that you can give other clients the new CA first."),
            args::switch("force", "Drop the old secret although other clients lack the new CA, as after a theft. They are locked out until they get it.")
                .conflicts_with("add-only"),
        ])
}

pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    let header = read_name_and_members(&require_site(matches)?)?;
    let credentials = Credentials::locate(&header.name)?;
    let _lock = lock(&credentials)?;

    session::block_on(global.total_timeout, async {
        let (replacement, approver) = prepare(global, matches, &header, &credentials).await?;
        let advise = |exit: Exit| {
            exit.with_note(&format!(
                "hint: keep {}, which has the new secret, and run this command again",
                credentials.pending_path().display()
            ))
        };

        replacement.add(&approver).await.map_err(advise)?;
        if matches.get_flag("add-only") {
            return replacement.report_addition();
        }

        let renewed = replacement.drop_old().await.map_err(advise)?;
        replacement.report(&renewed).await
    })
}

/// Keeps a second run from overwriting the new secret.
fn lock(credentials: &Credentials) -> Result<File, Exit> {
    let directory = credentials.directory.display();
    let file = File::open(&credentials.directory).map_err(|error| {
        Exit::usage(format!(
            "{directory}: {error}; run etcdctl site login first"
        ))
    })?;

    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(Exit::usage(
            "another etcdctl site replace-secret is running: wait for it",
        )),
        Err(TryLockError::Error(error)) => {
            Err(Exit::usage(format!("cannot lock {directory}: {error}")))
        }
    }
}

/// Checks the cluster, asks for consent, and saves the new secret. The cluster does not change.
async fn prepare<'a>(
    global: &GlobalOptions,
    matches: &ArgMatches,
    header: &Header,
    credentials: &'a Credentials,
) -> Result<(Replacement<'a>, Holder), Exit> {
    let old = credentials.read_saved_secret()?.ok_or_else(|| {
        Exit::usage(format!(
            "{} is missing: give the fleet's secret to etcdctl site login as --secret-file",
            credentials.secret_path().display()
        ))
    })?;
    let pending_path = credentials.pending_path();
    let mut pending = None;
    if pending_path.exists() {
        pending = Some(read_secret(&pending_path)?);
    }

    let approver = connect(global, header, &old, pending.as_ref()).await?;
    let trusted = Trusted::fetch(&approver.session).await?;
    let obstacles = trusted.secrets.list_obstacles();
    if !obstacles.is_empty() {
        let why = obstacles.join("; ");
        return Err(Exit::refused(format!("nothing was changed: {why}")));
    }

    // Begin anew if the earlier run has ended in another way: by a login with its secret, or by a later replacement.
    if let Some(secret) = &pending {
        let ca = derive_ca(secret)?.id().to_string();
        let is_complete = *secret == old && trusted.secrets.has_only(&ca);
        if is_complete || trusted.secrets.dropped.contains(&ca) {
            pending = None;
        }
    }

    if !matches.get_flag("add-only") && !matches.get_flag("force") {
        check_clients(&trusted, credentials, pending.as_ref())?;
    }

    ask(matches, &header.name, &trusted, pending.is_some()).await?;
    let new = match pending {
        Some(secret) => secret,
        None => Secret::parse(&generate()?).expect("a generated secret is valid"),
    };
    credentials.write_secret(&pending_path, &new)?;

    let replacement = Replacement {
        credentials,
        old,
        ca: derive_ca(&new)?.id().to_string(),
        trusted,
        session: Holder::open(global, header, &new)?.session,
        new,
    };
    Ok((replacement, approver))
}

/// Refuses a drop that would lock out a client. `pending` is the new secret, if an earlier run has made one.
fn check_clients(
    trusted: &Trusted,
    credentials: &Credentials,
    pending: Option<&Secret>,
) -> Result<(), Exit> {
    let ca = pending.map(derive_ca).transpose()?;
    let ca = ca.map(|ca| ca.id().to_string()).unwrap_or_default();
    if trusted.secrets.has_only(&ca) {
        // An interrupted run has already dropped the old secret.
        return Ok(());
    }

    // This command renews the clients of this computer itself.
    let others = credentials.list_others();
    let own = others.iter().chain([credentials]);
    let own = own.filter_map(|site| host_add::find_valid_client(&trusted.hosts, &site.directory));
    let own = Vec::from_iter(own.map(|(host, _)| host.name.clone()));

    let mut waiting = trusted.list_clients_without(&ca, &own);
    if pending.is_none() {
        // The cluster does not learn which secrets a standby has, but none can have one that does not exist yet.
        waiting.extend(trusted.list_standbys());
    }
    if waiting.is_empty() {
        return Ok(());
    }
    let first_step = if pending.is_some() {
        ""
    } else {
        "run this command with --add-only; then "
    };
    Err(Exit::refused(format!(
        "nothing was changed, because these have not connected with the new CA, and would be locked out: {}",
        waiting.join(", ")
    ))
    .with_note(&format!(
        "hint: {first_step}run etcdctl host add NAME for each client, give it the new files, and let it connect; a standby needs the new secret instead. To lock them out now, as after a theft, use --force"
    )))
}

/// Connects with the saved secret, or with the new one if an interrupted run has dropped the saved one.
async fn connect(
    global: &GlobalOptions,
    header: &Header,
    old: &Secret,
    pending: Option<&Secret>,
) -> Result<Holder, Exit> {
    let mut refusal = Standing::Foreign;
    for secret in [old].into_iter().chain(pending) {
        let holder = Holder::open(global, header, secret)?;
        let standing = holder.ask_members().await;

        if matches!(standing, Standing::Accepted | Standing::Unknown) {
            holder.session.sync().await?;
            return Ok(holder);
        }

        // One dropped secret shows that these are the right members, and that someone else has completed a replacement.
        if standing == Standing::Dropped {
            refusal = standing;
        }
    }
    Err(Exit::unauthenticated(explain_refusal(refusal)))
}

async fn ask(
    matches: &ArgMatches,
    site: &str,
    trusted: &Trusted,
    is_resumed: bool,
) -> Result<(), Exit> {
    let mut text = trusted.format();
    if is_resumed {
        text += "This continues an earlier run, with its new secret.\n";
    }
    stderr::line(text.trim_end());

    let question = format!("Replace the secret of {site}? [y/N] ");
    if matches.get_flag("yes") || confirm(question).await? {
        return Ok(());
    }
    Err(Exit::refused(
        "the replacement was declined, so nothing was changed",
    ))
}

impl Replacement<'_> {
    /// Has all members accept the new secret too, and has this user's clients trust both CAs.
    async fn add(&self, approver: &Holder) -> Result<(), Exit> {
        let next = json!(NextSecret {
            secret: self.new.to_hex(),
            approval: approver.secret.approve(&self.new),
        });
        host_api::send(&approver.session, Method::PUT, "secrets/next", Some(next)).await?;
        stderr::line("All members have the new secret.");

        self.session.sync().await?;
        self.refresh_clients().await.map(drop)
    }

    /// Drops the old secret on all members, and then on this computer. Returns the names of this user's clients.
    async fn drop_old(&self) -> Result<Vec<String>, Exit> {
        let newcomers = Trusted::fetch(&self.session)
            .await?
            .list_new_since(&self.trusted);
        if !newcomers.is_empty() {
            return Err(Exit::refused(format!(
                "the old secret was not dropped, because these have joined since you consented: {}",
                newcomers.join(", ")
            )));
        }

        let current = json!(CurrentSecret {
            ca: self.ca.clone()
        });
        host_api::send(&self.session, Method::PUT, "secrets/current", Some(current)).await?;
        self.wait_for_members().await?;

        // Another site's directory belongs to this cluster only if its key is enrolled here.
        let mut names = Vec::new();
        for (name, credentials) in self.refresh_clients().await? {
            if credentials.read_saved_secret()?.as_ref() == Some(&self.old) {
                credentials.write_secret(&credentials.secret_path(), &self.new)?;
            }
            names.push(name);
        }

        let pending = self.credentials.pending_path();
        fs::rename(&pending, self.credentials.secret_path())
            .map_err(Exit::cannot("rename", pending.display()))?;
        Ok(names)
    }

    async fn wait_for_members(&self) -> Result<(), Exit> {
        let deadline = Instant::now() + CATCH_UP_TIMEOUT;
        loop {
            let members = host_api::list_secrets(&self.session).await?.members;
            let behind = members
                .iter()
                .filter(|member| member.cas != [self.ca.as_str()]);
            let behind = Vec::from_iter(behind.map(|member| member.name.as_str()));

            if behind.is_empty() {
                return Ok(());
            }
            if Instant::now() >= deadline {
                return Err(Exit::incomplete(format!(
                    "these members have not confirmed that they accept only the new secret: {}",
                    behind.join(", ")
                )));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Gives the members' CAs to each of this user's sites whose key is enrolled in this cluster. Returns those clients.
    async fn refresh_clients(&self) -> Result<Vec<(String, Credentials)>, Exit> {
        let list = host_api::list(&self.session).await?;
        let own = Credentials {
            directory: self.credentials.directory.clone(),
        };

        let mut refreshed = Vec::new();
        for credentials in self.credentials.list_others().into_iter().chain([own]) {
            let name = host_add::refresh(&self.session, &list, &credentials.directory).await?;
            refreshed.extend(name.map(|name| (name, credentials)));
        }
        Ok(refreshed)
    }

    fn report_addition(&self) -> Result<(), Exit> {
        let file = self.credentials.pending_path().display().to_string();
        let text = format!(
            "The members accept both secrets. The new one is in {file}.\n\
             For each other client, run etcdctl host add NAME, and give it the new etcd.ca and etcd.cert.\n\
             Once each has connected with them, run etcdctl site replace-secret, to drop the old secret.\n"
        );
        let json = json!({ "isComplete": false, "ca": self.ca, "secretFile": file });
        self.session.output.print_report(&text, &json)
    }

    /// Waits for the running workers, and says what is left to do.
    async fn report(&self, renewed: &[String]) -> Result<(), Exit> {
        let file = self.credentials.secret_path().display().to_string();
        stderr::line(format_args!(
            "The old secret is dropped, and {file} has the new one."
        ));

        let now = self.wait_for_workers().await?;
        let to_name = |host: &ListedHost| host.name.clone();
        let workers = Vec::from_iter(
            now.list_workers()
                .filter(|host| self.is_behind(host))
                .map(to_name),
        );
        let clients = now.list_clients_without(&self.ca, renewed);
        let standbys = self.trusted.list_standbys();

        let mut text = String::from(
            "Secret replaced. Copy it to your password manager, make a new backup, and renew any stored user-data.\n",
        );
        for (names, what) in [
            (&workers, "These workers get the new CA when they return"),
            (
                &clients,
                "These clients need the new CA, from etcdctl host add NAME or from etcdctl site login with the new secret",
            ),
            (&standbys, "These standbys need the new secret"),
        ] {
            if !names.is_empty() {
                text += &format!("{what}: {}.\n", names.join(", "));
            }
        }
        let json = json!({
            "isComplete": true, "ca": self.ca, "secretFile": file,
            "absentWorkers": workers, "otherClients": clients, "standbys": standbys,
        });
        self.session.output.print_report(&text, &json)?;

        let newcomers = now.list_new_since(&self.trusted);
        if newcomers.is_empty() {
            return Ok(());
        }
        Err(Exit::incomplete(format!(
            "these have joined during the replacement, perhaps with the old secret: {}; remove or revoke those that you do not expect",
            newcomers.join(", ")
        )))
    }

    /// Waits for a limited time until no running worker trusts the old secret.
    async fn wait_for_workers(&self) -> Result<Trusted, Exit> {
        let deadline = Instant::now() + CATCH_UP_TIMEOUT;
        loop {
            let now = Trusted::fetch(&self.session).await?;
            let is_awaited =
                |worker: &ListedHost| self.is_behind(worker) && now.is_reporting(&worker.name);
            let is_waiting = now.list_workers().any(is_awaited);

            if !is_waiting || Instant::now() >= deadline {
                return Ok(now);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    fn is_behind(&self, host: &ListedHost) -> bool {
        host.cas != [self.ca.as_str()]
    }
}
