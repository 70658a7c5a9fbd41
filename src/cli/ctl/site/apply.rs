//! `etcdctl apply SITE`: plans a site, asks, queues, writes it as one change, and waits for the hosts.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{ArgMatches, Command};

use oxetcd_base::access::site_layout as layout;
use oxetcd_base::api::Api;
use oxetcd_fleet::history::{AppliedChange, ApplyRequest, KeyDiff};
use oxetcd_fleet::site_names::FORCED_LINE;
use oxetcd_site::plan::Plan;

use super::commit::read_checked;
use super::comparison::{Comparison, compare};
use super::credentials::connect_options;
use super::input::{LoadedSite, allow_missing_option, hosts_option, refuse_flags, secrets_option};
use super::locate::{choose_site, is_keys_file};
use super::print::report_plan;
use super::{adoption, consent, failure, results};
use crate::change::checkout::Checkout;
use crate::change::{PendingWrite, QueueWait, apply as keys_apply};
use crate::frame::args;
use crate::frame::global::SHOW_OUTPUT;
use crate::frame::session::{self, Session};
use crate::frame::site_names::name_keys_in_error;
use crate::frame::terminal::repeats::fold_repeats;
use crate::wait::applied_file::AppliedFile;
use crate::wait::change::ChangeWait;
use crate::wait::change::instances::{Bystanders, report_doubts};
use crate::wait::change::interruption::explain_interruptions;
use crate::wait::change::report::ChangeReport;
use crate::wait::explain::RESPONSE_TIMEOUT;
use crate::wait::follow::AwaitedHooks;
use crate::wait::progress::print_progress;
use crate::wait::steps::show_output_option;
use crate::{Exit, GlobalOptions, Output};

/// The longest wait for hosts that are still joining.
const JOIN_TIMEOUT: Duration = Duration::from_secs(60);

const FILE_HELP: &str = "Directory or file of a site, or a keys file; - for a keys file on stdin \
     (default: --site, or the site in or above the current directory).";

const SITE_FLAGS: [&str; 6] = [
    SHOW_OUTPUT,
    "secrets",
    "force",
    "accept-key",
    "allow-missing",
    "allow-unrelated",
];

struct SiteJob<'a> {
    site: LoadedSite,
    checkout: Option<Checkout>,
    matches: &'a ArgMatches,
    allowed_missing: Vec<String>,
    accepted_keys: Vec<String>,
    limit: Option<Duration>,
    queue: QueueWait,
    report: ChangeReport,
    /// The plan that was last shown and accepted.
    approved: Option<Plan>,
}

struct WrittenSite {
    comparison: Comparison,
    change: AppliedChange,
    hooks: AwaitedHooks,
    bystanders: Bystanders,
}

pub(crate) fn command() -> Command {
    let flags = [
        secrets_option(),
        args::switch("yes", "Do not ask for consent on a terminal."),
        args::switch(
            "force",
            "Take a service from a host although that host has its primary, or healthy instances that it needs.",
        ),
        hosts_option(
            "accept-key",
            "Accept a new key of this host, as after a reinstallation. Can be repeated.",
        ),
        allow_missing_option(),
        show_output_option(),
        args::switch(
            "allow-unrelated",
            "Take a service off all its hosts although this repository lacks the applied commit.",
        ),
    ];
    keys_apply::command()
        .mut_arg("file", |file| file.required(false).help(FILE_HELP))
        .arg(args::switch("dry-run", "Name the command that previews a change.").hide(true))
        .args(flags.map(|flag| flag.help_heading("Options for a site")))
}

/// Applies a site, or else a keys file.
pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    if matches.get_flag("dry-run") {
        return Err(Exit::usage(
            "apply has no --dry-run; use etcdctl plan for a site, or etcdctl diff for a keys file",
        ));
    }

    let path = matches.get_one::<PathBuf>("file");
    if is_keys_file(path) {
        refuse_flags(matches, &SITE_FLAGS, "a site")?;
        return keys_apply::run(global, matches);
    }
    let site_file = choose_site(path, matches)?;
    refuse_flags(
        matches,
        &["no_values", "take_over", "allow-open"],
        "a keys file",
    )?;

    // `--timeout` limits the whole wait, and not each request.
    let mut job = SiteJob::new(&site_file, global, matches)?;
    let global = GlobalOptions {
        timeout: None,
        ..connect_options(global, &job.site.compiled.header)?
    };

    explain_interruptions(global.output);
    let outcome = session::run(&global, async |session| {
        let written = Box::pin(job.write(&session.with_secrecy(true))).await?;
        Box::pin(job.follow(session, &written)).await
    });
    let outcome = outcome.map_err(|exit| name_keys_in_error(job.site.name(), exit));
    job.report.finish(outcome)
}

