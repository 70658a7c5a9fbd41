//! Plans the changes to hook files and to `etcd-hooks.service`.

use std::collections::BTreeMap;

use oxetcd_base::yaml::report::{Position, Report};
use oxetcd_hookfile::schema::opt_in::parse_opt_in;

use super::step::{Notify, Plan, Step};
use crate::check::{HookChanges, Verb};
use crate::document::{Document, HooksFrom};
use crate::hook_record::{self, HookFile};
use crate::paths::{self, HOOK_RECORD};

pub(super) const HOOKS_SERVICE: &str = "etcd-hooks.service";

/// The first line of a `hooks-from` file that was generated from `coreos.hooks-from`. It
/// distinguishes a generated file from one that an operator wrote.
const OPT_IN_HEADER: &str = "# Written by etcd-cloudinit at each boot. Change coreos.hooks-from in the cloud-config instead.\n";

impl Plan {
    /// Plans to write the cloud-config's hooks, and to remove the hooks that were deleted from it.
    /// Also updates `HOOK_RECORD`, the file that lists the generated hooks. The `kept` hooks of other documents stay in it.
    pub(super) fn add_hooks(
        &mut self,
        hooks: &HookChanges,
        recorded: &BTreeMap<String, String>,
        kept: &[HookFile],
    ) {
        let notify = || Notify::Service(String::from(HOOKS_SERVICE));
        // Record both old and new hooks before touching their files, so that an interrupted run
        // leaves no generated file unrecorded.
        let mut before = [hooks.write.as_slice(), &hooks.remove].concat();
        for hook in &mut before {
            // Keep the hook's old content in the record until its file is rewritten. Otherwise, if
            // this run is interrupted, the next run would mistake the old file for a local edit.
            if let Some(content) = recorded.get(&hook.name) {
                hook.content.clone_from(content);
            }
        }
        if !before.is_empty() {
            self.write_record(&before, kept);
        }

        for hook in &hooks.write {
            let content = [hook_record::HEADER, &hook.content].concat();
            // A hook's environment or command may have a password.
            self.write_private(paths::hook(&hook.name), &content, notify());
        }
        for hook in &hooks.remove {
            self.remove(paths::hook(&hook.name), notify());
        }

        // Finalize `HOOK_RECORD`, the list of generated hooks, only after their files are written
        // or removed. An interrupted run then leaves no generated file unlisted.
        let is_listed_already = !before.is_empty() && before == hooks.write;
        if !is_listed_already && (!hooks.write.is_empty() || hooks.has_record) {
            self.write_record(&hooks.write, kept);
        }

        self.queue_hook_services(hooks);
    }

    /// Plans the file that tells this host to load hooks from keys, as set by `coreos.hooks-from`.
    /// If that setting is missing or empty, plans to remove the file that an earlier run generated.
    ///
    /// `etcd-hooks.service` is not restarted, because it reloads the file automatically.
    pub(crate) fn add_hooks_from(
        &mut self,
        document: &Document,
        read_file: &dyn Fn(&str) -> Option<String>,
        report: &mut Report,
    ) {
        let path = paths::opt_in();
        let existing = read_file(&path);
        let is_generated = existing
            .as_ref()
            .is_some_and(|text| text.starts_with(OPT_IN_HEADER));

        match &document.hooks_from {
            HooksFrom::OptIn(text) => {
                self.write(path, [OPT_IN_HEADER, text].concat(), Notify::Nothing);
                self.keep_hook_service_running(document);
            }
            HooksFrom::Absent | HooksFrom::Empty(_) if is_generated => {
                // Remove the generated file first, because a later `write_files` step may write a
                // new file at the same path.
                let notify = Notify::Nothing;
                self.steps.insert(0, Step::Remove { path, notify });
            }
            HooksFrom::Empty(position) if existing.is_some() => {
                let message = format!(
                    "hooks-from is empty, but {path} still opts this host in; remove that file to opt out"
                );
                report.warning(*position, message);
                self.keep_hook_service_running(document);
            }
            HooksFrom::Absent if existing.is_some() => self.keep_hook_service_running(document),
            HooksFrom::Absent | HooksFrom::Empty(_) | HooksFrom::Skipped => {}
        }
    }

    /// Plans to start `etcd-hooks.service`, which a host needs for hooks from keys and for those of
    /// other documents. Does nothing if `coreos.units` masks that unit or sets a `command` for it.
    pub(crate) fn keep_hook_service_running(&mut self, document: &Document) {
        let has_command = document
            .units
            .iter()
            .any(|unit| unit.has_name(HOOKS_SERVICE) && (unit.command.is_some() || unit.mask));

        if !has_command {
            self.services
                .retain(|service| service.unit != HOOKS_SERVICE);
            self.queue_unless_listed(String::from(HOOKS_SERVICE), Some(Verb::Start));
        }
    }

    fn write_record(&mut self, own: &[HookFile], kept: &[HookFile]) {
        let path = String::from(HOOK_RECORD);
        let mut hooks = [own, kept].concat();
        if hooks.is_empty() {
            return self.remove(path, Notify::Nothing);
        }

        // Sort the hooks of several documents, so that each document writes the same record.
        if !kept.is_empty() {
            hooks.sort_by(|first, second| first.name.cmp(&second.name));
        }
        self.write_private(path, &hook_record::to_text(&hooks), Notify::Nothing);
    }

    /// Queues the `systemctl` commands that stop the units of removed hooks, and that start,
    /// restart or stop `etcd-hooks.service`. Skips units listed in `coreos.units`, because those
    /// are already queued.
    fn queue_hook_services(&mut self, hooks: &HookChanges) {
        for hook in &hooks.remove {
            let unit = format!("etcd-hook@{}.service", hook.name);
            self.queue_unless_listed(unit, Some(Verb::Stop));
        }

        let service = String::from(HOOKS_SERVICE);
        if !hooks.write.is_empty() {
            self.queue_unless_listed(service, Some(Verb::Start));
        } else if !hooks.remove.is_empty() {
            // Stop the service only if no other hook files remain for it to run.
            let verb = (!hooks.has_others).then_some(Verb::Stop);
            self.queue_unless_listed(service, verb);
        }
    }
}

/// Returns the settings in the host's `hooks-from` file, if a document has written it.
pub(crate) fn read_generated_opt_in(read_file: &dyn Fn(&str) -> Option<String>) -> Option<String> {
    let text = read_file(&paths::opt_in())?;
    text.strip_prefix(OPT_IN_HEADER).map(String::from)
}

/// Keeps the host in the site of an earlier document, if this document's `site` is ignored.
pub(crate) fn keep_site(
    document: &mut Document,
    read_file: &dyn Fn(&str) -> Option<String>,
    report: &mut Report,
) {
    if !document.ignored.site
        || document.site.is_some()
        || document.hooks_from == HooksFrom::Skipped
    {
        return;
    }

    if let Some(text) = read_generated_opt_in(read_file)
        && let Some(site) = parse_opt_in(&text).ok().and_then(|opt_in| opt_in.site)
    {
        let message = format!(
            "the site {site} is kept, because a key that may name it is ignored; correct or remove that key"
        );
        report.warning(Position::default(), message);
        document.hooks_from.add_site(&site);
    }
}
