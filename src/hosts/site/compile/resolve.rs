//! Joins a service with the inventory: finds what its templates use, and evaluates its settings for each target.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;

use oxetcd_base::secrecy::has_private_key;
use oxetcd_fleet::rollout::MinHealthy;
use oxetcd_template::engine::RenderError;
use oxetcd_template::site::{SiteVars, VarValue, evaluate, scan, scan_all};

use super::health;
use super::values::Values;
use crate::checks::{Check, loops, tags};
use crate::diagnostic::find_line;
use crate::diagnostic::findings::Findings;
use crate::diagnostic::syntax::explain_template;
use crate::inventory::variables::Variables;
use crate::inventory::{Inventory, addresses};
use crate::service::paths::Content;
use crate::service::{CHECKS, CheckFields, Field, Service};

/// The parts of a site that all its services share.
pub(crate) struct Scope<'a> {
    pub(crate) inventory: &'a Inventory,
    pub(crate) variables: &'a Variables,
    /// The secrets that any service lists.
    pub(crate) secrets: BTreeSet<String>,
}

pub(crate) struct Resolved<'a> {
    pub(crate) service: &'a Service<'a>,
    /// The settings of each target that runs the service.
    pub(crate) targets: BTreeMap<String, Values<'a>>,
    /// The variables that the service's templates can reach.
    pub(crate) vars: SiteVars,
    /// The same variables without the addresses of the site file.
    pub(crate) vars_without_addresses: SiteVars,
    pub(crate) usage: Usage<'a>,
}

/// The inputs that a service's templates use.
#[derive(Default)]
pub(crate) struct Usage<'a> {
    /// The names that the templates and the settings can reach.
    pub(crate) words: BTreeSet<String>,
    /// The paths whose content depends on a secret.
    pub(crate) private_paths: BTreeSet<&'a str>,
    /// The template of each header that depends on a secret, by the names of its check and of the header.
    pub(crate) secret_headers: BTreeMap<(&'a str, &'a str), &'a str>,
    /// The arguments of `backends()`, each with the file and the line of a call.
    pub(crate) backends: BTreeMap<String, (&'a str, usize)>,
}

impl Scope<'_> {
    pub(crate) fn resolve<'a>(
        &self,
        service: &'a Service<'a>,
        findings: &mut Findings,
    ) -> Resolved<'a> {
        let names = self.inventory.list_targets(service.name);
        let with_all_hosts = || self.select(service, &(&names | &self.inventory.header.hosts));

        let mut vars = self.select(service, &names);
        let mut usage = scan_templates(service, &vars, findings);
        if usage.words.contains("hostvars") {
            vars = with_all_hosts();
            usage = scan_templates(service, &vars, findings);
        }
        tags::check(service, &vars, findings);

        // The hosts render the headers that depend on a secret.
        let mut fields = Vec::from_iter(&service.fields);
        fields.retain(|field| {
            let check = field.name.strip_suffix(".headers");
            check.is_none_or(|check| {
                !usage
                    .secret_headers
                    .contains_key(&(check, field.path.as_str()))
            })
        });

        let setting_words = scan_settings(service, &fields, &vars, findings);
        let addresses = &self.inventory.addresses;
        let names = Vec::from_iter(names.iter().cloned());
        let targets = setting_words.as_ref().and_then(|words| {
            let reachable = if words.contains("hostvars") {
                &with_all_hosts()
            } else {
                &vars
            };
            let vars = addresses.add_to(reachable);
            evaluate_settings(service, &fields, &vars, &names, findings)
        });

        vars.secrets = service.secrets.keys().cloned().collect();
        let [vars, vars_without_addresses] = [addresses.add_to(&vars), vars].map(|mut vars| {
            vars.retain_reachable(&usage.words, &names);
            vars
        });

        findings.expand(&service.file, |expansion| {
            expansion.add_text(&vars.to_json())
        });

        usage.words.extend(setting_words.unwrap_or_default());
        if usage.words.contains("hostvars") || usage.words.contains(addresses::VARIABLE) {
            addresses.check_variables(&with_all_hosts(), findings);
        }
        Resolved {
            service,
            targets: targets.unwrap_or_default(),
            vars,
            vars_without_addresses,
            usage,
        }
    }

    /// Returns the service's variables with the secrets of all services, so that a scan also finds unlisted ones.
    fn select(&self, service: &Service<'_>, targets: &BTreeSet<String>) -> SiteVars {
        let mut defaults = self.variables.list_presets(service.name);
        defaults.extend(service.defaults.clone());

        SiteVars {
            defaults,
            overrides: service.overrides.clone(),
            secrets: self.secrets.clone(),
            ..self.variables.select(self.inventory, targets)
        }
    }
}

