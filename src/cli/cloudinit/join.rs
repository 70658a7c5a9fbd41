//! `etcd-cloudinit --join`: adds an already running server to a fleet.
//!
//! A join applies a cloud-config as usual, with two additions:
//!
//! - It refuses a cloud-config that would not take effect on this host.
//! - It saves the cloud-config where `etcd-cloudinit.service` finds it at each boot.

use std::fs;
use std::path::Path;

use oxetcd_base::yaml::report::{Report, Severity};
use oxetcd_system::host::systemd::{PACKAGED_UNIT, ServiceOptions};

use super::embedded;
use super::form::{self, Form};
use super::paths::{self, DOCUMENT};
use super::plan::Plan;
use super::prepare::{EtcdOptions, Outcome, Prepared};

/// The units that must start at each boot.
const BOOT_UNITS: [&str; 2] = ["etcd-cloudinit.service", PACKAGED_UNIT];

/// The reason why `--join` refuses to apply a document on this host.
#[derive(Debug, thiserror::Error)]
pub(super) enum Refusal {
    #[error("the document has no options in coreos.etcd, so it names no cluster to join")]
    NoOptions,
    #[error("etcd would not start with the document; correct the errors above")]
    InvalidOptions,
    #[error(
        "the document has a coreos section both at the top level and in {DOCUMENT}; keep only one of them"
    )]
    TwoSections,
    #[error("{0} is masked, so the next boot would ignore the document; run: systemctl unmask {0}")]
    Masked(&'static str),
    #[error("{variable} in {file} would override the document; remove that line")]
    Overridden { variable: String, file: String },
}

/// Checks that the prepared `user_data` would take effect on the host at `root`, and adds the steps that keep it.
pub(super) fn add_steps(
    root: &Path,
    user_data: &[u8],
    prepared: &mut Prepared,
    report: &Report,
) -> Result<(), Refusal> {
    let Outcome::Plan(plan) = &mut prepared.outcome else {
        return Err(Refusal::NoOptions);
    };
    check(root, &prepared.etcd_options, report)?;
    keep_document(plan, user_data)
}

/// Refuses options with which etcd would not start. Call this only if an operator is there to see the error. At boot,
/// rejecting them is left to the daemon.
pub(super) fn check_options(report: &Report) -> Result<(), Refusal> {
    let findings = report.findings();
    if findings
        .iter()
        .any(|finding| finding.severity == Severity::Error)
    {
        return Err(Refusal::InvalidOptions);
    }
    Ok(())
}

/// Checks that the host can run etcd with `wanted`, the options from the cloud-config. `root` is
/// the root of the host's file system.
fn check(root: &Path, wanted: &EtcdOptions, report: &Report) -> Result<(), Refusal> {
    if wanted.is_empty() {
        return Err(Refusal::NoOptions);
    }

    check_options(report)?;

    if let Some(unit) = BOOT_UNITS.into_iter().find(|unit| is_masked(root, unit)) {
        return Err(Refusal::Masked(unit));
    }

    let service = ServiceOptions::read(root);
    let own_files = [paths::secrets, paths::kept_secrets].map(|to_path| to_path(PACKAGED_UNIT));
    for (variable, file) in &service.files {
        let value = &service.values[variable];
        let is_replaced = own_files.contains(file);
        if !is_replaced && wanted.get(variable).is_some_and(|wanted| wanted != value) {
            return Err(Refusal::Overridden {
                variable: variable.clone(),
                file: file.clone(),
            });
        }
    }
    Ok(())
}

/// Adds steps to `plan` that save the cloud-config from `user_data` on the host, so that every
/// later boot applies it again.
fn keep_document(plan: &mut Plan, user_data: &[u8]) -> Result<(), Refusal> {
    let content = match embedded::extract(user_data) {
        Some(document) if document.has_rival => return Err(Refusal::TwoSections),
        Some(document) => document.content,
        None => user_data.to_vec(),
    };
    let Some(Form::CloudConfig(text)) = form::detect(&content, &mut Report::default()) else {
        return Err(Refusal::NoOptions);
    };

    plan.write_document(&text);
    for unit in BOOT_UNITS {
        plan.enable(unit);
    }
    Ok(())
}

fn is_masked(root: &Path, unit: &str) -> bool {
    let target = fs::read_link(root.join("etc/systemd/system").join(unit));
    target.is_ok_and(|target| target == Path::new("/dev/null"))
}
