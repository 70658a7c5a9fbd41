//! Keeps `etcd-cloudinit` from silently overwriting hook files and templates that were edited on
//! the host.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use fancy_regex::{Regex, escape};

use oxetcd_base::yaml::report::{Position, Report};

use super::step::{Notify, Plan, Step};
use crate::addresses::{Addresses, Kind};
use crate::check::{Checked, MODE};
use crate::existing_files::{Existing, Inspect};
use crate::hook_record::{HostHooks, strip_header};
use crate::paths::{self, FILE_RECORD, HOOK_DIRECTORY};

impl Plan {
    /// Preserves local edits of hook files and templates, by removing the planned writes that would
    /// overwrite them. If the cloud-config's version of a file has changed too, the cloud-config
    /// wins, and the write stays in the plan.
    pub(crate) fn keep_edits(
        &mut self,
        checked: &Checked,
        extended: &[String],
        hooks: &HostHooks,
        addresses: &Addresses,
        read_file: &dyn Fn(&str) -> Option<String>,
        report: &mut Report,
    ) {
        let earlier: BTreeMap<String, String> =
            serde_json::from_str(&read_file(FILE_RECORD).unwrap_or_default()).unwrap_or_default();
        let mut record = earlier.clone();

        let listed = BTreeSet::from_iter(checked.files.iter().map(|file| file.path.as_str()));
        let templates = list_templates(checked, hooks);
        let recorded = hooks.recorded.iter();
        let generated =
            BTreeMap::from_iter(recorded.map(|(name, content)| (paths::hook(name), content)));

        for step in std::mem::take(&mut self.steps) {
            let Step::Write(mut file) = step else {
                self.steps.push(step);
                continue;
            };

            let path = file.path.clone();
            let is_listed = listed.contains(path.as_str());
            let is_protected =
                path.starts_with(HOOK_DIRECTORY) || is_listed && templates.contains(&path);
            // A file that is only appended to keeps its edits.
            if !is_protected || extended.contains(&path) {
                self.steps.push(Step::Write(file));
                continue;
            }

            let text = String::from_utf8_lossy(&file.content).into_owned();
            let new = strip_header(&text);
            if is_listed {
                record.insert(path.clone(), new.to_owned());
            }

            // The content that an earlier run recorded for this file. A stored record may lack
            // the entries of `write_files`.
            let written = generated.get(&path).copied().or(earlier.get(&path));
            let existing = read_file(&path);
            match existing.as_deref().map(strip_header) {
                None => {}
                Some(_) if existing.as_ref() == Some(&text) => {}
                // Do not restart the hooks, because only the header comment differs.
                Some(current) if current == new => file.notify = Notify::Nothing,
                Some(current) if written.is_some_and(|written| written == current) => {}
                // The file was edited on this host. Keep the edit if the cloud-config still
                // specifies the same content as in the last run.
                //
                // If the last run's content is unknown, keep the edit only for a file from
                // `write_files`.
                Some(_)
                    if written.map_or(is_listed, |written| is_same(written, new, addresses)) =>
                {
                    let message = format!(
                        "{path} was changed on this host, and is kept; remove it to get the document's version"
                    );
                    report.warning(Position::default(), message);
                    continue;
                }
                Some(current) => {
                    let copy = format!("{path}.edited");
                    let message = format!(
                        "{path} was changed on this host and in the document; the host's version is saved as {copy}"
                    );
                    report.warning(Position::default(), message);
                    self.write_private(copy, current, Notify::Nothing);
                }
            }
            self.steps.push(Step::Write(file));
        }

        if record != earlier {
            let text = serde_json::json!(record).to_string();
            self.write_private(FILE_RECORD.to_owned(), &text, Notify::Nothing);
        }
    }

    /// Leaves a public hook file public for as long as its content stays, so that the hooks are not restarted.
    pub(crate) fn keep_hook_modes(&mut self, checked: &Checked, inspect: Inspect<'_>) {
        let generated = checked.hooks.iter().flat_map(|hooks| &hooks.write);
        let generated = BTreeSet::from_iter(generated.map(|hook| paths::hook(&hook.name)));

        for step in &mut self.steps {
            if let Step::Write(file) = step
                && generated.contains(&file.path)
                && let Existing::File(existing) = inspect(&file.path)
                && existing.content == file.content
                && existing.mode == MODE
            {
                file.mode = existing.mode;
            }
        }
    }
}

/// Lists the `source` files of the templates of all hooks, in the document or already on the host.
fn list_templates(checked: &Checked, host: &HostHooks) -> BTreeSet<String> {
    let generated = checked.hooks.iter().flat_map(|hooks| &hooks.write);
    let listed = checked
        .files
        .iter()
        .filter(|file| file.path.starts_with(HOOK_DIRECTORY));
    let texts = (generated.map(|hook| hook.content.as_bytes()))
        .chain(listed.map(|file| file.content.as_slice()))
        .chain(host.files.values().flatten().map(String::as_bytes));

    let mut sources = BTreeSet::new();
    for hook in texts.filter_map(|text| serde_yaml::from_slice::<serde_yaml::Value>(text).ok()) {
        let lists = [hook["templates"].as_sequence(), hook["files"].as_sequence()];
        let templates = lists.into_iter().flatten().flatten();
        for source in templates.filter_map(|template| template["source"].as_str()) {
            let path = Path::new(HOOK_DIRECTORY).join(source);
            sources.insert(paths::clean(&path.to_string_lossy()));
        }
    }
    sources
}

/// Returns whether two texts differ at most in the addresses of this host, which may change from boot to boot.
fn is_same(old: &str, new: &str, addresses: &Addresses) -> bool {
    let host_addresses =
        Vec::from_iter(Kind::ALL.into_iter().filter_map(|kind| addresses.get(kind)));
    let is_same_line = |(old, new): (&str, &str)| {
        old == new || {
            let pattern =
                host_addresses
                    .iter()
                    .fold(escape(new).into_owned(), |pattern, address| {
                        let any = if address.is_ipv4() {
                            r"\d+(\.\d+){3}"
                        } else {
                            "[0-9a-f]*:[0-9a-f:]+"
                        };
                        pattern.replace(&*escape(&address.to_string()), any)
                    });
            Regex::new(&format!("^{pattern}$"))
                .is_ok_and(|pattern| pattern.is_match(old).unwrap_or(false))
        }
    };

    let old = old.split('\n');
    let new = new.split('\n');
    old.clone().count() == new.clone().count() && old.zip(new).all(is_same_line)
}
