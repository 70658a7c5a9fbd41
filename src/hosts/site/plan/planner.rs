//! Compares the stored version of each service with the new one, host by host.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

use oxetcd_base::access::site_layout as layout;
use oxetcd_base::api::Api;
use oxetcd_base::util::plural::join_names;
use oxetcd_fleet::history::WantedKeys;
use oxetcd_fleet::masking::Secrets;
use oxetcd_fleet::site::Assignments;
use oxetcd_template::host::HostFacts;
use oxetcd_template::sandbox::Batch;

use super::budget::RenderBudget;
use super::effect::{Comparer, retire, to_unit_name};
use super::inspection::inspect;
use super::model::{Action, CommandKind, Effect, Plan, PlanInput, ServiceChange};
use super::order::Transition;
use super::rendering::{Backends, HostFaults, HostRendering, Renderer};
use super::secret_faults::list_confirmed;
use super::secret_files::{self, HostVersion};
use super::survey::{self, SiteReaders};
use super::units::replace_impossible_reloads;
use super::version::{Fault, Keys, STAND_IN_ADDRESS, ServiceVersion, SiteVersion, to_host_name};
use super::{
    addresses, binding, copies, delivery, former_values, harms, modes, secrets, support, takeover,
};
use crate::supplied::Misreading;
use crate::{Check, Diagnostic, Place, migrate};

const SILENT: &str = "the host is silent";
const BEHIND: &str = "the host has not applied the stored version, or its instance is down";
const BROKEN: &str = "the stored version cannot be rendered";
const TAKEN_OVER: &str = "it comes from another service, and stays if it is equal";
const HANDED_OVER: &str = "another service takes it over";
const UNIT_HANDED_OVER: &str = "not once another service has taken the unit over";

struct Planner<'a> {
    input: &'a PlanInput<'a>,
    old: &'a SiteVersion,
    new: &'a SiteVersion,
    batch: &'a Batch,
    budget: RenderBudget,
    misreadings: Vec<&'a Misreading>,
    readers: SiteReaders,
    old_readers: OnceCell<SiteReaders>,
    faults: HostFaults,
    doubts: HostFaults,
    /// The faults in the secrets of unchanged services, which the hosts already have.
    applied_faults: HostFaults,
    /// The values to mask in old text.
    known_secrets: Secrets,
    /// Whether a secret that is new, or has gained a use, is missing or unreadable.
    has_unknown_secret: bool,
    plan: Plan,
}

/// The hosts of one service, grouped by their effects.
type Effects = BTreeMap<Effect, Vec<String>>;

/// Returns the effects of applying a site, and the keys to write.
///
/// # Errors
///
/// A host has not joined, a secret is unusable, a template fails on a host, or moves block each other.
pub fn plan(input: &PlanInput<'_>) -> Result<(Plan, WantedKeys), Vec<Diagnostic>> {
    let compiled = input.compiled;
    let stored = binding::read_stored(input);
    let bound = binding::bind(input, &stored);
    let merged = secrets::merge(compiled, input.stored, input.secrets);
    let mut keys = compiled.keys.clone();
    keys.extend(merged.keys.clone());
    migrate::spare_unchanged(compiled, &input.stored.keys, &mut keys);

    let assignments = serde_json::json!(bound).to_string();
    let mut wanted = keys.clone();
    wanted.insert(
        layout::assignments_key(&compiled.header.name),
        assignments.into(),
    );
    let oversize = compiled.check_size(&wanted);
    compiled.policy.judge(oversize)?;

    let old = SiteVersion::parse(&input.stored.keys, &stored, input.status);
    let new = SiteVersion::parse(&keys, &bound, input.status);
    let mut findings = compiled.warnings.clone();
    findings.extend(secrets::check(compiled, input.stored, input.secrets));
    findings.extend(find_foreign_keys(input, &keys));
    findings.extend(check_hidden_hooks(input, &stored));
    findings.extend(new.faults.iter().map(|fault| fault.locate(compiled)));
    findings = compiled.policy.judge(findings)?;

    let mut plan = compare_services(input, &old, &new, &merged, &mut findings);
    let transition = Transition {
        input,
        old: &old,
        new: &new,
        changes: &plan.changes,
    };
    findings.extend(
        transition
            .find_deadlock()
            .or_else(|| transition.find_port_swap())
            .or_else(|| transition.find_blocked_switch())
            .or_else(|| transition.find_blocked_takeover())
            .map(|fault| fault.with_check(Check::BlockedChange).locate(compiled)),
    );
    findings.extend(support::check_hosts(input, &new));
    findings.extend(binding::check_hosts(input, &bound));
    findings.extend(addresses::check_reported(input));
    findings.extend(modes::warn_of_kept_modes(input));

    // Do not block a rebuild. The cluster has then lost the site, so every service only seems new.
    if !input.status.has_held_services {
        harms::raise(compiled, &harms::list_changed(&plan), &mut findings);
    }
    let warnings = compiled.policy.judge(findings)?;

    plan.follows = transition.list_follows();
    plan.waits = transition.list_waits();
    plan.waits.extend(transition.list_order_waits());
    plan.outages = transition.list_outages();
    for outage in &plan.outages {
        plan.notes.push(format!("{outage}, or apply with --force"));
    }
    plan.notes.extend(transition.note_unbalanced_restarts());
    plan.rights = binding::compare_rights(&stored, &bound);
    plan.warnings = warnings;
    plan.missing_secrets = merged.missing;
    plan.notes.extend(describe_hosts(input, &stored, &bound));
    plan.hosts = old.hosts.keys().chain(new.hosts.keys()).cloned().collect();
    Ok((plan, to_wanted(input, wanted)))
}

