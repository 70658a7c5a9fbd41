//! Loads the keys file (the desired keys and values) for `diff` and `apply`, and shows how it
//! differs from the cluster.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::{Args, ValueHint};
use serde_json::{Value, json};

use oxetcd_base::access::site_layout::FILE_LABEL;
use oxetcd_base::api::Api;
use oxetcd_base::util::plural::counted;
use oxetcd_client::HistoryError;
use oxetcd_fleet::history::{ChangeRefusal, KeyDiff, PlannedChange, WantedKeys};
use oxetcd_fleet::hook_keys::HookGroup;
use oxetcd_site::find_site_file;
use oxetcd_site::keys_file::KeysFile;
use oxetcd_system::host::stderr;

use super::checkout::ALLOW_OLDER_HELP;
use super::file_checkout::{FileCheckout, OlderCheckout};
use super::key_write::{KeyWrite, WriteRequest};
use crate::frame::mode::Mode;
use crate::frame::session::Session;
use crate::frame::terminal::diff::{DiffValues, format_key_diff, to_safe_line};
use crate::wait::change::report::ChangeReport;
use crate::wait::explain::to_line;
use crate::{Exit, GlobalOptions};

#[derive(Args)]
pub(super) struct KeysFileFlags {
    #[arg(value_name = "FILE", value_hint = ValueHint::FilePath, help = "Keys file in YAML or JSON; - for stdin.")]
    file: PathBuf,
    #[arg(
        long,
        help = "Print the keys without their values, which may be secret. Also hides the output of a failed hook, and the request bodies of --debug."
    )]
    no_values: bool,
    #[arg(long, help = "Refuse a change that has warnings, with exit status 4.")]
    strict: bool,
    #[arg(id = "allow-older", long = "allow-older", help = ALLOW_OLDER_HELP)]
    allow_older: bool,
}

pub(super) struct LoadedKeys<'a> {
    /// The origin of the keys, unless a command has given them.
    source: Option<SourceFile<'a>>,
    command: Option<CommandWrite<'a>>,
    pub(crate) wanted: WantedKeys,
    /// Whether the user lets the file remove keys from prefixes that it does not own yet.
    pub(super) takes_over: bool,
    /// Whether the user accepts that other hosts can read the secrets without credentials.
    pub(super) allows_open: bool,
    /// The host that tries the change first.
    pub(super) first: Option<String>,
}

/// The write of a command such as `set` or `rm`.
#[derive(Clone, Copy)]
struct CommandWrite<'a> {
    write: &'a KeyWrite<'a>,
    /// Whether the command has `--secret`.
    is_secret: bool,
}

struct SourceFile<'a> {
    flags: &'a KeysFileFlags,
    file: KeysFile,
    checkout: Option<FileCheckout>,
}

impl KeysFileFlags {
    /// Parses the keys file and prints its warnings, without contacting the cluster.
    pub(super) fn load(&self, global: &GlobalOptions) -> Result<LoadedKeys<'_>, Exit> {
        if self.file.is_dir() {
            let cause = if find_site_file(&self.file).is_some() {
                "this is a site; use etcdctl plan to see what would change"
            } else {
                "this directory is not a site; name a keys file or a site file, or run etcdctl init"
            };
            return Err(Exit::usage(locate(&self.file, None, cause)));
        }

        let file = KeysFile::read(&self.file)
            .map_err(|error| Exit::usage(locate(&self.file, error.line, &error.to_string())))?;

        if file.api.is_none() && global.mode == Mode::Etcd {
            let text = "without `api:` these are v2 keys, which etcdctl get does not show here; add `api: v3` or `api: v2`";
            stderr::line(format_args!("warning: {}", locate(&self.file, None, text)));
        }
        for (line, text) in file.list_warnings() {
            let warning = locate(&self.file, Some(line), &text);
            stderr::line(format_args!("warning: {warning}"));
        }

        Ok(LoadedKeys {
            wanted: file.to_wanted(),
            command: None,
            source: Some(SourceFile {
                flags: self,
                checkout: FileCheckout::read(&file)?,
                file,
            }),
            takes_over: false,
            allows_open: false,
            first: None,
        })
    }
}

