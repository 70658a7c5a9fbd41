//! Recognizes a machine that has joined under another name, which usually means that an SSH alias is mistaken.
//!
//! `etcd-cloudinit` compares a document with the host's state. Only the site knows whether the old name is still in use.

use oxetcd_site::Header;

use super::inspection::InspectedHost;
use crate::site::user_data::is_generated;

/// Says why the machine must keep its earlier name. Returns `None` if it has none, or if only its own check can object.
///
/// `is_forced` stands for `--change-site`.
pub(super) fn find_refusal(
    header: &Header,
    host: &InspectedHost,
    is_forced: bool,
) -> Option<String> {
    let earlier = host.earlier_name.as_deref()?;
    let name = &host.name;
    let is_edited = host
        .document
        .as_deref()
        .is_some_and(|text| !is_generated(text, header));

    let remedy = if header.members.contains_key(earlier) {
        String::from("To rename a member, replace it")
    } else if let Some(site) = host.sites.iter().find(|site| **site != header.name) {
        format!("It is a member of the site {site}")
    } else if is_edited {
        String::from("Its cloud-config was edited, so only you can change the name there")
    } else if is_forced {
        return None;
    } else if header.hosts.contains(earlier) || host.has_services {
        format!(
            "To rename it, first take {earlier} out of its groups, and apply; \
             --host {name} --change-site renames it at once, which removes the services of {earlier}"
        )
    } else {
        return None;
    };
    Some(format!("{}. {remedy}", describe_mismatch(name, earlier)))
}

pub(super) fn describe_mismatch(name: &str, earlier: &str) -> String {
    format!(
        "`ssh {name}` reaches the machine that has joined as {earlier}; check {name} in ~/.ssh/config"
    )
}
