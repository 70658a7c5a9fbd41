//! Compares a site's `v3-port` with the addresses of its members. Only `site join` applies that setting.

use oxetcd_base::cluster::Address;
use oxetcd_base::util::plural::join_names;
use oxetcd_fleet::site::SiteStatus;
use oxetcd_site::{Check, Compiled, Diagnostic, V3Port, parse_member_address};

/// Returns a warning if the next `site join` would change the v3 address of a member.
pub(super) fn warn_of_pending(site: &Compiled, status: &SiteStatus) -> Option<Diagnostic> {
    let (wanted, urls) = (site.header.v3?, &status.v3_urls);

    let mut pending = Vec::new();
    for (name, written) in &site.header.members {
        let present = urls.get(name).and_then(|url| Address::parse(url).ok());
        if status.members.contains_key(name) && !is_applied(wanted, written, present) {
            pending.push(name.as_str());
        }
    }
    if pending.is_empty() {
        return None;
    }

    let effect = match wanted {
        V3Port::Open(port) => format!("open the v3 address at port {port}"),
        V3Port::Off => String::from("close the v3 address"),
    };
    let message = format!(
        "`v3-port` is not in force on {}; an apply does not change a member, but the next etcdctl site join will {effect}",
        join_names(pending)
    );
    site.report(Check::PendingV3Port, 1, message)
}

/// Returns whether a member, whose address in the site is `written`, has the `wanted` v3 address.
fn is_applied(wanted: V3Port, written: &str, present: Option<Address>) -> bool {
    let V3Port::Open(port) = wanted else {
        return present.is_none();
    };

    // The package's default has the usual port too, but only on loopback.
    let is_local_member = parse_member_address(written).is_ok_and(|member| member.is_loopback());
    present
        .is_some_and(|address| address.port == port && (is_local_member || !address.is_loopback()))
}