/// Refuses a new hook file that would never run. One that hosts already have is only a warning, because a refusal
/// would block every other change, and a rebuild.
fn check_hidden_hooks(input: &PlanInput<'_>, stored: &Assignments) -> Vec<Diagnostic> {
    let site = &input.compiled.header.name;
    let hooks = input.compiled.hidden_hooks.iter();
    hooks
        .map(|hook| {
            let is_applied =
                input.status.has_held_services || hook.is_stored(site, &input.stored.keys, stored);
            hook.to_diagnostic(is_applied)
        })
        .collect()
}

/// Returns an error if the first apply would delete keys, which may belong to another program.
fn find_foreign_keys(input: &PlanInput<'_>, wanted: &Keys) -> Option<Diagnostic> {
    let stored = &input.stored.keys;
    let assignments = layout::assignments_key(&input.compiled.header.name);
    if stored.contains_key(&assignments) {
        return None;
    }

    let foreign = Vec::from_iter(stored.keys().filter(|key| !wanted.contains_key(*key)));
    if foreign.is_empty() {
        return None;
    }

    let message = format!(
        "creating the site would delete {}; choose another `name`, or remove these keys first",
        join_names(foreign.into_iter().map(String::as_str))
    );
    let error = input.compiled.locate(Place::Key(&assignments, 1), message);
    Some(error.with_check(Check::ForeignKeys))
}

fn compare_services(
    input: &PlanInput<'_>,
    old: &SiteVersion,
    new: &SiteVersion,
    merged: &secrets::MergedSecrets,
    findings: &mut Vec<Diagnostic>,
) -> Plan {
    let compiled = input.compiled;
    let batch = Batch::default();
    let mut planner = Planner {
        input,
        old,
        new,
        batch: &batch,
        budget: RenderBudget::default(),
        misreadings: secrets::list_new_misreadings(compiled, input.stored, input.secrets),
        readers: survey::find_readers(new, &batch),
        old_readers: OnceCell::new(),
        faults: HostFaults::default(),
        doubts: HostFaults::default(),
        applied_faults: HostFaults::default(),
        known_secrets: Secrets::default(),
        has_unknown_secret: !merged.missing.is_empty(),
        plan: Plan::default(),
    };

    for name in BTreeSet::from_iter(old.services.keys().chain(new.services.keys())) {
        if let Err(fault) = planner.add_service(name) {
            findings.push(fault.locate(compiled));
        }
    }

    if !planner.plan.changes.is_empty() {
        former_values::add_values(&mut planner.known_secrets, &merged.keys, input);
        former_values::hide_values(
            &mut planner.plan,
            &planner.known_secrets,
            planner.has_unknown_secret,
        );
        copies::hide(&mut planner.plan, &merged.keys, input);
    }
    findings.extend(planner.faults.locate(compiled));

    // Only warn of what is already applied, because a refusal would block every other change and repair nothing.
    for mut found in planner.applied_faults.locate(compiled) {
        if found.is_error() && !compiled.policy.allows(&found) {
            found
                .message
                .insert_str(0, "the next change of this service will be refused: ");
            found.check = Some(Check::AppliedSecretFault);
        }
        findings.push(found);
    }

    for Diagnostic {
        file,
        line,
        message,
        ..
    } in planner.doubts.locate(compiled)
    {
        let note = format!("{file}:{line} fails with placeholders for its secrets: {message}");
        planner.plan.notes.push(note);
    }
    planner.plan
}

