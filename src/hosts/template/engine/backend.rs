//! The template test `backend`, which accepts the addresses that a balancer can use, and warns of
//! the others.
//!
//! The engine does no I/O. It lists the host names that a template has tested, and the caller
//! renders again if some of them do not resolve.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use minijinja::Environment;
use minijinja::value::Value;

use super::super::{quote, trace};
use super::findings::{self, WARNINGS_MAX};

pub type HostNames = BTreeSet<String>;

/// The keys whose values the test has rejected. A long key is cut, and then ends with `...`.
pub type SkippedKeys = BTreeSet<String>;

pub(super) fn add(engine: &mut Environment<'_>, unresolved: HostNames) {
    engine.add_test("backend", move |value: &Value| {
        let Some(fault) = find_fault(value.as_str().unwrap_or_default(), &unresolved) else {
            return true;
        };

        let origin = trace::describe_origin(value).unwrap_or_else(|| String::from("no text"));
        findings::update(|findings| {
            findings.skipped_keys.extend(trace::guess_key(value));
            if findings.skipped_backends.len() < WARNINGS_MAX {
                let warning = format!("skipped a backend ({origin}): {fault}");
                findings.skipped_backends.insert(warning);
            }
        });
        false
    });
}

fn find_fault(address: &str, unresolved: &HostNames) -> Option<&'static str> {
    if !quote::is_address(address) {
        return Some("it is not a valid HOST:PORT; correct the announced value");
    }
    if let Ok(literal) = address.parse::<SocketAddr>() {
        let is_wildcard = literal.ip().is_unspecified();
        return is_wildcard.then_some("it is a wildcard address; announce the host's own address");
    }

    let (name, _) = address.rsplit_once(':')?;
    findings::update(|findings| findings.host_names.insert(name.to_owned()));
    unresolved.contains(name).then_some(
        "this host cannot resolve its name; add the name to DNS, or announce an IP address",
    )
}
