//! Compiles the sources of a site into keys.

mod health;
pub(crate) mod hook;
pub(crate) mod order;
pub(crate) mod resolve;
pub(crate) mod size;
mod values;

use std::collections::{BTreeMap, BTreeSet};

use oxetcd_base::access::site_layout as layout;
use oxetcd_base::yaml::report::suggestion;
use oxetcd_fleet::history::ByteString;
use oxetcd_fleet::site::{Assignment, Assignments};
use oxetcd_template::engine::IN_VARIABLE;
use oxetcd_template::sandbox::Batch;

use crate::checks::hidden_hooks::{self, HiddenHook};
use crate::checks::mentions::Mentions;
use crate::checks::{Check, Policy, conflicts, folding, mounts, siblings, slips, unread};
use crate::diagnostic::Diagnostic;
use crate::diagnostic::findings::Findings;
use crate::diagnostic::undefined::UnusedVariable;
use crate::failure::{HostFailure, Origins};
use crate::inventory::addresses::Addresses;
use crate::inventory::variables::{Variables, locate_computed, read_mappings, refuse_encrypted};
use crate::inventory::{Header, Inventory};
use crate::load::foreign;
use crate::load::sources::{SITE_FILE, Sources};
use crate::service::paths::Content;
use crate::service::{Service, read_services};
use crate::settings::document::Names;
use health::HeaderFile;
use hook::format_hook;
use resolve::{Resolved, Scope};

#[derive(Clone, Debug, PartialEq)]
pub struct Compiled {
    pub header: Header,
    /// The services of each target. No host is bound to a key yet.
    pub assignments: Assignments,
    /// The hooks, variables and files of the services that a host runs.
    pub keys: BTreeMap<String, ByteString>,
    /// The secrets that each of those services lists, if it lists any.
    pub secrets: BTreeMap<String, BTreeSet<String>>,
    pub warnings: Vec<Diagnostic>,
    pub(crate) policy: Policy,
    pub(crate) addresses: Addresses,
    pub(crate) hidden_hooks: Vec<HiddenHook>,
    /// The variables of each service without the members' addresses, if those alter them. Only `migrate` uses them.
    pub(crate) vars_without_addresses: BTreeMap<String, ByteString>,
    /// The names that the templates and the settings of each service can reach, if a host runs it.
    pub(crate) variables: BTreeMap<String, BTreeSet<String>>,
    places: Places,
}

/// The subject of a diagnostic that arises after the compilation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Place<'a> {
    /// A generated key, and a line of its value.
    Key(&'a str, usize),
    Host(&'a str),
    Secret(&'a str),
}

/// The origins of a compiled site's parts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Places {
    site_file: String,
    /// The source file of each key.
    keys: BTreeMap<String, String>,
    hosts: Names,
    variables: BTreeMap<String, Vec<(String, usize)>>,
    unused: Vec<UnusedVariable>,
    services: BTreeMap<String, Origins>,
    secrets: BTreeMap<String, (String, usize)>,
}

/// Compiles a site. It checks the syntax of templates, but does not render them.
///
/// # Errors
///
/// The diagnostics of the first stage that finds a mistake. Later stages would mostly report its consequences.
pub fn compile(sources: &Sources) -> Result<Compiled, Vec<Diagnostic>> {
    let mut findings = Findings::default();
    let inventory = Inventory::read(sources, &sources.site_file, &mut findings);
    let others = Inventory::read_others(sources);
    findings.ignore(foreign::list_files(sources, &inventory, &others));
    let services = read_services(sources, &mut findings);
    for service in services.values() {
        folding::check(service, &mut findings);
    }
    findings.check()?;

    let mentions = Mentions::new(sources);
    let variables = Variables::read(sources, &inventory, &others, &mut findings);
    check_names(&inventory, &others, &services, &mut findings);
    if services.values().all(|service| service.secrets.is_empty()) {
        refuse_encrypted(sources, &mentions, &mut findings);
    }
    findings.check()?;

    // Keep one sandbox process for all templates.
    let _batch = Batch::default();
    let secrets = services.values().flat_map(|service| service.secrets.keys());
    let scope = Scope {
        inventory: &inventory,
        variables: &variables,
        secrets: secrets.cloned().collect(),
    };
    let resolved = resolve_all(&scope, &services, &mut findings)?;
    let used = resolved.values().flat_map(|service| &service.usage.words);
    let mappings = read_mappings(sources);
    let unused = slips::check(
        sources,
        &mentions,
        &mappings,
        &used.map(String::as_str).collect(),
        &mut findings,
    );
    siblings::check(
        sources,
        &inventory,
        &variables,
        &mappings,
        &resolved,
        &mut findings,
    );
    unread::check(&mentions, &services, &mut findings);
    findings.check()?;

    check_listed(&inventory, &others, &services, &mut findings);
    let mut compiled = Compiled::new(inventory);
    compiled.places.unused = unused;
    compiled.places.variables = locate_computed(&mappings);
    for service in resolved.values() {
        compiled.add_service(service, &order::list_predecessors(service, &resolved));
    }
    compiled.hidden_hooks = hidden_hooks::find(&resolved);
    order::check(&resolved, &mut findings);
    mounts::check(&resolved, &mut findings);
    conflicts::check(&compiled.header, &resolved, &mut findings);
    for error in compiled.check_size(&compiled.keys) {
        findings.report(Check::SiteSize, &error.file, error.line, error.message);
    }

    compiled.warnings = findings.check()?;
    compiled.policy = findings.policy;
    Ok(compiled)
}

/// Resolves each service. Fails early if going on would only delay a certain refusal.
fn resolve_all<'a>(
    scope: &Scope<'_>,
    services: &'a BTreeMap<&'a str, Service<'a>>,
    findings: &mut Findings,
) -> Result<BTreeMap<&'a str, Resolved<'a>>, Vec<Diagnostic>> {
    let mut resolved = BTreeMap::new();

    for (name, service) in services {
        resolved.insert(*name, scope.resolve(service, findings));
        if findings.has_given_up() {
            findings.check()?;
        }
    }
    Ok(resolved)
}