impl<'a> SiteJob<'a> {
    fn new(
        site_file: &Path,
        global: &GlobalOptions,
        matches: &'a ArgMatches,
    ) -> Result<Self, Exit> {
        let mut checkout = Checkout::read_site(site_file)?;
        let site = read_checked(site_file, checkout.as_mut(), matches)?;
        Ok(Self {
            allowed_missing: site.read_hosts(matches, "allow-missing")?,
            accepted_keys: site.read_hosts(matches, "accept-key")?,
            site,
            checkout,
            matches,
            limit: global.timeout,
            queue: QueueWait::new(matches.get_flag("now"), global.timeout),
            report: ChangeReport::new(global.output),
            approved: None,
        })
    }

    async fn write(&mut self, session: &Session) -> Result<WrittenSite, Exit> {
        let written = loop {
            if let Some(written) = self.try_write(session).await.transpose() {
                break written;
            }
            print_progress(session, "planning again");
        };

        let prefixes = layout::list_prefixes(self.site.name());
        self.queue.leave(session, Api::V2, &prefixes).await;
        written
    }

    /// Plans and writes the site. Returns `None` if the plan must be repeated, because another job went first.
    async fn try_write(&mut self, session: &Session) -> Result<Option<WrittenSite>, Exit> {
        let patience = self.limit.unwrap_or(JOIN_TIMEOUT).min(JOIN_TIMEOUT);
        if let Some(host) = args::text(self.matches, "first") {
            consent::wait_for_first(session, self.site.name(), host, patience).await?;
        }

        let missing = &self.allowed_missing;
        let mut comparison = compare(session, &self.site, missing, patience, &self.queue).await?;
        if let Some(checkout) = &self.checkout
            && !self.matches.get_flag("allow-older")
        {
            checkout
                .annotate_plan(session, &self.site.compiled, &mut comparison)
                .await;
        }
        self.approve(session, &comparison).await?;

        let mut hooks = AwaitedHooks::find_in_site(session, self.site.name()).await?;
        // A hook reports a rewrite of equal values only when it is asked.
        if !comparison.difference.keys.iter().any(KeyDiff::is_rewrite) {
            hooks.spare_current_services();
        }

        let changes = comparison.plan.changes.iter();
        let touched = changes.map(|change| change.service.as_str()).collect();
        let bystanders = Box::pin(Bystanders::find(session, self.site.name(), &touched)).await;

        self.mark_secrets(session, &comparison).await?;
        let write = PendingWrite {
            request: self.to_request(&comparison),
            plan: &comparison.difference,
            // Queue behind all changes of the site, because the plan assumes that hosts have its stored version.
            watched: &comparison.wanted.prefixes,
            own_request: None,
        };

        let sent = write
            .send(session, &mut self.queue, &mut self.report, Exit::from)
            .await?;
        Ok(sent.map(|change| WrittenSite {
            comparison,
            change,
            hooks,
            bystanders,
        }))
    }

    /// Shows the plan if it is new, and fails unless the flags and the operator allow it.
    async fn approve(&mut self, session: &Session, comparison: &Comparison) -> Result<(), Exit> {
        let site = self.site.name();
        let plan = &comparison.plan;
        if !comparison.stored.reads_secrets {
            return Err(Exit::refused(format!(
                "permission denied: applying this site needs the role {}",
                layout::apply_role(site)
            )));
        }
        if !plan.missing_secrets.is_empty() {
            return Err(plan.missing_secrets.clone().into());
        }

        let is_new = !self
            .approved
            .as_ref()
            .is_some_and(|approved| plan.has_effects_of(approved));
        if is_new {
            report_plan(session, site, comparison, &mut self.report)?;
        }
        if self.matches.get_flag("strict") {
            comparison.refuse_warnings()?;
        }
        if comparison.is_empty() {
            return Ok(());
        }

        consent::check_keys(plan, &self.accepted_keys)?;
        if !self.matches.get_flag("force") {
            consent::check_outages(plan)?;
        }
        if let Some(host) = args::text(self.matches, "first") {
            consent::check_first(comparison, host)?;
        }
        if let Some(checkout) = &self.checkout {
            let compiled = &self.site.compiled;
            checkout
                .check_history(session, compiled, comparison, self.matches)
                .await?;
            if !self.matches.get_flag("allow-older") && !self.matches.get_flag("allow-unrelated") {
                checkout.check_divergence(session, compiled).await?;
            }
        }
        if is_new && !self.matches.get_flag("yes") {
            consent::ask(site, comparison, session.output).await?;
        }

        self.approved = Some(plan.clone());
        Ok(())
    }