fn scan_templates<'a>(
    service: &'a Service<'a>,
    vars: &SiteVars,
    findings: &mut Findings,
) -> Usage<'a> {
    let mut templates = Vec::new();
    for (dest, path) in &service.paths {
        if let Content::File {
            template: Some(text),
            ..
        } = path.content
        {
            templates.push((dest, path, text));
        }
    }
    let texts = templates
        .iter()
        .map(|(_, path, text)| (path.file.as_str(), *text));
    let results = scan_all(&Vec::from_iter(texts), vars);

    let mut usage = Usage::default();
    for ((dest, path, text), result) in templates.into_iter().zip(results) {
        let uses = match result {
            Ok(uses) => uses,
            Err(error) => {
                let reason = strip_place(&path.file, &error);
                let (line, message) = explain_template(text, error.line.unwrap_or(1), reason);
                findings.error(&path.file, line, message);
                continue;
            }
        };

        loops::check(
            &path.file,
            text,
            &uses,
            vars,
            |line| line.unwrap_or(1),
            findings,
        );

        if reaches_private_key(&uses.words, vars) {
            usage.private_paths.insert(dest.as_str());
        }
        for secret in &uses.secrets {
            if service.secrets.contains_key(secret) {
                usage.private_paths.insert(dest.as_str());
            } else if uses.reads.contains(secret) {
                report_unlisted(
                    service,
                    secret,
                    &path.file,
                    find_line(text, |line| line.contains(secret)),
                    findings,
                );
            }
        }
        for backend in uses.backends {
            let is_call = |line: &str| {
                line.contains("backends") && line.split(['\'', '"']).any(|part| part == backend)
            };
            let line = find_line(text, is_call);
            usage
                .backends
                .entry(backend)
                .or_insert((path.file.as_str(), line));
        }
        usage.words.extend(uses.words);
    }

    for check in CHECKS {
        scan_headers(service, check, vars, &mut usage, findings);
    }
    usage
}

/// Returns whether one of the variables in `words` has a private key on some host.
fn reaches_private_key(words: &BTreeSet<String>, vars: &SiteVars) -> bool {
    let mut values = words.iter().flat_map(|word| vars.list_definitions(word));
    values.any(|value| has_private_key(json!(value).to_string().as_bytes()))
}

/// Adds the headers that depend on a secret to `usage`. [`scan_settings`] checks all others.
fn scan_headers<'a>(
    service: &'a Service<'a>,
    check: CheckFields,
    vars: &SiteVars,
    usage: &mut Usage<'a>,
    findings: &mut Findings,
) {
    for field in service
        .list_headers(check)
        .filter(|field| field.is_template)
    {
        let Ok(uses) = scan(field.name, &field.text, vars) else {
            continue;
        };
        if uses.secrets.is_empty() || !uses.backends.is_empty() {
            continue;
        }

        for secret in &uses.secrets {
            if !service.secrets.contains_key(secret) {
                report_unlisted(
                    service,
                    secret,
                    &service.file,
                    field.position.line,
                    findings,
                );
            }
        }
        usage
            .secret_headers
            .insert((check.name, &field.path), &field.text);
        usage.words.extend(uses.words);
    }
}

fn report_unlisted(
    service: &Service<'_>,
    secret: &str,
    file: &str,
    line: usize,
    findings: &mut Findings,
) {
    let message = format!(
        "{secret} is a secret that this service does not list; add it to `secrets` in {}",
        service.file
    );
    findings.report(Check::UnlistedSecret, file, line, message);
}

/// Checks the settings that use variables, and returns the words that they can reach.
fn scan_settings(
    service: &Service<'_>,
    fields: &[&Field],
    vars: &SiteVars,
    findings: &mut Findings,
) -> Option<BTreeSet<String>> {
    let templates = || fields.iter().filter(|field| field.is_template);
    let texts = Vec::from_iter(templates().map(|field| (field.name, field.text.as_str())));

    let mut words = BTreeSet::new();
    for (field, result) in templates().zip(scan_all(&texts, vars)) {
        let name = field.name;
        let uses = match result {
            Ok(uses) => uses,
            Err(error) => {
                return findings.reject(
                    &service.file,
                    service.locate(field, error.line),
                    strip_place(name, &error),
                );
            }
        };

        let locate = |line| service.locate(field, line);
        loops::check(&service.file, &field.text, &uses, vars, locate, findings);

        let input = match uses.secrets.first() {
            Some(secret) => format!("the secret {secret}"),
            None if !uses.backends.is_empty() => String::from("backends()"),
            None => {
                words.extend(uses.words);
                continue;
            }
        };
        let message =
            format!("`{name}` cannot depend on {input}; use that in a template below files/");
        return findings.reject(&service.file, field.position.line, message);
    }
    Some(words)
}

