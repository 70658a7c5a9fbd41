//! Runs `etcd-cloudinit`: loads, validates and applies the cloud-config.

use std::ffi::OsString;
use std::fmt::Display;
use std::io::Write;
use std::path::Path;
use std::process::ExitCode;

use clap::error::ErrorKind;

use oxetcd_base::yaml::report::{Report, escape_controls};
use oxetcd_hookfile::schema::locations::explain_unread;
use oxetcd_system::config::{argv, summary};
use oxetcd_system::host::systemd::PACKAGED_UNIT;
use oxetcd_system::host::{exit, stderr, systemd};

use super::addresses::{Addresses, Kind};
use super::apply::{Error, Host};
use super::arguments::{Options, summarize};
use super::boot_document::{self, BootDocument};
use super::comparison::{self, Comparison, Loss};
use super::document::describe_document;
use super::embedded;
use super::existing_files::Existing;
use super::host_addresses;
use super::interfaces;
use super::join;
use super::lost_settings::LostSettings;
use super::merge::HostState;
use super::origins::{Origin, Origins, report_removal};
use super::paths::{self, ENVIRONMENT, ORIGIN_RECORD, USER_DATA_COPY};
use super::plan::{Plan, Step, has_package};
use super::prepare::{Context, EtcdOptions, Outcome, Prepared, prepare_with};
use super::sources::{Loaded, Source};
use super::specifiers::EXAMPLE;
use super::templates;
use super::unselected;
use super::user_data_copy;
use super::wait::{self, Need, Printed, Wait};

pub use super::arguments::command;

/// The exit status if the document was rejected, or if applying it failed before etcd's options
/// were written.
const REJECTED: u8 = 1;

/// The exit status if the document was only partly applied. This status does not prevent etcd from starting.
const INCOMPLETE: u8 = 3;

const USAGE: u8 = 2;

/// Runs `etcd-cloudinit`. The first item of `arguments` is the program's name.
pub fn run(arguments: impl IntoIterator<Item = OsString>) -> ExitCode {
    let arguments = Vec::from_iter(arguments);
    let wants_summary = summary::is_requested(arguments.clone());
    let mut command = command();
    command.build();
    let arguments = match argv::normalize(&command, arguments) {
        Ok(arguments) => arguments,
        Err(error) => return fail(&error.to_string(), USAGE),
    };

    match command.try_get_matches_from(arguments) {
        Ok(matches) if matches.get_flag("schema") => {
            exit::print(&format!("{:#}\n", describe_document()))
        }
        Ok(matches) => match Options::new(&matches) {
            Ok(options) => options.run(),
            Err(error) => fail(&error.to_string(), USAGE),
        },
        Err(error) if wants_summary && error.kind() == ErrorKind::DisplayHelp => {
            exit::print(&summarize())
        }
        Err(error) => {
            let is_help = matches!(
                error.kind(),
                ErrorKind::DisplayHelp | ErrorKind::DisplayVersion
            );
            // Ignore print errors, because the reader may have closed the pipe.
            let _ = error.print();
            if is_help {
                ExitCode::SUCCESS
            } else {
                ExitCode::from(USAGE)
            }
        }
    }
}

fn fail(message: &str, status: u8) -> ExitCode {
    stderr::line(format_args!("etcd-cloudinit: {message}"));
    ExitCode::from(status)
}

impl Options {
    fn run(&self) -> ExitCode {
        let mut previous = None;
        let mut printed = Printed::default();
        loop {
            match self.attempt(previous.as_ref(), &mut printed) {
                Ok(status) => {
                    if previous.is_some() {
                        systemd::status("");
                    }
                    return status;
                }
                Err(wait) => {
                    wait.pause(previous.as_ref());
                    previous = Some(wait);
                }
            }
        }
    }

