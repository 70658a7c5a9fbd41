//! Turns a raw cloud-config into a plan: the list of changes to make on the host. This module does
//! no I/O.

use std::collections::{BTreeMap, BTreeSet};

use oxetcd_base::yaml::node::Node;
use oxetcd_base::yaml::report::Report;
use oxetcd_system::host::systemd::PACKAGED_UNIT;

use super::addresses::Addresses;
use super::check;
use super::document::{self, Document, Sections};
use super::existing_files::{self, Existing, Inspect};
use super::footprint::Footprint;
use super::form::{self, Form};
use super::merge::{HostState, Metadata, is_localhost, to_host_name};
use super::origins::{Item, Origins, report_removal};
use super::paths::ENVIRONMENT;
use super::plan::{self, Announcements, Notify, Plan, Step};
use super::{
    default_access, embedded, etc_hosts, expansion, host_addresses, kept_items, specifiers,
    substitute, templates,
};

/// The options and host state needed to turn a document into a plan.
#[derive(Clone, Debug, Default)]
pub struct Context {
    /// The sections of the document that `--sections` selects. The default is all sections.
    pub sections: Sections,
    /// The user who receives the document's top-level SSH keys.
    pub ssh_user: String,
    /// The values for `$private_ipv4` and the other address variables.
    pub addresses: Addresses,
    /// The host's name, accounts and hooks before any change is made.
    pub host: HostState,
    /// The host name and SSH keys that came with the document, for example on a config drive.
    pub metadata: Metadata,
    /// The current content of `/etc/environment`, or `None` if the host's addresses should not be
    /// exported to that file.
    pub environment: Option<String>,
    /// Whether this is the run at boot, during which nobody can correct the document.
    pub is_at_boot: bool,
}

/// The result of parsing and validating a cloud-config: a plan to apply, or nothing to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// There is nothing to apply, because the document is empty and came without metadata.
    Nothing,
    /// The document was accepted. Holds the files to write and the commands to run.
    Plan(Plan),
}

/// The environment variables of `etcd.service`, by name.
pub(super) type EtcdOptions = BTreeMap<String, String>;

/// The plan for a valid cloud-config, with the options that it sets for etcd.
pub(super) struct Prepared {
    pub(super) outcome: Outcome,
    pub(super) etcd_options: EtcdOptions,
    /// The paths of the files that the document leaves to cloud-init.
    pub(super) foreign_files: Vec<String>,
    /// The hooks, announcers and opt-ins that the document sets up.
    pub(super) items: BTreeSet<Item>,
    /// The record of where the host's items come from after this run, or `None` if it has no item.
    pub(super) origin_record: Option<String>,
    /// Whether the document is, or becomes, the one that the host boots with.
    pub(super) is_boot_document: bool,
    /// The items that are left out or applied only in part, each with its reason.
    pub(super) skipped: Vec<String>,
    /// The notes on what the plan keeps and removes, which are true only once it is accepted.
    pub(super) decisions: Report,
    pub(super) footprint: Footprint,
    /// The templates of the hooks. They are checked later, because that starts a process.
    pub(super) templates: Vec<templates::Template>,
    appends_to_environment: bool,
}

impl Prepared {
    /// Adds the exported addresses to a planned append to `/etc/environment`, which is based on the file without them.
    pub(super) fn keep_exported(&mut self, addresses: &Addresses) {
        let Outcome::Plan(plan) = &mut self.outcome else {
            return;
        };

        for step in &mut plan.steps {
            if self.appends_to_environment
                && let Step::Write(file) = step
                && file.path == ENVIRONMENT
                && let Ok(text) = str::from_utf8(&file.content)
            {
                file.content = host_addresses::export(text, addresses).into_bytes();
            }
        }
    }
}

/// Turns a document into a plan. Returns `None`, with an error in `report`, if the document is rejected.
///
/// An item of `write_files` whose effect depends on an existing file is left out, with a warning.
pub fn prepare(bytes: &[u8], context: &Context, report: &mut Report) -> Option<Outcome> {
    prepare_with(
        bytes,
        context,
        &Origins::default(),
        &|_| None,
        &|_| Existing::Unknown,
        report,
    )
    .map(|prepared| prepared.outcome)
}