/// Returns the settings of each target. Stops at the first error, which most other targets would repeat.
fn evaluate_settings<'a>(
    service: &'a Service<'a>,
    fields: &[&'a Field],
    vars: &SiteVars,
    names: &[String],
    findings: &mut Findings,
) -> Option<BTreeMap<String, Values<'a>>> {
    let rows = evaluate_templates(service, fields, vars, names, findings)?;

    let mut targets = BTreeMap::new();
    for (target, row) in names.iter().cloned().zip(rows) {
        let mut results = row.into_iter();
        let mut values = Values::default();

        for field in fields {
            let value = if field.is_template {
                results.next().unwrap_or(VarValue::Null)
            } else {
                VarValue::Text(field.text.clone())
            };
            let is_string = matches!(value, VarValue::Text(_));
            let text = value.to_text();

            let Some(canonical) = text
                .as_deref()
                .and_then(|text| field.kind.normalize(text, is_string))
            else {
                let reason = match &text {
                    Some(text) => field.kind.explain(text),
                    None => format!("expected {}, found no single value", field.kind.describe()),
                };
                let message = format!("`{}` on {target}: {reason}", field.name);
                return findings.reject(&service.file, field.position.line, message);
            };

            findings.expand(&service.file, |expansion| expansion.add_text(&canonical))?;
            let settings = values.0.entry(field.path.as_str()).or_default();
            let items = settings.entry(field.name).or_default();
            if items.contains(&canonical) {
                let message = format!("`{}` has {canonical} twice; keep only one", field.name);
                return findings.reject(&service.file, field.position.line, message);
            }
            items.push(canonical);
        }

        health::check(service, &values, findings);
        check_paths(service, &values, findings);
        targets.insert(target, values);
    }

    check_pace(service, &targets, findings);
    Some(targets)
}

/// Refuses a limit that differs between hosts, and a `min-healthy` that allows no turn.
fn check_pace(
    service: &Service<'_>,
    targets: &BTreeMap<String, Values<'_>>,
    findings: &mut Findings,
) {
    let Some((first, values)) = targets.first_key_value() else {
        return;
    };
    for name in ["at-once", "min-healthy"] {
        let mut others = targets.iter();
        if let Some((other, _)) = others.find(|(_, other)| other.get(name) != values.get(name)) {
            let message =
                format!("`{name}` differs between {first} and {other}; give all hosts one value");
            service.refuse(name, message, findings);
        }
    }

    // A role stands for any number of hosts.
    let hosts = targets.len();
    let required = match values.get("min-healthy") {
        _ if targets.keys().any(|target| target.starts_with('@')) => return,
        Some("majority") => MinHealthy::Majority.to_count(hosts),
        Some(count) => count.parse().unwrap_or(1),
        None => return,
    };
    if required > 1 && required >= hosts {
        let message = format!(
            "`min-healthy` keeps {required} instances healthy, and the service has only {hosts}, so no host could restart; lower it, or add hosts"
        );
        service.refuse("min-healthy", message, findings);
    }
}

/// Refuses a directory that nobody could enter, and a link to itself.
fn check_paths(service: &Service<'_>, values: &Values<'_>, findings: &mut Findings) {
    for field in &service.fields {
        let value = values
            .get_for_path(&field.path, field.name)
            .unwrap_or_default();
        let is_directory = values.get_for_path(&field.path, "directory").is_some();

        let line = field.position.line;
        match field.name {
            "mode" if is_directory && value != "0000" && !value.contains(['1', '3', '5', '7']) => {
                let message = "a directory needs the permission x; write a mode such as \"0750\"";
                findings.report(Check::ClosedDirectory, &service.file, line, message);
            }
            "link" if value == field.path || field.path.rsplit('/').next() == Some(value) => {
                findings.error(
                    &service.file,
                    line,
                    "the link points to itself; write its target",
                );
            }
            _ => {}
        }
    }
}

/// Returns one row for each target, with the values of the settings that use variables.
fn evaluate_templates(
    service: &Service<'_>,
    fields: &[&Field],
    vars: &SiteVars,
    targets: &[String],
    findings: &mut Findings,
) -> Option<Vec<Vec<VarValue>>> {
    let fields: Vec<&Field> = fields
        .iter()
        .copied()
        .filter(|field| field.is_template)
        .collect();
    if fields.is_empty() || targets.is_empty() {
        return Some(vec![Vec::new(); targets.len()]);
    }

    let templates: Vec<VarValue> = fields
        .iter()
        .map(|field| VarValue::Template(field.text.clone()))
        .collect();
    let error = match evaluate(vars, targets, &templates) {
        Ok(rows) => return Some(rows),
        Err(error) => error,
    };

    let field = fields.get(error.value).unwrap_or(&fields[0]);
    let line = error
        .variable
        .as_deref()
        .map(|name| find_line(&field.text, |line| line.contains(name)));
    let message = format!("`{}` on {}: {}", field.name, error.target, error.message);
    findings.error(&service.file, service.locate(field, line), message);

    // Evaluate no further service, because each of them could spend the whole time limit of a template.
    findings.give_up();
    None
}

/// Returns the description of an error without its `NAME:LINE:`, which a diagnostic has already.
fn strip_place<'e>(name: &str, error: &'e RenderError) -> &'e str {
    let rest = error
        .description
        .strip_prefix(name)
        .and_then(|rest| rest.split_once(": "));
    rest.map_or(error.description.as_str(), |(_, reason)| reason)
}