impl<'a> LoadedKeys<'a> {
    pub(super) fn of_command(wanted: WantedKeys, write: &'a KeyWrite<'a>, is_secret: bool) -> Self {
        Self {
            source: None,
            command: Some(CommandWrite { write, is_secret }),
            wanted,
            takes_over: false,
            allows_open: false,
            first: None,
        }
    }

    pub(super) fn is_file(&self) -> bool {
        self.source.is_some()
    }

    /// Returns the request that is sent in place of an apply.
    pub(super) fn find_own_request(&self) -> Option<&'a dyn WriteRequest> {
        self.command?.write.request
    }

    /// Returns whether the change marks its keys as secret.
    pub(super) fn is_secret(&self) -> bool {
        self.has_source_with(|source| source.file.is_secret)
            || self.command.is_some_and(|command| command.is_secret)
    }

    /// Marks the keys of a command with `--secret`. The apply of a keys file marks its prefixes by itself.
    pub(super) async fn mark_secrets(&self, session: &Session) -> Result<(), Exit> {
        match self.command {
            Some(command) if command.is_secret => command.write.mark_secrets(session).await,
            Some(_) | None => Ok(()),
        }
    }

    pub(super) fn hides_values(&self) -> bool {
        self.has_source_with(|source| source.flags.no_values) || self.is_secret()
    }

    pub(super) fn is_strict(&self) -> bool {
        self.has_source_with(|source| source.flags.strict)
    }

    fn has_source_with(&self, property: impl Fn(&SourceFile<'_>) -> bool) -> bool {
        self.source.as_ref().is_some_and(property)
    }

    fn find_checkout(&self) -> Option<&FileCheckout> {
        self.source.as_ref()?.checkout.as_ref()
    }

    /// Returns the message of the change, with the commit of the keys file.
    pub(super) fn add_commit(&self, message: &str) -> String {
        match self.find_checkout() {
            Some(found) => found.checkout.append_to(message),
            None => message.to_owned(),
        }
    }

    /// Fails if `plan` would take back the changes of a commit that the checkout of the keys file lacks.
    pub(super) async fn check_commit(
        &self,
        session: &Session,
        plan: &PlannedChange,
        older: OlderCheckout,
    ) -> Result<(), Exit> {
        let is_allowed = self.has_source_with(|source| source.flags.allow_older);
        match self.find_checkout() {
            Some(found) if !is_allowed && !plan.keys.is_empty() => {
                Box::pin(found.check_commit(session, &self.wanted, older)).await
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Returns whether the file or its diff had a warning: of a hidden key, its checkout, a dropped prefix, or a
    /// key of another file.
    pub(super) fn has_warnings(&self, plan: &PlannedChange) -> bool {
        let takes_key = |diff: &KeyDiff| diff.other_file.is_some() && !diff.is_rewrite();
        self.has_source_with(|source| !source.file.list_warnings().is_empty())
            || self.find_checkout().is_some_and(FileCheckout::has_faults)
            || !plan.dropped_prefixes.is_empty()
            || plan.keys.iter().any(takes_key)
    }

    /// Returns the file and the line in which the user has written `key`, or a line of its value.
    pub(super) fn find_source(&self, key: &str, line: Option<usize>) -> Option<(PathBuf, usize)> {
        let SourceFile { flags, file, .. } = self.source.as_ref()?;
        file.find_source(&flags.file, key, line)
    }

    /// Computes the change that the keys file would make, and describes it in `report`. The
    /// description lists the changed keys, and the prefixes that the file no longer contains. Also
    /// returns the prefixes of that keyspace from which hosts take hooks.
    pub(super) async fn plan(
        &mut self,
        session: &Session,
        report: &mut ChangeReport,
    ) -> Result<(PlannedChange, Vec<HookGroup>), Exit> {
        // Compare the keys before making any other request. `compare` retries during a leader
        // election, and gives the clearest error if the cluster refuses the change.
        let own_request = self.command.zip(self.find_own_request());
        let mut plan = match own_request {
            Some((command, request)) => {
                Box::pin(command.write.plan(session, request, &mut self.wanted)).await?
            }
            None => (self.compare(session).await).map_err(|error| self.explain(error))?,
        };

        let mut groups = session.client.fetch_hook_groups().await?;
        groups.retain(|group| group.api == self.wanted.api);
        self.wanted.hook_prefixes = list_trusted_prefixes(&groups, &self.wanted);
        // If the file defines hooks, compute the plan again. With `hook_prefixes` set, the plan can
        // also rewrite unchanged hook definitions, to give them the authenticated author that hosts
        // require.
        if !self.wanted.hook_prefixes.is_empty() && own_request.is_none() {
            plan = self
                .compare(session)
                .await
                .map_err(|error| self.explain(error))?;
        }

        if let Some(checkout) = self.find_checkout() {
            checkout.check_files(&plan)?;
        }

        let no_values = self.hides_values() || plan.is_secret;
        let json = plan.keys.iter().map(|diff| to_json(diff, no_values));
        let warnings = match self.source {
            Some(_) => format_takeovers(&plan),
            None => format_departure(&plan),
        };
        let text = format_plan(&plan, no_values) + &warnings;
        report.add("keys", &text, json.collect())?;

        let dropped = &plan.dropped_prefixes;
        if !dropped.is_empty() {
            let text: String = dropped
                .iter()
                .map(|label| format_dropped_warning(&self.wanted, label))
                .collect();
            report.add("droppedPrefixes", &text, json!(dropped))?;
        }

        Ok((plan, groups))
    }

    async fn compare(&self, session: &Session) -> Result<PlannedChange, HistoryError> {
        // `--debug` logs request and response bodies, which could reveal secrets. Send the request
        // without that logging first, to learn whether the keys are marked as secret.
        if session.prints_bodies() {
            let masked = session.with_secrecy(true);
            let plan = masked.client.diff_keys(&self.wanted).await?;
            if plan.is_secret {
                return Ok(plan);
            }
        }

        session.client.diff_keys(&self.wanted).await
    }

    /// Converts an error to an [`Exit`]. If the cluster refused the change, adds the file name and the offending key's line.
    pub(crate) fn explain(&self, error: HistoryError) -> Exit {
        let Some(SourceFile { flags, file, .. }) = &self.source else {
            return explain_for_single_key(error);
        };
        let HistoryError::Refused(refusal) = &error else {
            return error.into();
        };

        let line =
            if let ChangeRefusal::Denied(key) | ChangeRefusal::InvalidKey { key, .. } = refusal {
                file.find_line(key)
            } else {
                None
            };
        Exit::refused(locate(&flags.file, line, &refusal.to_string()))
            .unauthorized_if(matches!(refusal, ChangeRefusal::Denied(_)))
    }
}

/// Converts an error to an [`Exit`], and names the flags if the server does not support them.
fn explain_for_single_key(error: HistoryError) -> Exit {
    match &error {
        HistoryError::Request(cause) if cause.is_unsupported() => Exit::refused(format!(
            "{cause}; nothing was changed, because --wait, --undo-on-failure and -m cannot work there: leave them out"
        )),
        HistoryError::Refused(_) | HistoryError::Request(_) => error.into(),
    }
}

/// Returns each key of a plan with its new value, which is `None` for a removed key.
pub(super) fn list_new_values(plan: &PlannedChange) -> Vec<(&[u8], Option<&[u8]>)> {
    plan.keys
        .iter()
        .map(|diff| (&*diff.key, diff.after.as_deref()))
        .collect()
}

/// Lists the prefixes below which the keys file defines hooks that hosts will trust.
fn list_trusted_prefixes(groups: &[HookGroup], wanted: &WantedKeys) -> Vec<String> {
    groups
        .iter()
        .filter(|group| {
            group.trusts_caller && wanted.keys.iter().any(|(key, _)| group.has_key(key))
        })
        .map(|group| group.prefix.clone())
        .collect()
}

fn locate(path: &Path, line: Option<usize>, cause: &str) -> String {
    let line = line.map(|line| format!(":{line}")).unwrap_or_default();
    to_safe_line(format!("{}{line}: {cause}", path.display()).as_bytes())
}

/// Formats the warning about a prefix that the keys file no longer lists. The warning explains how
/// to remove the keys that remain below the prefix.
fn format_dropped_warning(wanted: &WantedKeys, label: &str) -> String {
    let (api, prefix) = match label.strip_prefix("v3:") {
        Some(prefix) => (Api::V3, prefix),
        None => (Api::V2, label),
    };

    let is_plain = prefix
        .chars()
        .all(|c| c.is_ascii_alphanumeric() || "/_.-".contains(c));
    let name = if is_plain {
        prefix.to_owned()
    } else {
        json!(prefix).to_string()
    };

    let directory = format!("{prefix}/");
    let has_kept_part = wanted
        .prefixes
        .iter()
        .any(|kept| kept.starts_with(&directory));
    let remedy = if api != wanted.api {
        format!(
            "apply a file with `api: {}`, and `{name}: {{}}` below `keys:`, with --take-over",
            api.name()
        )
    } else if has_kept_part {
        format!("apply once with `{name}:` as the prefix, and only the keys to keep below it")
    } else {
        format!("add `{name}: {{}}` below `keys:` and apply")
    };

    let warning = format!(
        "warning: {} applied {label} before and no longer has it, so its keys stay; to remove them, {remedy}",
        wanted.file
    );
    to_line(&warning) + "\n"
}

fn format_plan(plan: &PlannedChange, no_values: bool) -> String {
    let mut text = String::new();
    for diff in &plan.keys {
        if diff.is_rewrite() {
            let key = to_safe_line(&diff.key);
            text += &format!("~ {key}   (same value, written again so that hosts trust it)\n");
            continue;
        }

        let before = diff.before.as_deref();
        let after = diff.after.as_deref();
        let values = if no_values || after.is_none() {
            DiffValues::Hidden
        } else {
            DiffValues::Shown
        };
        text += &format_key_diff(&diff.key, before, after, values);
    }
    text
}

/// Formats the warning that a single key departs from the keys file that owns it.
fn format_departure(plan: &PlannedChange) -> String {
    let mut text = String::new();
    for diff in plan.keys.iter().filter(|diff| !diff.is_rewrite()) {
        let Some(file) = &diff.other_file else {
            continue;
        };

        let file = to_safe_line(file.as_bytes());
        let advice = match file.strip_prefix(FILE_LABEL) {
            Some(site) => format!("this key belongs to a site; change it in the site {site}"),
            None => format!("{file} has applied this key or its prefix; set it there too"),
        };
        text += &format!("warning: {advice}, or the next apply takes this value back\n");
    }
    text
}

/// Formats the warnings about the keys that a keys file takes from other files.
fn format_takeovers(plan: &PlannedChange) -> String {
    let mut keys_by_other_file: BTreeMap<(&str, &str), Vec<&[u8]>> = BTreeMap::new();
    for diff in plan.keys.iter().filter(|diff| !diff.is_rewrite()) {
        if let Some(file) = &diff.other_file {
            let verb = if diff.after.is_none() {
                "removes"
            } else {
                "changes"
            };
            keys_by_other_file
                .entry((file.as_str(), verb))
                .or_default()
                .push(&diff.key);
        }
    }

    // Put these warnings in the diff on stdout, not on stderr, so that the reviewer of a saved diff sees them.
    let mut text = String::new();
    for ((file, verb), keys) in keys_by_other_file {
        text += &format!(
            "warning: this {verb} {} that another file, {}, applied last ({}{}); give each prefix one file\n",
            counted(keys.len(), "key", "keys"),
            to_safe_line(file.as_bytes()),
            to_safe_line(keys[0]),
            if keys.len() > 1 { ", ..." } else { "" },
        );
    }
    text
}

fn to_json(diff: &KeyDiff, no_values: bool) -> Value {
    let action = match (&diff.before, &diff.after) {
        (None, _) => "add",
        (Some(_), None) => "remove",
        (Some(_), Some(_)) => "change",
    };
    let mut json = json!({ "key": diff.key, "action": action });

    if !no_values {
        // Hide a removed value, as the text output does: it is not in the keys file, and may be a secret that was set by hand.
        json["before"] = match diff.after {
            Some(_) => json!(diff.before),
            None => Value::Null,
        };
        json["after"] = json!(diff.after);
    }
    if let Some(file) = &diff.other_file {
        json["otherFile"] = json!(file);
    }
    json
}