    /// Loads the document and acts on it. Returns the exit status, or else what to wait for.
    fn attempt(&self, previous: Option<&Wait>, printed: &mut Printed) -> Result<ExitCode, Wait> {
        let mut loaded = match self.source.load(&self.root) {
            Ok(loaded) => loaded,
            Err(error) => return Ok(fail(&error.to_string(), REJECTED)),
        };
        if self.keeps_copy(&loaded) {
            user_data_copy::restore(&self.root, &mut loaded, previous.is_some());
        }

        let mut out = std::io::stdout();
        let mut host = Host::new(&self.root, self.dry_run, &mut out);
        host.is_by_hand = !self.wait && !host.is_part_of_boot();
        host.retried_path = previous.and_then(Wait::unwritten_path);

        let lost = LostSettings::find(&loaded.parts, loaded.bytes.as_deref().unwrap_or_default());
        if self.sections.has_top("coreos")
            && let Some(description) = lost.describe()
        {
            if self.validate || lost.endangers_etcd() && !self.has_booted_with(&loaded) {
                let message = format!("{} lacks {description}", loaded.name);
                return Ok(fail(&message, REJECTED));
            }
            if loaded.bytes.is_none() {
                return Ok(fail(&format!("skipped {description}"), INCOMPLETE));
            }
            host.add_skipped(vec![description]);
        }

        let Some(bytes) = &loaded.bytes else {
            if self.keeps_copy(&loaded) {
                user_data_copy::update(&host, None);
            }
            stderr::line(format_args!(
                "etcd-cloudinit: {}: no cloud-config, nothing to apply",
                loaded.name
            ));
            return Ok(ExitCode::SUCCESS);
        };
        if self.validate {
            return Ok(self.check(&loaded, bytes));
        }

        if let Err(error) = host.lock() {
            return Ok(fail(&error.to_string(), REJECTED));
        }
        if previous.is_some_and(|wait| wait.is_superseded(&host)) {
            stderr::line(format_args!(
                "etcd-cloudinit: another run has configured etcd; nothing to apply"
            ));
            return Ok(ExitCode::SUCCESS);
        }

        // Do not begin to wait on a configured host, because that would block each restart of etcd.
        let may_wait = previous.is_some() || self.wait && wait::read_drop_in(&host).is_none();
        self.apply(&mut host, &loaded, bytes, may_wait, printed)
            .map_err(|need| Wait::new(need, &host))
    }

    /// Returns whether etcd has already run with this user-data. It must then start again, whatever the user-data has lost.
    fn has_booted_with(&self, loaded: &Loaded) -> bool {
        let copy = std::fs::read(paths::below(&self.root, USER_DATA_COPY)).ok();
        let is_changed = loaded.shared && copy.is_some() && copy != loaded.bytes;
        let directory = comparison::find_data_directory(&self.root);
        let has_started = comparison::has_started(&self.root, &directory);
        !is_changed && (has_started || copy.is_some())
    }

    /// Returns whether this run applies cloud-init's user-data at boot.
    fn keeps_copy(&self, loaded: &Loaded) -> bool {
        self.wait && loaded.shared
    }

    /// Applies the document. Returns the exit status, or, only with `may_wait`, what the host still lacks.
    fn apply(
        &self,
        host: &mut Host<'_>,
        loaded: &Loaded,
        bytes: &[u8],
        may_wait: bool,
        printed: &mut Printed,
    ) -> Result<ExitCode, Need> {
        let mut report = Report::default();
        let mut log = String::new();
        let context = self.context(host, loaded, may_wait, &mut log, &mut report);
        if may_wait && let Some(need) = Need::find(bytes, &context, host) {
            return Err(need);
        }
        if host.is_unprivileged_preview() {
            log += "etcd-cloudinit: without root, files that you cannot read count as missing\n";
        }

        let read_file = |path: &str| host.text(path);
        let origins = Origins::new(
            self.origin(),
            &read_file(ORIGIN_RECORD).unwrap_or_default(),
            BootDocument::read(&self.root).list_items(&context.host),
        );
        let prepared = prepare_with(
            bytes,
            &context,
            &origins,
            &read_file,
            &|path| host.inspect(path),
            &mut report,
        );
        if let Some(prepared) = &prepared {
            templates::check(&prepared.templates, &mut report);
        }
        if self.wait && !loaded.shared {
            unselected::report(bytes, &self.sections, &mut report);
        }
        printed.print_once(log + &report.to_text(&loaded.name));
        let Some(mut prepared) = prepared else {
            let message = format!("{} was rejected; nothing was changed", loaded.name);
            return Ok(fail(&message, REJECTED));
        };
        if self.is_join
            && let Err(refusal) = join::add_steps(&self.root, bytes, &mut prepared, &report)
        {
            return Ok(self.refuse(&[refusal]));
        }

        let unread = self.list_unread_files(&prepared.outcome);
        if let Outcome::Plan(plan) = &prepared.outcome
            && self.is_attended(host)
        {
            if !unread.is_empty() {
                return Ok(self.refuse(&unread));
            }

            let losses = self.list_losses(host, loaded, &context.host, &prepared, plan);
            if !losses.is_empty() {
                return Ok(self.refuse(&losses));
            }

            // Without the package, the options may be meant for another etcd, as they were for CoreOS's program.
            if has_package(&read_file)
                && let Err(refusal) = join::check_options(&report)
            {
                return Ok(self.refuse(&[refusal]));
            }
        }

        for name in comparison::list_dropped_options(&self.root, &prepared.etcd_options) {
            report_removal(&format_args!("the option {name}"), &mut prepared.decisions);
        }
        printed.print_once(prepared.decisions.to_text(&loaded.name));

        // Save the origins first, because they may follow from a kept document that this run replaces.
        save_origins(host, &prepared, printed);
        host.add_skipped(std::mem::take(&mut prepared.skipped));
        host.add_skipped(unread);
        if let Outcome::Plan(plan) = &prepared.outcome
            && self.is_join
        {
            host.footprint = prepared.footprint;
            return Ok(self.join(host, plan));
        }

        if let Outcome::Plan(plan) = &mut prepared.outcome
            && loaded.shared
            && let Some(document) = embedded::extract(bytes)
        {
            plan.update_copy(&String::from_utf8_lossy(&document.content), &|path| {
                host.text(path)
            });
        }
        if self.export_addresses {
            export_addresses(host, &context.addresses, printed);
            prepared.keep_exported(&context.addresses);
        }

        let Outcome::Plan(plan) = prepared.outcome else {
            return Ok(ExitCode::SUCCESS);
        };
        // A member must start on a full disk, even if its hooks are outdated.
        host.may_skip_hooks = self.wait && self.has_member(&prepared.etcd_options);
        host.footprint = prepared.footprint;
        let applied = host.apply(&plan);
        if may_wait && let Some(need) = applied.as_ref().err().and_then(Need::from_error) {
            return Err(need);
        }

        if self.keeps_copy(loaded) && matches!(applied, Ok(()) | Err(Error::Incomplete(_))) {
            user_data_copy::update(host, Some(bytes));
        }
        Ok(to_exit_code(applied))
    }

