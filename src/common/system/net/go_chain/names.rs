//! Name constraints. As in Go, they apply to subject alternative names, and not to the subject.

use std::mem::discriminant;
use std::net::Ipv4Addr;

use iri_string::types::UriStr;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{GeneralName, NameConstraints};

use super::defect::ChainDefect;
use crate::net::certificate;

/// Applies the constraints of each certificate to those before it.
pub(super) fn check_constraints(chain: &[&X509Certificate<'_>]) -> Result<(), ChainDefect> {
    for (position, issuer) in chain.iter().enumerate() {
        if let Ok(Some(constraints)) = issuer.name_constraints()
            && !chain[..position]
                .iter()
                .all(|one| is_within(one, constraints.value))
        {
            return Err(ChainDefect::ExcludedName(issuer.subject().to_string()));
        }
    }
    Ok(())
}

/// Returns the subject alternative names.
pub(super) fn list<'a>(certificate: &'a X509Certificate<'_>) -> &'a [GeneralName<'a>] {
    let names = certificate.subject_alternative_name().ok().flatten();
    names.map_or(&[], |names| &names.value.general_names)
}

/// Returns whether Go reads this type of name.
pub(super) fn is_known(name: &GeneralName<'_>) -> bool {
    use GeneralName as N;
    matches!(
        name,
        N::DNSName(_) | N::RFC822Name(_) | N::URI(_) | N::IPAddress(_)
    )
}

/// Returns whether the constraints allow all names of a certificate.
fn is_within(certificate: &X509Certificate<'_>, constraints: &NameConstraints<'_>) -> bool {
    let lists = [
        &constraints.permitted_subtrees,
        &constraints.excluded_subtrees,
    ];
    let is_allowed = |name: &GeneralName<'_>| {
        if !is_known(name) {
            return !matches!(name, GeneralName::Invalid(..));
        }
        let [mut permitted, mut excluded] = lists.map(|list| {
            let bases = list.iter().flatten().map(|subtree| &subtree.base);
            bases
                .filter(|base| discriminant(*base) == discriminant(name))
                .peekable()
        });
        (permitted.peek().is_none() || permitted.any(|base| compare(name, base) == Some(true)))
            && excluded
                .all(|base| compare(name, base) == Some(false) && !is_wildcard_for(name, base))
    };
    // The parser skips a malformed list.
    lists.iter().any(|list| list.is_some()) && list(certificate).iter().all(is_allowed)
}

/// Returns whether a name is in the subtree of `base`; none if it cannot be compared.
fn compare(name: &GeneralName<'_>, base: &GeneralName<'_>) -> Option<bool> {
    use GeneralName as N;
    match (name, base) {
        (N::DNSName(host), N::DNSName(domain)) => compare_host(host, domain),
        (N::RFC822Name(mailbox), N::RFC822Name(base)) if !mailbox.contains(['"', '\\']) => {
            let (user, host) = mailbox.split_once('@')?;
            match base.split_once('@') {
                Some((only, domain)) => Some(user == only && host.eq_ignore_ascii_case(domain)),
                None => compare_host(host, base),
            }
        }
        (N::URI(uri), N::URI(domain)) => {
            let host = UriStr::new(uri).ok()?.authority_components()?.host();
            let is_name = !host.contains(['[', '%']) && host.parse::<Ipv4Addr>().is_err();
            compare_host(host, domain).filter(|_| is_name)
        }
        (N::IPAddress(address), N::IPAddress(range)) => {
            let (network, mask) = range.split_at(range.len() / 2);
            let mut bytes = address.iter().zip(network).zip(mask);
            Some(
                address.len() == network.len()
                    && bytes.all(|((one, other), mask)| one & mask == other & mask),
            )
        }
        _ => None,
    }
}

/// Compares a host with a domain, which includes itself unless it begins with a dot.
fn compare_host(host: &str, domain: &str) -> Option<bool> {
    if host.split('.').any(str::is_empty) || !host.bytes().all(|byte| byte.is_ascii_graphic()) {
        return None;
    }
    let (host, domain) = (host.to_ascii_lowercase(), domain.to_ascii_lowercase());
    let suffix = format!(".{}", domain.trim_prefix('.'));
    Some(domain.is_empty() || host == domain || host.ends_with(&suffix))
}

fn is_wildcard_for(name: &GeneralName<'_>, base: &GeneralName<'_>) -> bool {
    matches!((name, base), (GeneralName::DNSName(name), GeneralName::DNSName(host)) if certificate::is_name_of(name, host))
}