/// Works like [`prepare`], but uses `read_file` to read the host's credentials and the records of earlier runs, and
/// `inspect` for the files that the document must not replace. `origins` decides which items it may remove.
pub(super) fn prepare_with(
    bytes: &[u8],
    context: &Context,
    origins: &Origins,
    read_file: &dyn Fn(&str) -> Option<String>,
    inspect: Inspect<'_>,
    report: &mut Report,
) -> Option<Prepared> {
    let mut texts = templates::Texts::new();
    let mut document = match form::detect(bytes, report)? {
        Form::CloudConfig(text) => {
            let mut node = substitute::read_nodes(&text, &context.addresses, report)?;
            embedded::lift(
                &mut node,
                &text,
                &context.addresses,
                &context.sections,
                report,
            );
            expansion::check_lists(&node, &context.sections, report)?;
            expand_specifiers(&mut node, context, report)?;
            let mut document = document::parse(&node, &context.sections, report);
            texts = templates::list_texts(&node);
            document.ignored.add_later_documents(&text);
            document
        }
        Form::Empty if context.metadata == Metadata::default() => {
            // Record the origins all the same, so that an upgrade of the package can do that without a change.
            let hooks = &context.host.hooks;
            let kept = kept_items::find(
                &mut Document::default(),
                None,
                hooks,
                origins,
                read_file,
                report,
            );
            return Some(Prepared {
                outcome: Outcome::Nothing,
                etcd_options: EtcdOptions::new(),
                foreign_files: Vec::new(),
                items: BTreeSet::new(),
                origin_record: kept.record,
                is_boot_document: kept.is_boot_document,
                skipped: Vec::new(),
                decisions: Report::default(),
                footprint: Footprint::default(),
                templates: Vec::new(),
                appends_to_environment: false,
            });
        }
        Form::Empty => Document::default(),
    };

    check::drop_faulty_forms(&mut document, &context.host.accounts, report);
    plan::keep_site(&mut document, read_file, report);
    let mut merged = document.merge(&context.metadata, &context.host);
    etc_hosts::add_item(&mut merged, report);
    let mut footprint = Footprint::from_files(&merged.document, &context.sections, origins);
    let extended = existing_files::resolve(&mut merged.document, inspect, report);
    document::secured_files::check_written(&merged.document, read_file, report);
    let may_have_run = |document: &Document| {
        document.etcd.is_worker() || document::secured_files::has_data(document, read_file)
    };
    if context.is_at_boot && may_have_run(&merged.document) {
        check::skip_refused_options(&mut merged.document, &context.host, report);
    }
    let mut wanted = check::announcements(&merged.document, report);
    if merged.document.ignored.announcements && wanted.as_ref().is_some_and(Vec::is_empty) {
        wanted = None;
    }

    // Hide the hooks of other documents from the check, which then leaves them alone like an operator's files.
    let mut host = context.host.clone();
    let mut decisions = Report::default();
    let kept = kept_items::find(
        &mut merged.document,
        wanted.as_deref(),
        &host.hooks,
        origins,
        read_file,
        &mut decisions,
    );
    for hook in &kept.hooks {
        host.hooks.recorded.remove(&hook.name);
    }

    let mut checked = check::check(&merged, &host, &context.ssh_user, report)?;
    default_access::restrict(&mut checked, &host, inspect);
    footprint.complete(&merged.document, &checked);
    let templates = templates::list(&merged.document, &checked, &texts);

    let earlier = &kept_items::list_announced(origins, read_file);
    let announcements = wanted.as_deref().map(|wanted| Announcements {
        wanted,
        earlier,
        kept: &kept.announcers,
        has_separate_directory: host.has_separate_directory,
        read_file,
    });
    report_removals(&checked, announcements.as_ref(), &mut decisions);

    let mut plan = plan::plan_with(
        &checked,
        announcements.as_ref(),
        &host.accounts,
        &host.hooks.recorded,
        &kept.hooks,
    );
    plan.keep_edits(
        &checked,
        &extended,
        &context.host.hooks,
        &context.addresses,
        read_file,
        report,
    );
    plan.keep_hook_modes(&checked, inspect);
    plan.resolve_etcd2_alias(read_file);
    plan.add_hooks_from(&merged.document, read_file, report);
    plan.add_credentials(&merged.document, read_file, report);

    if let Some(announcements) = &announcements {
        plan.remove_obsolete_copies(announcements, read_file);
    }
    if kept.is_boot_document {
        plan.remove_superseded_copies(&checked, &kept.wanted, read_file);
        if !kept.hooks.is_empty() {
            plan.keep_hook_service_running(&merged.document);
        }
    } else {
        plan.outlast_boot(
            &merged.document,
            &checked,
            &kept.wanted,
            announcements.as_ref(),
            read_file,
        );
        plan.skip_oneshot_autostarts(&host.drop_ins, read_file);
        footprint.add_autostarts(&plan);
    }

    if let Some(text) = &context.environment {
        let mut paths = merged.document.list_paths();
        // Do not export the host's addresses to `/etc/environment` if `write_files` replaces that
        // file, because the document takes precedence.
        if !paths.any(|path| path.value == ENVIRONMENT && !extended.contains(&path.value)) {
            write_environment(text, &context.addresses, &mut plan);
        }
    }

    let etcd_options = checked.environments.get(PACKAGED_UNIT).cloned();
    let foreign_files = merged.document.foreign_files.into_iter();
    Some(Prepared {
        outcome: Outcome::Plan(plan),
        appends_to_environment: extended.iter().any(|path| path == ENVIRONMENT),
        foreign_files: foreign_files.map(|path| path.value).collect(),
        etcd_options: etcd_options.unwrap_or_default(),
        items: kept.wanted,
        origin_record: kept.record,
        is_boot_document: kept.is_boot_document,
        skipped: merged.document.ignored.items,
        decisions,
        footprint,
        templates,
    })
}