    /// Returns whether the host has a member's data, in the directory of the document's `options` or in the present one.
    fn has_member(&self, options: &EtcdOptions) -> bool {
        comparison::has_member(&self.root, comparison::get_data_directory(options))
            || comparison::has_member(&self.root, &comparison::find_data_directory(&self.root))
    }

    fn origin(&self) -> Origin {
        if self.is_join {
            return Origin::Boot;
        }
        boot_document::find_origin(&self.source, &self.root)
    }

    /// Returns whether somebody is there to answer a refusal, which is not so at boot.
    fn is_attended(&self, host: &Host<'_>) -> bool {
        let has_argument = matches!(self.source, Source::File(_) | Source::Url(_));
        let is_by_hand = has_argument || host.has_terminal();
        self.is_join || is_by_hand && !host.is_part_of_boot()
    }

    /// Describes each planned file that would have no effect, because it is in the directory that this host does not use.
    fn list_unread_files(&self, outcome: &Outcome) -> Vec<String> {
        let Outcome::Plan(plan) = outcome else {
            return Vec::new();
        };

        let mut unread = Vec::new();
        for step in &plan.steps {
            if let Step::Write(file) = step
                && let Some(reason) = explain_unread(&self.root, Path::new(&file.path))
            {
                unread.push(format!("{}: {reason}", file.path));
            }
        }
        unread
    }

    /// Lists what the host would lose through `plan`.
    fn list_losses(
        &self,
        host: &Host<'_>,
        loaded: &Loaded,
        state: &HostState,
        prepared: &Prepared,
        plan: &Plan,
    ) -> Vec<Loss> {
        let mut losses = Vec::new();
        for step in &plan.steps {
            if let Step::Keys(holder) = step {
                losses.extend(host.find_lockout(holder).map(Loss::Account));
            }
        }

        // The packaged unit always detects the addresses.
        let (log, report) = (&mut String::new(), &mut Report::default());
        let boot_addresses =
            host_addresses::choose(host, &self.root, loaded, &interfaces::list(), log, report);
        let comparison = Comparison {
            root: &self.root,
            host: state,
            boot_addresses,
            origin_record: prepared.origin_record.as_deref().unwrap_or_default(),
            is_boot_document: prepared.is_boot_document,
            plan,
            is_join: self.is_join,
            may_change_site: self.may_change_site,
        };
        losses.extend(comparison.list_losses());

        if host.is_unprivileged_preview() && losses.iter().any(Loss::is_unreadable_data) {
            stderr::line(format_args!(
                "etcd-cloudinit: warning: only root can check whether this host would lose its keys"
            ));
            losses.retain(|loss| !loss.is_unreadable_data());
        }
        losses
    }