    /// Marks the secrets before they are written, so that the history never shows them.
    async fn mark_secrets(&self, session: &Session, comparison: &Comparison) -> Result<(), Exit> {
        let prefix = layout::all_secrets_prefix(self.site.name());
        for diff in &comparison.difference.keys {
            let key = diff.key.to_text();
            if key.starts_with(&prefix) {
                session.client.mark_secret(Api::V2, &key).await?;
            }
        }
        Ok(())
    }

    fn to_request(&self, comparison: &Comparison) -> ApplyRequest {
        let mut message = args::text(self.matches, "message")
            .unwrap_or_default()
            .to_owned();
        if self.matches.get_flag("force") {
            message = format!("{message}\n{FORCED_LINE}").trim_start().to_owned();
        }

        ApplyRequest {
            wanted: comparison.wanted.clone(),
            expect: Some(comparison.difference.state.clone()),
            message: match &self.checkout {
                Some(checkout) => checkout.append_to(&message),
                None => message,
            },
            undo_on_failure: comparison.allows_undo(),
            first: args::text(self.matches, "first").map(str::to_owned),
            ..ApplyRequest::default()
        }
    }

    /// Waits until the whole site is in force, and reports each host.
    async fn follow(&mut self, session: &Session, written: &WrittenSite) -> Result<(), Exit> {
        let WrittenSite {
            comparison,
            change,
            hooks,
            bystanders,
        } = written;
        let text = change.id.map(|id| format!("applying change {id}\n"));
        self.report.add(
            "change",
            &text.unwrap_or_default(),
            serde_json::json!(change),
        )?;

        // JSON has the output of commands in several places, so it omits that unless the caller asks.
        let secret_lines = results::list_secret_lines(self.site.name(), comparison);
        let hides_output = session.output == Output::Json
            && !secret_lines.is_empty()
            && !self.matches.get_flag(SHOW_OUTPUT);
        let session = &session.with_masking(secret_lines.clone());
        let file = AppliedFile {
            session: &session.with_secrecy(true),
            wanted: &comparison.wanted,
            plan: &comparison.difference,
            index: change.index,
            is_site: true,
        };
        let mut wait = ChangeWait {
            session: &session.with_secrecy(hides_output),
            hooks,
            verb: self.queue.to_verb(comparison.allows_undo()),
            change,
            file: Some(&file),
            limit: self.limit,
            report: &mut self.report,
        };
        let deadline = self.queue.deadline();
        let following = Box::pin(wait.follow_site(self.site.name(), deadline.clone()));
        let applied = match following.await {
            Ok(applied) => applied,
            Err(mut exit) => {
                let masked = results::mask_output(&exit.message, &secret_lines);
                exit.message = fold_repeats(&masked).join("\n");
                if let Some(id) = change.id {
                    let locating = Box::pin(failure::locate(
                        session,
                        &self.site.compiled,
                        &comparison.plan,
                        hooks,
                        id,
                    ));
                    if let Ok(Some(places)) = tokio::time::timeout(RESPONSE_TIMEOUT, locating).await
                    {
                        exit.message.push_str(&places);
                    }

                    let remaining = self.limit.and(Some(deadline.remaining()));
                    let explaining = Box::pin(bystanders.explain_losses(session, hooks, remaining));
                    if let Some(losses) = explaining.await {
                        exit.message += &format!("\n{losses}");
                    }
                }
                return Err(exit);
            }
        };

        Box::pin(adoption::report_modes(
            session,
            &self.site,
            comparison,
            &mut self.report,
        ))
        .await;
        results::report_hosts(comparison, change.id, &applied.results, &mut self.report)?;
        report_doubts(session, &applied.view, &mut self.report);
        applied.health
    }
}