/// Names each hook and announcer that the host has, and loses with this document.
fn report_removals(
    checked: &check::Checked,
    announcements: Option<&Announcements<'_>>,
    report: &mut Report,
) {
    for hook in checked.hooks.iter().flat_map(|hooks| &hooks.remove) {
        report_removal(&Item::Hook(hook.name.clone()), report);
    }
    for name in announcements
        .into_iter()
        .flat_map(Announcements::list_removed)
    {
        report_removal(&Item::Announcer(name.clone()), report);
    }
}

fn expand_specifiers(node: &mut Node, context: &Context, report: &mut Report) -> Option<()> {
    let Context {
        sections,
        host,
        metadata,
        ..
    } = context;
    let chosen = if sections.has_top("hostname") {
        node.get("hostname").and_then(Node::scalar)
    } else {
        None
    };
    let chosen = chosen.or(metadata.hostname.as_deref());
    let hostname = chosen.map(to_host_name).or_else(|| host.hostname.clone());
    let hostname = hostname.filter(|name| !is_localhost(name));

    if sections.has_top("coreos") {
        expansion::check_host_names(node, hostname.as_deref().unwrap_or_default(), report)?;
        specifiers::expand(
            node,
            hostname.as_deref(),
            host.machine_id.as_deref(),
            report,
        );
    }
    Some(())
}

fn write_environment(text: &str, addresses: &Addresses, plan: &mut Plan) {
    let mut current = String::from(text);
    for step in &plan.steps {
        if let Step::Write(file) = step
            && file.path == ENVIRONMENT
        {
            current = String::from_utf8_lossy(&file.content).into_owned();
        }
    }

    let merged = plan::merge_environment(&current, addresses);
    if merged == current {
        return;
    }

    plan.steps.retain(|step| !step.writes(ENVIRONMENT));
    plan.write(String::from(ENVIRONMENT), merged, Notify::Nothing);
}
