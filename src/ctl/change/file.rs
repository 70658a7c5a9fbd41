//! The keys file of `diff` and `apply`, and its difference from the cluster.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::{Args, ValueHint};
use serde_json::{Value, json};

use super::report::ChangeReport;
use crate::client::HistoryError;
use crate::ctl::hook::check_template_keys;
use crate::ctl::mode::Mode;
use crate::ctl::session::Session;
use crate::ctl::terminal::diff::{DiffValues, format_key_diff, to_safe_line};
use crate::ctl::{Exit, GlobalOptions};
use crate::fleet::history::{ChangeRefusal, KeyDiff, PlannedChange, WantedKeys};
use crate::host::stderr;
use crate::keys_file::KeysFile;
use crate::plural::counted;

#[derive(Args)]
pub(super) struct KeysFileFlags {
    #[arg(value_name = "FILE", value_hint = ValueHint::FilePath, help = "Keys file in YAML or JSON; - for stdin.")]
    file: PathBuf,
    #[arg(
        long,
        help = "Print the keys without their values, which may be secret. Also hides the output of a failed hook, and the request bodies of --debug."
    )]
    pub(super) no_values: bool,
}

/// A keys file with the flags that named it.
pub(super) struct LoadedKeys<'a> {
    flags: &'a KeysFileFlags,
    file: KeysFile,
    pub(super) wanted: WantedKeys,
}

impl KeysFileFlags {
    /// Reads the file, for which no cluster is needed.
    pub(super) fn load(&self, global: &GlobalOptions) -> Result<LoadedKeys<'_>, Exit> {
        let file = KeysFile::read(&self.file)
            .map_err(|error| Exit::usage(locate(&self.file, error.line, &error.to_string())))?;
        if file.api.is_none() && global.mode == Mode::Etcd {
            let text = "without `api:` these are v2 keys, which etcdctl get does not show here; add `api: v3` or `api: v2`";
            stderr::line(format_args!("warning: {}", locate(&self.file, None, text)));
        }
        Ok(LoadedKeys {
            flags: self,
            wanted: file.to_wanted(),
            file,
        })
    }
}

impl LoadedKeys<'_> {
    /// Reports the difference from the cluster. Fails if it has a template that does not parse.
    pub(super) async fn plan(
        &self,
        session: &Session,
        report: &mut ChangeReport,
    ) -> Result<PlannedChange, Exit> {
        let plan = session.client.diff_keys(&self.wanted).await;
        let plan = plan.map_err(|error| self.explain(error))?;
        let no_values = self.flags.no_values;
        let json = plan.keys.iter().map(|diff| to_json(diff, no_values));
        report.add("keys", &format_plan(&plan, no_values), json.collect())?;
        check_template_keys(session, &self.wanted, &list_new_values(&plan)).await?;
        Ok(plan)
    }

    /// Adds the file and the line to a refusal of its content.
    pub(super) fn explain(&self, error: HistoryError) -> Exit {
        let HistoryError::Refused(refusal) = &error else {
            return error.into();
        };
        let line =
            if let ChangeRefusal::Denied(key) | ChangeRefusal::InvalidKey { key, .. } = refusal {
                self.file.find_line(key)
            } else {
                None
            };
        Exit::refused(locate(&self.flags.file, line, &refusal.to_string()))
            .unauthorized_if(matches!(refusal, ChangeRefusal::Denied(_)))
    }
}

/// Returns each key of a plan with its new value; none if it is removed.
pub(super) fn list_new_values(plan: &PlannedChange) -> Vec<(&[u8], Option<&[u8]>)> {
    plan.keys
        .iter()
        .map(|diff| (&*diff.key, diff.after.as_deref()))
        .collect()
}

fn locate(path: &Path, line: Option<usize>, cause: &str) -> String {
    let line = line.map(|line| format!(":{line}")).unwrap_or_default();
    to_safe_line(format!("{}{line}: {cause}", path.display()).as_bytes())
}

fn format_plan(plan: &PlannedChange, no_values: bool) -> String {
    let mut text = String::new();
    let mut foreign: BTreeMap<(&str, &str), Vec<&[u8]>> = BTreeMap::new();
    for diff in &plan.keys {
        let (before, after) = (diff.before.as_deref(), diff.after.as_deref());
        let values = if no_values || after.is_none() {
            DiffValues::Hidden
        } else {
            DiffValues::Shown
        };
        text += &format_key_diff(&diff.key, before, after, values);
        if let Some(file) = &diff.other_file {
            let verb = if after.is_none() {
                "removes"
            } else {
                "changes"
            };
            foreign
                .entry((file.as_str(), verb))
                .or_default()
                .push(&diff.key);
        }
    }
    // On stdout, so that the reviewer of a saved diff sees it.
    for ((file, verb), keys) in foreign {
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
        // Hide a removed value, as the text does. It is not from the file, and may be a secret that was set by hand.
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
