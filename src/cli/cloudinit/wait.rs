//! `--wait`: tells a host that is not ready yet from an invalid document, and waits for that host.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use oxetcd_base::yaml::report::{Report, Severity};
use oxetcd_system::host::systemd::PACKAGED_UNIT;
use oxetcd_system::host::{stderr, systemd};

use super::addresses::Kind;
use super::apply::{Error, Host};
use super::existing_files::Existing;
use super::merge::is_localhost;
use super::origins::Origins;
use super::paths::{self, CREDENTIAL_STORE};
use super::prepare::{Context, Prepared, prepare_with};
use super::specifiers::EXAMPLE;

/// The file by which cloud-init records that it has reached the user's scripts, and so has written all files.
const DEFERRED_DONE: &str = "/var/lib/cloud/instance/sem/config_scripts_user";

const PAUSE: Duration = Duration::from_secs(2);

/// Something that the document needs, and that the host may still get.
#[derive(PartialEq, Eq)]
pub(super) enum Need {
    Address(Kind),
    HostName,
    /// A file that cloud-init writes, which happens late with `defer`.
    File(String),
    /// Room on the disk for the file at this path.
    Space(String),
}

impl fmt::Display for Need {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Address(kind) => write!(
                f,
                "${}; if this host will get no such address, set {} in /etc/environment",
                kind.name(),
                kind.variable()
            ),
            Self::HostName => {
                f.write_str("$hostname; if this host will get no name, write one to /etc/hostname")
            }
            Self::File(path) => write!(
                f,
                "cloud-init to write {path}; see cloud-init status --long, or create the file"
            ),
            Self::Space(path) => write!(f, "disk space to write {path}"),
        }
    }
}

impl Need {
    /// Returns what the host lacks for `document`.
    ///
    /// The document needs a value if one of its errors disappears when the host is assumed to have that value.
    pub(super) fn find(document: &[u8], context: &Context, host: &Host<'_>) -> Option<Self> {
        let read_file = |path: &str| host.text(path);
        let (prepared, actual) = try_prepare(document, context, &read_file);
        if let Some(prepared) = prepared {
            // If cloud-init is past its first boot, the operator has moved the file, and may have overridden the option.
            if host.text(DEFERRED_DONE).is_some() {
                return None;
            }
            let is_option =
                |path: &String| prepared.etcd_options.values().any(|value| value == path);
            return find_missing_file(&prepared, host, is_option);
        }

        let assume_credentials = |path: &str| {
            read_file(path).or_else(|| path.starts_with(CREDENTIAL_STORE).then(String::new))
        };
        let (prepared, remaining) =
            try_prepare(document, &assume_all(context), &assume_credentials);
        if prepared.is_none() && has_common_error(&actual, &remaining) {
            return None;
        }

        for (need, assumed) in list_assumptions(context) {
            let (_, remaining) = try_prepare(document, &assumed, &read_file);
            let remaining = remaining.findings();
            let mut findings = actual.findings().into_iter();
            if findings
                .any(|finding| finding.severity == Severity::Error && !remaining.contains(&finding))
            {
                return Some(need);
            }
        }

        let (prepared, _) = try_prepare(document, context, &assume_credentials);
        find_missing_file(&prepared?, host, |path| path.starts_with(CREDENTIAL_STORE))
    }

    /// Returns the need behind a failed step, if a later attempt may succeed.
    pub(super) fn from_error(error: &Error) -> Option<Self> {
        error
            .path_without_space()
            .map(|path| Self::Space(path.to_owned()))
    }
}

fn try_prepare(
    document: &[u8],
    context: &Context,
    read_file: &dyn Fn(&str) -> Option<String>,
) -> (Option<Prepared>, Report) {
    let mut report = Report::default();
    let prepared = prepare_with(
        document,
        context,
        &Origins::default(),
        read_file,
        &|_| Existing::Missing,
        &mut report,
    );
    (prepared, report)
}

/// Returns whether both reports have the same error. Ignores columns, which shift when an address is substituted.
fn has_common_error(first: &Report, second: &Report) -> bool {
    let list_errors = |report: &Report| -> BTreeSet<_> {
        let findings = report.findings().into_iter();
        findings
            .filter(|finding| finding.severity == Severity::Error)
            .map(|finding| (finding.position.line, finding.message.clone()))
            .collect()
    };
    !list_errors(first).is_disjoint(&list_errors(second))
}

/// Returns a context in which the host lacks no value.
fn assume_all(context: &Context) -> Context {
    let mut complete = context.clone();
    while let Some((_, assumed)) = list_assumptions(&complete).pop() {
        complete = assumed;
    }
    complete
}

/// Returns each value that the host lacks, with a context in which the host has it.
fn list_assumptions(context: &Context) -> Vec<(Need, Context)> {
    let mut assumptions = Vec::new();
    for kind in Kind::ALL {
        if context.addresses.get(kind).is_none() {
            let mut assumed = context.clone();
            assumed.addresses.set_example(kind);
            assumptions.push((Need::Address(kind), assumed));
        }
    }

    if context.host.hostname.as_deref().is_none_or(is_localhost) {
        let mut assumed = context.clone();
        assumed.host.hostname = Some(EXAMPLE.to_owned());
        assumptions.push((Need::HostName, assumed));
    }
    assumptions
}

fn find_missing_file(
    prepared: &Prepared,
    host: &Host<'_>,
    is_needed: impl Fn(&String) -> bool,
) -> Option<Need> {
    let mut paths = prepared.foreign_files.iter();
    let path = paths.find(|path| is_needed(path) && host.text(path).is_none())?;
    Some(Need::File(path.clone()))
}

/// The messages that the attempts of one run have printed.
#[derive(Default)]
pub(super) struct Printed(BTreeSet<String>);

impl Printed {
    /// Prints `text` to stderr, unless an earlier attempt has printed it.
    pub(super) fn print_once(&mut self, text: String) {
        if self.0.insert(text.clone()) {
            stderr::print(text);
        }
    }
}

/// A wait in progress.
pub(super) struct Wait {
    need: Need,
    /// The text of etcd's drop-in after the last attempt.
    drop_in: Option<String>,
}

impl Wait {
    /// Begins a wait. The caller holds the lock of `host`.
    pub(super) fn new(need: Need, host: &Host<'_>) -> Self {
        let drop_in = read_drop_in(host);
        Self { need, drop_in }
    }

    /// Returns the file that did not fit on the disk, if that is the reason for the wait.
    pub(super) fn unwritten_path(&self) -> Option<String> {
        match &self.need {
            Need::Space(path) => Some(path.clone()),
            Need::Address(_) | Need::HostName | Need::File(_) => None,
        }
    }

    /// Reports the need if it has changed, and sleeps until the next attempt.
    pub(super) fn pause(&self, previous: Option<&Self>) {
        if previous.is_none_or(|previous| previous.need != self.need) {
            let status = format!("waiting for {}", self.need);
            stderr::line(format_args!("etcd-cloudinit: {status}"));
            systemd::status(&status);
        }
        std::thread::sleep(PAUSE);
    }

    /// Returns whether another run, such as `--join`, has configured etcd since the last attempt.
    pub(super) fn is_superseded(&self, host: &Host<'_>) -> bool {
        let current = read_drop_in(host);
        current.is_some() && current != self.drop_in
    }
}

/// Reads the drop-in with etcd's options, which exists once a run of this boot has configured etcd.
pub(super) fn read_drop_in(host: &Host<'_>) -> Option<String> {
    host.text(&paths::variables(PACKAGED_UNIT))
}