impl Planner<'_> {
    fn add_service(&mut self, name: &str) -> Result<(), Fault> {
        let absent = ServiceVersion::default();
        let old = self.old.services.get(name).unwrap_or(&absent);
        let new = self.new.services.get(name).unwrap_or(&absent);
        if old.keys == new.keys && old.hosts == new.hosts {
            self.note_lagging(new);
            self.check_unchanged(new);
            return Ok(());
        }

        let mut effects = Effects::new();
        if !new.keys.is_empty() {
            effects = self.compare_hosts(old, new)?;
        }
        for (host, target) in &old.hosts {
            if !new.hosts.contains_key(host) {
                let mut effect = retire(old.find_hook(target));
                effect.unknown = self.find_doubt(name, host, Action::Remove);
                self.mark_handovers(name, host, &mut effect);
                effects.entry(effect).or_default().push(host.clone());
            }
        }

        if effects.is_empty() {
            self.plan.stored_only.push(name.to_owned());
        }
        let mut changes =
            Vec::from_iter(effects.into_iter().map(|(effect, hosts)| ServiceChange {
                service: name.to_owned(),
                hosts,
                effect,
            }));
        changes.sort_by(|left, right| left.hosts.cmp(&right.hosts));
        self.plan.changes.extend(changes);
        Ok(())
    }

    /// Checks the delivery of an unchanged service's secrets.
    fn check_unchanged(&mut self, service: &ServiceVersion) {
        if !service.has_secrets() {
            return;
        }

        let (old, batch) = (self.old, self.batch);
        survey::visit_targets(self.new, service, batch, |renderer, target, rendering| {
            let faults = delivery::check(renderer, rendering, &[], self.readers.get(target));
            if faults.is_empty() {
                return;
            }

            // A fault is new if this change gives the file its reader, in another service.
            let old_readers = self
                .old_readers
                .get_or_init(|| survey::find_readers(old, batch));
            let old_faults = delivery::check(renderer, rendering, &[], old_readers.get(target));
            let (applied, new): (Vec<Fault>, Vec<Fault>) = faults
                .into_iter()
                .partition(|fault| old_faults.contains(fault));

            self.applied_faults.add(target, &applied);
            self.faults.add(target, &new);
        });
    }

    /// Returns the effects on the hosts that run the new version.
    fn compare_hosts(
        &mut self,
        old: &ServiceVersion,
        new: &ServiceVersion,
    ) -> Result<Effects, Fault> {
        let backends = self.list_backends(old, new);
        let old_renderer = Renderer::new(old, &backends, self.batch).ok();
        let renderer = Renderer::new(new, &backends, self.batch)?;
        let mut comparer = Comparer::default();
        let mut effects = Effects::new();

        for (host, target) in &new.hosts {
            let Some(after) = self.render(&renderer, host, target) else {
                continue;
            };
            self.check_rename(new, host, &after)?;

            let old_target = old.hosts.get(host);
            let before = old_renderer
                .as_ref()
                .zip(old_target)
                .and_then(|(renderer, target)| renderer.render(target, self.to_facts(host)).ok());

            let mut effect = comparer.compare(before.as_ref(), &after);
            effect.unknown = self.find_doubt(&new.name, host, effect.action);
            if old_target.is_some() && before.is_none() {
                effect.action = Action::Change;
                effect.unknown = Some(BROKEN);
            }

            let stored = old_renderer.as_ref().zip(before.as_ref());
            let stored = stored.map(|(renderer, rendering)| HostVersion {
                renderer,
                rendering,
            });
            let wanted = HostVersion {
                renderer: &renderer,
                rendering: &after,
            };
            let gained = secret_files::describe(&mut effect, stored, wanted);

            // A further host of an existing service replaces no old text.
            if stored.is_some() || old.keys.is_empty() {
                self.note_gained_secrets(&renderer, &gained);
            }

            self.check_reloads(new, host, &mut effect);
            self.mark_handovers(&new.name, host, &mut effect);
            self.note_adoption(&new.name, host, &effect);
            if !effect.is_empty() {
                effects.entry(effect).or_default().push(host.clone());
            }
        }

        // Check the targets without a host too, because a host can join without another apply.
        let occupied = BTreeSet::from_iter(new.hosts.values());
        for target in new
            .targets
            .keys()
            .filter(|target| !occupied.contains(target))
        {
            self.render(&renderer, &to_host_name(target), target);
        }
        Ok(effects)
    }

    fn note_gained_secrets(&mut self, renderer: &Renderer<'_>, names: &[&String]) {
        for name in names {
            match renderer.find_secret(name) {
                Some(value) => self.known_secrets.add_stored(value),
                None => self.has_unknown_secret = true,
            }
        }
    }

    /// Shows a restart, with a warning, for each reload that `host` cannot carry out.
    fn check_reloads(&mut self, service: &ServiceVersion, host: &str, effect: &mut Effect) {
        let Some(reported) = self.input.status.hosts.get(host) else {
            return;
        };

        for unit in replace_impossible_reloads(&mut effect.commands, &reported.cannot_reload) {
            let message = format!(
                "{unit} cannot reload, so this change restarts it; to avoid that in later changes, give the unit \
                 an ExecReload, or load your files with the `after-start` of a service without a unit"
            );
            let fault = Fault::new(&service.hook_key(), &message);
            self.faults
                .add(host, &[fault.with_check(Check::RestartingReload)]);
        }
    }

    /// Fails if `new` takes the unit of a service that leaves `host`, and has to restart it.
    fn check_rename(
        &self,
        new: &ServiceVersion,
        host: &str,
        after: &HostRendering<'_>,
    ) -> Result<(), Fault> {
        if after.hook.turn.withdraws
            && let Some(former) = takeover::find_former(self.old, self.new, new, host)
            && let Ok(renderer) =
                Renderer::new(former, &self.list_backends(former, new), self.batch)
            && let Ok(before) = renderer.render(&former.hosts[host], self.to_facts(host))
            && let Some(edit) = takeover::find_edit(&before, after)
        {
            let message = format!(
                "{} takes over the unit of {} on {host}, and cannot restart it in the same apply; apply the rename and the change of {edit} separately",
                new.name, former.name
            );
            return Err(Fault::new(&new.hook_key(), &message).with_check(Check::BlockedChange));
        }
        Ok(())
    }

    /// Renders the new version for a host, and records its problems.
    fn render<'r>(
        &mut self,
        renderer: &Renderer<'r>,
        host: &str,
        target: &str,
    ) -> Option<HostRendering<'r>> {
        if self.budget.is_spent() {
            return None;
        }

        let facts = self.to_facts(host);
        match self.budget.render(renderer, target, facts) {
            Ok(rendering) => {
                inspect(
                    self.input.compiled,
                    renderer,
                    &self.misreadings,
                    &self.readers,
                    target,
                    &rendering,
                    &mut self.faults,
                );
                self.doubts
                    .add(target, &list_confirmed(renderer, &rendering));
                Some(rendering)
            }
            Err(faults) => {
                self.faults.add(target, &faults);
                None
            }
        }
    }

    /// Returns the instances with which both versions are rendered, so that a diff shows only the edit.
    fn list_backends(&self, old: &ServiceVersion, new: &ServiceVersion) -> Backends {
        let mut backends = Backends::new();
        for (site, service) in [(self.old, old), (self.new, new)] {
            for name in service.list_followed() {
                backends.insert(
                    name.clone(),
                    site.list_backends(name, self.input.stored, self.input.status),
                );
            }
        }
        backends
    }

    fn to_facts(&self, name: &str) -> HostFacts {
        let host = self.input.status.hosts.get(name);
        let address = host.and_then(|host| host.address.as_deref());
        HostFacts {
            name: Some(name.to_owned()),
            address: Some(address.unwrap_or(STAND_IN_ADDRESS).to_owned()),
            failure: String::new(),
        }
    }

    /// Returns why the stored version of a service may not describe a host.
    fn find_doubt(&self, service: &str, host: &str, action: Action) -> Option<&'static str> {
        match self.input.status.hosts.get(host) {
            None => Some(SILENT),
            Some(host) if host.is_silent => Some(SILENT),
            Some(host) if action != Action::Add && !host.in_force.contains(service) => Some(BEHIND),
            Some(_) => None,
        }
    }

    /// Marks the paths that pass from one service to another, and so are neither removed nor created.
    fn mark_handovers(&self, service: &str, host: &str, effect: &mut Effect) {
        for file in &mut effect.files {
            let (version, reason) = match file.action {
                Action::Add => (self.old, TAKEN_OVER),
                Action::Remove => (self.new, HANDED_OVER),
                Action::Change => continue,
            };
            if !version.has_other_writer(service, host, &file.path) {
                continue;
            }

            file.unknown = Some(reason);
            let unit = to_unit_name(&file.path);
            for command in &mut effect.commands {
                if command.kind == CommandKind::Stop && unit.as_ref() == Some(&command.text) {
                    command.unknown = Some(UNIT_HANDED_OVER);
                }
            }
        }
    }

    fn note_lagging(&mut self, service: &ServiceVersion) {
        let name = &service.name;
        let mut hosts = Vec::from_iter(service.hosts.keys().map(String::as_str));
        hosts.retain(|host| self.find_doubt(name, host, Action::Change).is_some());

        if !hosts.is_empty() {
            self.add_note(format!(
                "{name} is not confirmed on {}; see etcdctl rollout status",
                join_names(hosts)
            ));
        }
    }

    fn note_adoption(&mut self, service: &str, host: &str, effect: &Effect) {
        let host = self.input.status.hosts.get(host);
        if effect.action == Action::Add
            && host.is_some_and(|host| host.other_hooks.contains(service))
        {
            self.add_note(format!(
                "the service {service} replaces the hook of that name; delete the hook afterwards"
            ));
        }
    }

    fn add_note(&mut self, note: String) {
        if !self.plan.notes.contains(&note) {
            self.plan.notes.push(note);
        }
    }
}

