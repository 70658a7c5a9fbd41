//! The clients that a site file declares. `accept` enrols them, and `state` compares them with the cluster.

mod accept;
mod certificate;
mod state;

use oxetcd_base::access::Permissions;

pub(super) use accept::{AcceptedClients, Rights, accept_option};
pub(super) use state::{ClientCheck, list_findings};

/// Formats grants as in `write /db/*; read /config/*`.
fn format_grants(permissions: &Permissions) -> String {
    let Permissions { read, write } = permissions;
    let mut parts = Vec::new();
    for (verb, patterns) in [("write", write), ("read", &(read - write))] {
        if !patterns.is_empty() {
            let patterns = Vec::from_iter(patterns.iter().map(String::as_str));
            parts.push(format!("{verb} {}", patterns.join(", ")));
        }
    }

    if parts.is_empty() {
        return String::from("no grant");
    }
    parts.join("; ")
}
