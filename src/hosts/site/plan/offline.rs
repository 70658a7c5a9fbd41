//! Checks a site and renders one host's files, without a cluster.

use oxetcd_fleet::site::{SiteStatus, StoredSite};
use oxetcd_hookfile::offline::OfflineHost;
use oxetcd_hookfile::schema::announcer::HostLocation;
use oxetcd_hookfile::site::find_announcer;
use oxetcd_hookfile::wanted::{Content, Rendered};
use oxetcd_template::host::HostFacts;
use oxetcd_template::sandbox::Batch;

use super::budget::RenderBudget;
use super::inspection::inspect;
use super::rendering::{Backends, HostFaults, HostRendering, Renderer};
use super::secret_faults::{confirm_doubt, list_confirmed};
use super::version::{Fault, STAND_IN_ADDRESS, SiteVersion, to_host_name};
use super::{harms, secrets, survey};
use crate::{Check, Compiled, Diagnostic, SuppliedSecrets};

const NEEDS_SECRETS: &str =
    "this file cannot be written without its secrets; supply them with --secrets";

/// Renders every service for each of its targets. Returns the paths of `selected`, and the warnings.
///
/// # Errors
///
/// A secret is unusable, a template fails for a target, or a check predicts harm.
pub fn render_site(
    compiled: &Compiled,
    supplied: &SuppliedSecrets,
    selected: &OfflineHost,
) -> Result<(Vec<Rendered>, Vec<Diagnostic>), Vec<Diagnostic>> {
    let merged = secrets::merge(compiled, &StoredSite::default(), supplied);
    let mut keys = compiled.keys.clone();
    keys.extend(merged.keys);
    let site = SiteVersion::parse(&keys, &compiled.assignments, &SiteStatus::default());

    let mut findings = compiled.warnings.clone();
    findings.extend(secrets::check(compiled, &StoredSite::default(), supplied));
    findings.extend(site.faults.iter().map(|fault| fault.locate(compiled)));
    findings.extend(merged.missing.into_iter().map(|missing| Diagnostic {
        check: Some(Check::Placeholder),
        message: format!("{}, or it stays a placeholder", missing.message),
        ..missing
    }));

    let mut paths = Vec::<Rendered>::new();
    if site.faults.is_empty() {
        paths = render_services(compiled, &site, supplied, selected, &mut findings)
            .map_err(|fault| vec![fault.locate(compiled)])?;
    }

    // Without a cluster every service is new.
    let services = site.services.keys().map(String::as_str).collect();
    harms::raise(compiled, &services, &mut findings);
    let warnings = compiled.policy.judge(findings)?;

    paths.sort_by(|left, right| left.dest.cmp(&right.dest));
    Ok((paths, warnings))
}

fn render_services(
    compiled: &Compiled,
    site: &SiteVersion,
    supplied: &SuppliedSecrets,
    selected: &OfflineHost,
    findings: &mut Vec<Diagnostic>,
) -> Result<Vec<Rendered>, Fault> {
    let batch = Batch::default();
    let mut faults = HostFaults::default();
    let mut doubts = HostFaults::default();
    let mut paths = Vec::<Rendered>::new();
    let misreadings = secrets::list_new_misreadings(compiled, &StoredSite::default(), supplied);
    let readers = survey::find_readers(site, &batch);

    let mut budget = RenderBudget::default();

    'services: for service in site.services.values() {
        let backends = survey::list_stand_ins(site, service);
        let renderer = Renderer::new(service, &backends, &batch)?;

        for target in service.targets.keys() {
            let address = selected.address.as_deref().unwrap_or(STAND_IN_ADDRESS);
            let host = HostFacts {
                name: Some(to_host_name(target)),
                address: Some(address.to_owned()),
                failure: String::new(),
            };
            let rendering = match budget.render(&renderer, target, host) {
                Ok(rendering) => rendering,
                Err(errors) => {
                    faults.add(target, &errors);
                    if budget.is_spent() {
                        break 'services;
                    }
                    continue;
                }
            };

            inspect(
                compiled,
                &renderer,
                &misreadings,
                &readers,
                target,
                &rendering,
                &mut faults,
            );
            if selected.name.as_ref() != Some(target) {
                doubts.add(target, &list_confirmed(&renderer, &rendering));
                continue;
            }

            // A file that was asked for cannot be written, whatever has caused its failure.
            for doubt in &rendering.doubts {
                let fault = confirm_doubt(&renderer, &rendering, doubt).unwrap_or_else(|| Fault {
                    message: NEEDS_SECRETS.to_owned(),
                    ..doubt.clone()
                });
                faults.add(target, &[fault]);
            }
            faults.add(target, &list_uncertain_files(&renderer, &rendering));
            let announcer = render_announcer(&rendering, target, address);
            let written = list_written(rendering);
            if let Some(message) = describe_stand_ins(&backends, &written, selected) {
                let fault = Fault::new(&service.hook_key(), message);
                faults.add(target, &[fault.with_check(Check::Placeholder)]);
            }
            let first = paths.len();
            paths.extend(written.into_iter().chain(announcer));
            paths[first..].sort_by_key(|path| path.dest.clone());
        }
    }

    for mut doubt in doubts.locate(compiled) {
        doubt
            .message
            .insert_str(0, "this fails with placeholders for its secrets: ");
        findings.push(doubt.with_check(Check::Placeholder));
    }
    findings.extend(faults.locate(compiled));
    Ok(paths)
}

/// Warns of each file in which a missing secret could affect more than its own placeholder.
fn list_uncertain_files(renderer: &Renderer<'_>, rendering: &HostRendering<'_>) -> Vec<Fault> {
    let mut warnings = Vec::new();
    for (dest, path) in &rendering.paths {
        let lacks_secret = path.known_inputs.is_some();
        if lacks_secret
            && let Some(template) = rendering.find_template(dest)
            && !rendering
                .doubts
                .iter()
                .any(|doubt| doubt.key == template.name)
            && let Err(mut fault) = renderer.render_masked(rendering, template)
        {
            fault.message += ", so the host may get other lines than this file has; supply the secrets with --secrets";
            warnings.push(fault.with_check(Check::Placeholder));
        }
    }
    warnings
}

/// Returns the paths with the modes that they get on a new host.
fn list_written(rendering: HostRendering<'_>) -> Vec<Rendered> {
    let paths = rendering.paths.into_values().map(|path| Rendered {
        mode: path.rendered.mode.or(path.default_mode),
        ..path.rendered
    });
    paths.collect()
}

fn render_announcer(
    rendering: &HostRendering<'_>,
    target: &str,
    address: &str,
) -> Option<Rendered> {
    let announcer = find_announcer(rendering.hook)?;
    let host = HostLocation {
        name: to_host_name(target),
        address: address.to_owned(),
    };
    let text = announcer.format_unit(&host, true);
    Some(Rendered {
        mode: Some(0o644),
        ..Rendered::new(announcer.to_path(), Content::File(text.into()))
    })
}

fn describe_stand_ins(
    backends: &Backends,
    written: &[Rendered],
    host: &OfflineHost,
) -> Option<&'static str> {
    let has_stand_in = |path: &Rendered| {
        let text = String::from_utf8_lossy(path.content.as_bytes());
        text.contains(STAND_IN_ADDRESS)
    };

    if !backends.is_empty() {
        Some("backends() gives placeholders, because only the cluster knows the instances")
    } else if host.address.is_none() && written.iter().any(has_stand_in) {
        Some("host.address is a placeholder; set it with --address")
    } else {
        None
    }
}