/// Compares the names in the site file with the services and the other sites of its directory.
fn check_names(
    inventory: &Inventory,
    others: &[Inventory],
    services: &BTreeMap<&str, Service<'_>>,
    findings: &mut Findings,
) {
    for (name, line) in inventory.groups.values().flat_map(|group| &group.services) {
        if !services.contains_key(name.as_str()) {
            let remedy = suggestion(name, services.keys().copied());
            findings.error(
                &inventory.file,
                *line,
                format!("the service {name} has no file services/{name}/service.yaml{remedy}"),
            );
        }
    }

    // Refuse a copy that has kept its name, because applying it would replace the original site.
    let namesake = others
        .iter()
        .find(|other| other.header.name == inventory.header.name);
    if let Some(other) = namesake
        && inventory.file != SITE_FILE
    {
        let message = format!(
            "{} also describes the site {}; choose another `name`",
            other.file, other.header.name
        );
        findings.report(
            Check::DuplicateSiteName,
            &inventory.file,
            inventory.name_line,
            message,
        );
    }
}

/// Refuses a service that no site file lists. An apply would skip a new one, and retire one that was dropped by accident.
fn check_listed(
    inventory: &Inventory,
    others: &[Inventory],
    services: &BTreeMap<&str, Service<'_>>,
    findings: &mut Findings,
) {
    for (name, service) in services {
        let mut sites = others.iter().chain([inventory]);
        if !sites.any(|site| site.can_list_service(name)) {
            let message = format!(
                "no group has {name} in its `services`; add it to one, which may have `hosts: []`, or delete services/{name}"
            );
            findings.report(Check::UnlistedService, &service.file, 1, message);
        }
    }
}

impl Compiled {
    /// Returns an error at the source of `place`, or else at the start of the site file.
    pub(crate) fn locate(&self, place: Place<'_>, message: String) -> Diagnostic {
        let places = &self.places;
        let found = match place {
            Place::Key(key, line) => places.keys.get(key).map(|file| (file, line)),
            Place::Host(host) => places
                .hosts
                .get(host)
                .map(|line| (&places.site_file, *line)),
            Place::Secret(name) => places.secrets.get(name).map(|(file, line)| (file, *line)),
        };

        let (file, line) = found.unwrap_or((&places.site_file, 1));

        // Point to a variable whose own value has failed, because the template is then correct.
        let failed = message
            .rsplit_once(IN_VARIABLE)
            .and_then(|(_, rest)| rest.split('`').next());
        match failed
            .and_then(|name| places.variables.get(name))
            .map(Vec::as_slice)
        {
            None => Diagnostic::error(file, line, message),
            Some([(origin, origin_line)]) => Diagnostic::error(
                origin,
                *origin_line,
                format!("{message}; used at {file}:{line}"),
            ),
            Some(origins) => {
                let origins =
                    Vec::from_iter(origins.iter().map(|(file, line)| format!("{file}:{line}")));
                Diagnostic::error(
                    file,
                    line,
                    format!("{message}; it is set at {}", origins.join(", ")),
                )
            }
        }
    }

