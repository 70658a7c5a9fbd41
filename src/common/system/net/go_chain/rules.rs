//! The rules for the extensions in a chain. A chain begins with the client's certificate.

use tokio_rustls::rustls::CertificateError;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{ParsedExtension, X509Extension};
use x509_parser::x509::X509Version;

use super::defect::ChainDefect;
use super::names;
use crate::net::certificate;

/// The encoded identifier 2.5.29.32.0, which stands for every policy.
const ANY_POLICY: &[u8] = &[0x55, 0x1d, 0x20, 0];

/// Checks what each certificate of a chain needs, the root too.
pub(super) fn check_extensions(certificate: &X509Certificate<'_>) -> Result<(), CertificateError> {
    // The other checks would take a malformed or repeated extension for a missing one.
    let is_well_formed = (certificate.version() == X509Version::V3
        || certificate.extensions().is_empty())
        && certificate.extensions_map().is_ok()
        && certificate.basic_constraints().is_ok()
        && certificate.key_usage().is_ok()
        && certificate.subject_alternative_name().is_ok()
        && certificate.name_constraints().is_ok()
        && certificate.policy_constraints().is_ok();
    let (true, Ok(usage)) = (is_well_formed, certificate.extended_key_usage()) else {
        return Err(CertificateError::BadEncoding);
    };
    if let Some(unknown) = certificate
        .iter_extensions()
        .find(|one| one.critical && !is_understood(one))
    {
        let (subject, oid) = (
            certificate.subject().to_string(),
            unknown.oid.to_id_string(),
        );
        return Err(ChainDefect::CriticalExtension { subject, oid }.into());
    }
    let is_for_clients = usage.is_none_or(|usage| usage.value.client_auth || usage.value.any);
    is_for_clients.ok_or(CertificateError::InvalidPurpose)
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "Go knows no other extension"
)]
fn is_understood(extension: &X509Extension<'_>) -> bool {
    use ParsedExtension as E;
    match extension.parsed_extension() {
        E::SubjectAlternativeName(all) => all.general_names.iter().any(names::is_known),
        E::NameConstraints(all) => {
            let mut subtrees = all
                .permitted_subtrees
                .iter()
                .chain(&all.excluded_subtrees)
                .flatten();
            subtrees.all(|subtree| names::is_known(&subtree.base))
        }
        E::KeyUsage(_)
        | E::ExtendedKeyUsage(_)
        | E::BasicConstraints(_)
        | E::CRLDistributionPoints(_)
        | E::CertificatePolicies(_)
        | E::PolicyConstraints(_)
        | E::PolicyMappings(_)
        | E::InhibitAnyPolicy(_) => true,
        _ => false,
    }
}

/// Checks that `issuer` may stand above `chain`.
pub(super) fn check_issuer(
    issuer: &X509Certificate<'_>,
    is_root: bool,
    chain: &[&X509Certificate<'_>],
) -> Result<(), CertificateError> {
    let refuse =
        |defect: fn(String) -> ChainDefect| Err(defect(issuer.subject().to_string()).into());
    // Only a root may have version 1, or every client with such a certificate could issue others.
    if !(certificate::is_marked_as_issuer(&issuer.as_raw().into()) && (is_root || issuer.is_ca())) {
        return refuse(ChainDefect::NotAnIssuer);
    }
    match check_extensions(issuer) {
        Err(CertificateError::InvalidPurpose) => return refuse(ChainDefect::IssuerUsage),
        checked => checked?,
    }
    if let Ok(Some(constraints)) = issuer.basic_constraints()
        && let Some(intermediates_max) = constraints.value.path_len_constraint
        && chain.len() - 1 > intermediates_max as usize
    {
        return refuse(ChainDefect::PathLength);
    }
    Ok(())
}

/// Checks the policies of a chain without its root. They count only under `requireExplicitPolicy`. Then this is stricter than
/// Go: it follows no mapping, and applies `inhibitAnyPolicy` to the whole chain.
pub(super) fn check_policies(chain: &[&X509Certificate<'_>]) -> Result<(), CertificateError> {
    let is_required = chain.iter().zip(0..).any(|(one, below)| {
        let constraints = one.policy_constraints().ok().flatten();
        constraints
            .and_then(|all| all.value.require_explicit_policy)
            .is_some_and(|skipped| skipped <= below)
    });
    if !is_required {
        return Ok(());
    }
    let is_unmapped = chain
        .iter()
        .all(|one| matches!(one.policy_mappings(), Ok(None)));
    let allows_any = chain
        .iter()
        .all(|one| matches!(one.inhibit_anypolicy(), Ok(None)));
    let mut lists: Vec<_> = chain.iter().map(|one| list_policies(one)).collect();
    for list in &mut lists {
        list.retain(|policy| allows_any || *policy != ANY_POLICY);
    }
    let is_shared = |policy| {
        lists
            .iter()
            .all(|list| list.contains(policy) || list.contains(&ANY_POLICY))
    };
    if is_unmapped && lists.iter().flatten().any(is_shared) {
        return Ok(());
    }
    Err(ChainDefect::Policy.into())
}

fn list_policies<'a>(certificate: &'a X509Certificate<'_>) -> Vec<&'a [u8]> {
    for extension in certificate.extensions() {
        if let ParsedExtension::CertificatePolicies(all) = extension.parsed_extension() {
            return all.iter().map(|one| one.policy_id.as_bytes()).collect();
        }
    }
    Vec::new()
}
