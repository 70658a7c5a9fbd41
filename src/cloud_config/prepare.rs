//! From the bytes of a document to a plan, without IO.

use std::collections::BTreeMap;

use super::addresses::Addresses;
use super::check::{self, MODE};
use super::document::{self, Document, Sections};
use super::form::{self, Form};
use super::merge::{HostState, Metadata, is_localhost, to_host_name};
use super::node::Node;
use super::paths::{ANNOUNCE_RECORD, ENVIRONMENT};
use super::plan::{self, Announcements, File, Notify, Plan, Step};
use super::report::Report;
use super::{embedded, specifiers, substitute};
use crate::host::systemd::PACKAGED_UNIT;

/// The input besides the document itself.
#[derive(Clone, Debug, Default)]
pub struct Context {
    /// The sections to apply.
    pub sections: Sections,
    /// The user who gets the keys at the top level of the document.
    pub ssh_user: String,
    /// The addresses of the host.
    pub addresses: Addresses,
    /// The state of the host.
    pub host: HostState,
    /// Metadata from the source of the document.
    pub metadata: Metadata,
    /// The text of `/etc/environment` if the addresses are to be written there.
    pub environment: Option<String>,
}

/// The result of preparing a document.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// There is nothing to apply: the document is empty, or for another tool.
    Nothing,
    /// The plan to apply.
    Plan(Plan),
}

/// The environment variables of `etcd.service`, by name.
pub(super) type EtcdOptions = BTreeMap<String, String>;

/// An accepted document.
pub(super) struct Prepared {
    pub(super) outcome: Outcome,
    pub(super) etcd_options: EtcdOptions,
}

/// Makes a plan of a document. `None`, with an error in the report, if the document is rejected.
pub fn prepare(bytes: &[u8], context: &Context, report: &mut Report) -> Option<Outcome> {
    prepare_with(bytes, context, &|_| None, report).map(|prepared| prepared.outcome)
}

/// Does the same as [`prepare`], on a host whose records and credentials `read_file` returns by their paths.
pub(super) fn prepare_with(
    bytes: &[u8],
    context: &Context,
    read_file: &dyn Fn(&str) -> Option<String>,
    report: &mut Report,
) -> Option<Prepared> {
    let document = match form::detect(bytes, report)? {
        Form::CloudConfig(text) => {
            let mut node = substitute::read_nodes(&text, &context.addresses, report)?;
            embedded::lift(
                &mut node,
                &text,
                &context.addresses,
                &context.sections,
                report,
            );
            expand_specifiers(&mut node, context, report);
            document::parse(&node, &context.sections, report)
        }
        Form::Empty if context.metadata == Metadata::default() => {
            return Some(Prepared {
                outcome: Outcome::Nothing,
                etcd_options: EtcdOptions::new(),
            });
        }
        Form::Empty => Document::default(),
    };
    let merged = document.merge(&context.metadata, &context.host);
    document::secured_files::check_written(&merged.document, read_file, report);
    let wanted = check::announcements(&merged.document, report);
    let checked = check::check(&merged, &context.host, &context.ssh_user, report)?;
    let announced = read_file(ANNOUNCE_RECORD).unwrap_or_default();
    let names = announced
        .lines()
        .filter(|name| check::is_service_name(name));
    let earlier = &names.map(String::from).collect();
    let announcements = wanted
        .as_deref()
        .map(|wanted| Announcements { wanted, earlier });
    let mut plan = plan::plan_with(
        &checked,
        announcements.as_ref(),
        &context.host.accounts,
        &context.host.hooks.recorded,
    );
    plan.keep_edits(
        &checked,
        &context.host.hooks,
        &context.addresses,
        read_file,
        report,
    );
    plan.add_hooks_from(&merged.document, read_file, report);
    plan.add_credentials(&merged.document, read_file, report);
    if let Some(text) = &context.environment {
        let files = &merged.document.write_files;
        let mut paths = files.iter().filter_map(|file| file.path.as_ref());
        // A document that writes this file overrides the addresses.
        if !paths.any(|path| path.value == ENVIRONMENT) {
            write_environment(text, &context.addresses, &mut plan);
        }
    }

    let etcd_options = checked.environments.get(PACKAGED_UNIT).cloned();
    Some(Prepared {
        outcome: Outcome::Plan(plan),
        etcd_options: etcd_options.unwrap_or_default(),
    })
}

fn expand_specifiers(node: &mut Node, context: &Context, report: &mut Report) {
    let Context {
        sections,
        host,
        metadata,
        ..
    } = context;
    let chosen = node.get("hostname").and_then(Node::scalar);
    let chosen = chosen
        .filter(|_| sections.has_top("hostname"))
        .or(metadata.hostname.as_deref());
    let hostname = chosen.map(to_host_name).or_else(|| host.hostname.clone());
    let hostname = hostname.filter(|name| !is_localhost(name));
    if sections.has_top("coreos") {
        specifiers::expand(
            node,
            hostname.as_deref(),
            host.machine_id.as_deref(),
            report,
        );
    }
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
    plan.steps
        .retain(|step| !matches!(step, Step::Write(file) if file.path == ENVIRONMENT));
    plan.steps.push(Step::Write(File {
        path: String::from(ENVIRONMENT),
        content: merged.into_bytes(),
        mode: MODE,
        owner: None,
        notify: Notify::Nothing,
    }));
}