    /// Returns an error at each line of a service that a host's failure points to.
    pub fn locate_failure(&self, service: &str, failure: &HostFailure<'_>) -> Vec<Diagnostic> {
        let origins = self.places.services.get(service);
        origins
            .map(|origins| origins.locate(failure))
            .unwrap_or_default()
    }

    /// Returns a diagnostic at a line of the site file, unless the site allows `check`.
    pub fn report(&self, check: Check, line: usize, message: String) -> Option<Diagnostic> {
        let found = Diagnostic::new(check, &self.places.site_file, line, message);
        if self.policy.allows(&found) {
            return None;
        }
        Some(found)
    }

    /// Returns an error at each of the largest files if `keys` do not fit into the cluster.
    pub(crate) fn check_size(&self, keys: &BTreeMap<String, ByteString>) -> Vec<Diagnostic> {
        let largest = size::check_keys(&self.keys, keys).into_iter();
        let errors = largest.map(|(key, message)| self.locate(Place::Key(key, 1), message));
        errors
            .map(|error| error.with_check(Check::SiteSize))
            .collect()
    }

    pub(super) fn unused_variables(&self) -> &[UnusedVariable] {
        &self.places.unused
    }

    fn new(inventory: Inventory) -> Self {
        let mut targets = BTreeMap::new();
        for (target, groups) in &inventory.targets {
            let services = groups
                .iter()
                .flat_map(|group| inventory.groups[group].services.keys());
            let assignment = Assignment {
                key: None,
                member: inventory.header.members.contains_key(target),
                services: services.cloned().collect(),
            };
            targets.insert(target.clone(), assignment);
        }

        Self {
            header: inventory.header,
            assignments: Assignments {
                format: Assignments::FORMAT,
                targets,
            },
            keys: BTreeMap::new(),
            secrets: BTreeMap::new(),
            warnings: Vec::new(),
            policy: Policy::default(),
            addresses: inventory.addresses,
            hidden_hooks: Vec::new(),
            vars_without_addresses: BTreeMap::new(),
            variables: BTreeMap::new(),
            places: Places {
                site_file: inventory.file,
                hosts: inventory.lines,
                ..Places::default()
            },
        }
    }

    fn add_service(&mut self, resolved: &Resolved<'_>, after: &BTreeSet<&str>) {
        let site = self.header.name.clone();
        let service = resolved.service;
        let Some(hook) = format_hook(&site, resolved, after) else {
            return;
        };

        self.variables
            .insert(service.name.to_owned(), resolved.usage.words.clone());
        self.places
            .services
            .insert(service.name.to_owned(), Origins::new(service));
        self.add_key(
            layout::hook_key(&site, service.name),
            hook.into(),
            &service.file,
        );
        self.add_key(
            layout::vars_key(&site, service.name),
            resolved.vars.to_json().into(),
            &service.file,
        );

        if resolved.vars != resolved.vars_without_addresses {
            let json = resolved.vars_without_addresses.to_json();
            self.vars_without_addresses
                .insert(service.name.to_owned(), json.into());
        }

        for path in service.paths.values() {
            if let Content::File { name, source, .. } = path.content {
                self.add_key(
                    layout::file_key(&site, service.name, name),
                    source.bytes.clone().into(),
                    &path.file,
                );
            }
        }

        for (&header, template) in &resolved.usage.secret_headers {
            let file = HeaderFile::new(&site, service.name, header);
            self.add_key(file.key, String::from(*template).into(), &service.file);
        }

        for (secret, line) in &service.secrets {
            self.secrets
                .entry(service.name.to_owned())
                .or_default()
                .insert(secret.clone());
            self.places
                .secrets
                .entry(secret.clone())
                .or_insert_with(|| (service.file.clone(), *line));
        }
    }

    fn add_key(&mut self, key: String, value: ByteString, file: &str) {
        self.places.keys.insert(key.clone(), file.to_owned());
        self.keys.insert(key, value);
    }
}