/// Returns notes about hosts that have not joined and, when the assignments change, about members.
fn describe_hosts(input: &PlanInput<'_>, stored: &Assignments, bound: &Assignments) -> Vec<String> {
    let mut notes = Vec::new();
    let mut new_members = Vec::new();

    for (name, assignment) in &bound.targets {
        if assignment.member
            && !stored
                .targets
                .get(name)
                .is_some_and(|earlier| earlier.member)
        {
            new_members.push(name.as_str());
        } else if !assignment.member && assignment.key.is_none() && !binding::is_role(name) {
            notes.push(format!("{name} has not joined; apply again when it has"));
        }
    }
    if !new_members.is_empty() {
        notes.push(format!(
            "whoever may apply this site controls the cluster, because the site includes members: {}",
            join_names(new_members)
        ));
    }

    let mut left_out = Vec::from_iter(input.compiled.header.members.keys().map(String::as_str));
    left_out.retain(|name| !bound.targets.contains_key(*name));
    let is_first_apply = stored.targets.is_empty() && stored != bound;
    let drops_member = left_out
        .iter()
        .any(|name| stored.targets.contains_key(*name));
    if !left_out.is_empty() && (is_first_apply || drops_member) {
        notes.push(format!(
            "members that no group names run no services, and are not in `all`: {}; to add one that no other site has \
             joined, name it in a group, and join it again with `etcdctl site join`",
            join_names(left_out)
        ));
    }
    notes
}

/// Returns the site's keys. Omits the secrets if the caller may not read them, and so cannot apply.
fn to_wanted(input: &PlanInput<'_>, mut keys: Keys) -> WantedKeys {
    let site = &input.compiled.header.name;
    let mut prefixes = layout::list_prefixes(site);
    if !input.stored.reads_secrets {
        let hidden = layout::all_secrets_prefix(site);
        prefixes.retain(|prefix| *prefix != hidden);
        keys.retain(|key, _| !key.starts_with(&hidden));
    }

    WantedKeys {
        api: Api::V2,
        prefixes,
        keys: keys.into_iter().collect(),
        file: format!("{}{site}", layout::FILE_LABEL),
        hook_prefixes: vec![layout::hooks_prefix(site), layout::inventory_prefix(site)],
    }
}