    /// Prints each reason why nothing is changed, and returns the exit status.
    fn refuse(&self, reasons: &[impl Display]) -> ExitCode {
        let verb = if self.is_join {
            "join"
        } else {
            "apply the document"
        };
        for reason in reasons {
            let reason = escape_controls(&reason.to_string());
            stderr::line(format_args!(
                "etcd-cloudinit: cannot {verb}, and nothing was changed: {reason}"
            ));
        }
        ExitCode::from(REJECTED)
    }

    /// Applies the plan of a join, and starts etcd without waiting for the cluster.
    fn join(&self, host: &mut Host<'_>, plan: &Plan) -> ExitCode {
        let applied = host.apply(plan);
        if !matches!(applied, Ok(()) | Err(Error::Incomplete(_))) {
            return to_exit_code(applied);
        }

        let started = host.ensure_started(PACKAGED_UNIT);
        if started.is_ok() && !self.dry_run {
            stderr::line(format_args!(
                "etcd-cloudinit: the document is applied and kept. This command does not wait for the cluster; \
                 'systemctl status etcd' shows whether the host has joined."
            ));
        }
        to_exit_code(started.and(applied))
    }

    /// Prints the findings of `--validate`.
    fn check(&self, loaded: &Loaded, bytes: &[u8]) -> ExitCode {
        // Use an example host name and addresses, because the document may be meant for another host.
        let mut context = Context {
            sections: self.sections.clone(),
            ssh_user: self.ssh_user.clone(),
            host: HostState {
                hostname: Some(String::from(EXAMPLE)),
                machine_id: Some(String::from(EXAMPLE)),
                ..HostState::default()
            },
            metadata: loaded.metadata.clone(),
            ..Context::default()
        };
        for kind in Kind::ALL {
            context.addresses.set_example(kind);
        }

        let mut report = Report::default();
        let prepared = prepare_with(
            bytes,
            &context,
            &Origins::default(),
            &|_| None,
            &|_| Existing::Missing,
            &mut report,
        );
        if let Some(prepared) = prepared {
            templates::check(&prepared.templates, &mut report);
        }
        self.print(&loaded.name, &report)
    }

    fn context(
        &self,
        host: &Host<'_>,
        loaded: &Loaded,
        may_wait: bool,
        log: &mut String,
        report: &mut Report,
    ) -> Context {
        let mut detected = if self.detect_addresses {
            interfaces::list()
        } else {
            Vec::new()
        };
        if may_wait && !interfaces::has_network(&detected) {
            detected.clear();
        }

        Context {
            sections: self.sections.clone(),
            ssh_user: self.ssh_user.clone(),
            addresses: host_addresses::choose(host, &self.root, loaded, &detected, log, report),
            host: host.state(),
            metadata: loaded.metadata.clone(),
            environment: self
                .write_environment
                .then(|| host.text(ENVIRONMENT).unwrap_or_default()),
            is_at_boot: self.wait,
        }
    }

    fn print(&self, name: &str, report: &Report) -> ExitCode {
        let text = if self.json {
            format!("{}\n", report.to_json(name))
        } else {
            report.to_text(name)
        };

        let printed = std::io::stdout().write_all(text.as_bytes());
        if report.is_clean() && printed.is_ok() {
            ExitCode::SUCCESS
        } else {
            ExitCode::from(REJECTED)
        }
    }
}

/// Records where the host's items come from. A failure only causes a warning, so that etcd still starts on a full disk.
fn save_origins(host: &Host<'_>, prepared: &Prepared, printed: &mut Printed) {
    let record = prepared.origin_record.as_deref().map(str::as_bytes);
    if let Err(error) = host.set_private_file(ORIGIN_RECORD, record) {
        printed.print_once(format!(
            "etcd-cloudinit: warning: cannot update {ORIGIN_RECORD}: {error}\n"
        ));
    }
}

fn to_exit_code(applied: Result<(), Error>) -> ExitCode {
    match applied {
        Ok(()) => ExitCode::SUCCESS,
        Err(error @ Error::Incomplete(_)) => fail(&error.to_string(), INCOMPLETE),
        Err(error) => fail(&error.to_string(), REJECTED),
    }
}

/// Exports the addresses to `/etc/environment`. If that fails, for example on a read-only `/etc`,
/// only prints a warning, so that etcd still starts.
fn export_addresses(host: &mut Host<'_>, addresses: &Addresses, printed: &mut Printed) {
    if let Err(error) = host.edit(ENVIRONMENT, |text| host_addresses::export(text, addresses)) {
        printed.print_once(format!(
            "etcd-cloudinit: warning: cannot write the addresses to {ENVIRONMENT}: {error}\n"
        ));
    }
}
