//! The addresses that the site file gives to hosts. Hosts get them as the ordinary variable `ansible_host`.

use core::net::IpAddr;
use std::collections::BTreeMap;

use oxetcd_base::cluster::{Address, InvalidAddress};
use oxetcd_base::yaml::node::{Node, Value};
use oxetcd_template::site::{Layer, SiteVars, VarValue};

use crate::checks::Check;
use crate::diagnostic::Diagnostic;
use crate::diagnostic::findings::Findings;
use crate::settings::document::{Document, read_pairs};

pub(crate) const VARIABLE: &str = "ansible_host";

const CLIENT_PORT: u16 = 4001;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Addresses {
    file: String,
    hosts: BTreeMap<String, HostAddress>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct HostAddress {
    /// An IP address without brackets, or a DNS name.
    text: String,
    line: usize,
    is_from_group: bool,
}

impl Addresses {
    /// Reads the addresses of the members and of the groups' hosts, and reports their contradictions.
    pub(crate) fn read(document: &Document, findings: &mut Findings) -> Self {
        let mut addresses = Self {
            file: document.file.clone(),
            hosts: BTreeMap::new(),
        };

        for (name, value) in read_pairs(&document.root, "members") {
            if let Some(host) = name.scalar()
                && let Some(Ok(address)) = value.scalar().map(parse_member_address)
            {
                let address = HostAddress {
                    text: address.without_zone().host,
                    line: name.position.line,
                    is_from_group: false,
                };
                addresses.hosts.insert(host.to_owned(), address);
            }
        }

        for (_, group) in read_pairs(&document.root, "groups") {
            for (name, value) in read_pairs(group, "hosts") {
                if value.value != Value::Null {
                    addresses.add(name, value, findings);
                }
            }
        }
        addresses
    }

    /// Returns whether a group gives an address.
    pub(crate) fn has_any_in_groups(&self) -> bool {
        self.hosts.values().any(|address| address.is_from_group)
    }

    /// Returns `vars` with the address of each host, unless one of the user's variables has that name.
    pub(crate) fn add_to(&self, vars: &SiteVars) -> SiteVars {
        let mut extended = vars.clone();
        if vars.defaults.contains_key(VARIABLE) {
            return extended;
        }

        for (host, target) in &mut extended.targets {
            if let Some(address) = self.hosts.get(host)
                && find_variable(vars, host).is_none()
            {
                let value = VarValue::Text(address.text.clone());
                target.layers.push(extended.layers.len());
                extended
                    .layers
                    .push(Layer::from([(VARIABLE.to_owned(), value)]));
            }
        }
        extended
    }

    /// Warns of each host whose variable in `vars` replaces its address with another.
    pub(crate) fn check_variables(&self, vars: &SiteVars, findings: &mut Findings) {
        for (host, address) in &self.hosts {
            if let Some(VarValue::Text(text)) = find_variable(vars, host)
                && are_contradictory(&address.text, text)
            {
                let message = format!(
                    "{host} has the address {} here, but templates get {text} from its variable {VARIABLE}; \
                     correct one of them, or remove the variable",
                    address.text
                );
                findings.report(Check::DoubtfulAddress, &self.file, address.line, message);
            }
        }
    }

    /// Returns a warning if a group gives `host` another address than the one that it has `reported`.
    pub(crate) fn check_reported(&self, host: &str, reported: &str) -> Option<Diagnostic> {
        let HostAddress {
            text,
            line,
            is_from_group,
        } = self.hosts.get(host)?;
        if !is_from_group || !are_contradictory(text, reported) {
            return None;
        }

        let message = format!(
            "{host} has the address {text} here, but reports {reported}; correct it, unless the host has both"
        );
        Some(Diagnostic::new(
            Check::DoubtfulAddress,
            &self.file,
            *line,
            message,
        ))
    }

    fn add(&mut self, name: &Node, value: &Node, findings: &mut Findings) {
        let host = name.scalar().unwrap_or_default();
        let line = name.position.line;
        let Some(text) = value.scalar().and_then(parse_host_address) else {
            let message = format!(
                "the address of {host} must be one IP address or DNS name without a port, as in `{host}: 10.0.0.1`"
            );
            return findings.error(&self.file, line, message);
        };

        if let Some(known) = self.hosts.get(host) {
            if !are_equal(&known.text, &text) {
                let message = format!(
                    "{host} has the address {text} here, but {} on line {}; keep only one",
                    known.text, known.line
                );
                findings.error(&self.file, line, message);
            }
            return;
        }

        let mut others = self.hosts.iter();
        if let Some((other, _)) = others.find(|(_, known)| are_equal(&known.text, &text)) {
            let message = format!("{host} has the address of {other}; give each host its own");
            findings.report(Check::DoubtfulAddress, &self.file, line, message);
        }

        let address = HostAddress {
            text,
            line,
            is_from_group: true,
        };
        self.hosts.insert(host.to_owned(), address);
    }
}

/// Parses a value of `members` into the member's client endpoint.
pub fn parse_member_address(text: &str) -> Result<Address, InvalidAddress> {
    let address = Address::parse_with_port(text, CLIENT_PORT)?;
    if text.contains('/') || address.port == 0 || address.is_unspecified() {
        return Err(InvalidAddress {
            what: String::from("is a URL, or names no host and port"),
            expected: "an address such as 10.0.0.1 or 10.0.0.1:4001",
        });
    }
    Ok(address.with_tls(true))
}

/// Returns the value that a host has from its groups or its own files.
fn find_variable<'v>(vars: &'v SiteVars, host: &str) -> Option<&'v VarValue> {
    let mut layers = vars.list_layers(host).into_iter().rev();
    layers.find_map(|layer| layer.get(VARIABLE))
}

/// Returns an IP address without its brackets, or a DNS name.
fn parse_host_address(text: &str) -> Option<String> {
    let bare = text.trim_start_matches('[').trim_end_matches(']');
    if let Ok(address) = bare.parse::<IpAddr>() {
        return (!address.is_unspecified()).then(|| bare.to_owned());
    }

    // A name whose last label is a number is a mistyped IPv4 address.
    let last_label = text.rsplit('.').next()?;
    let is_name = last_label.parse::<u64>().is_err()
        && Address::parse_with_port(text, 0).is_ok_and(|address| address.host == text);
    is_name.then(|| text.to_owned())
}

fn are_equal(left: &str, right: &str) -> bool {
    match (left.parse::<IpAddr>(), right.parse::<IpAddr>()) {
        (Ok(left), Ok(right)) => left == right,
        _ => left.eq_ignore_ascii_case(right),
    }
}

/// Returns whether two addresses are known to differ. A name may resolve to any IP address.
fn are_contradictory(left: &str, right: &str) -> bool {
    left.parse::<IpAddr>().is_ok() && right.parse::<IpAddr>().is_ok() && !are_equal(left, right)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compile;
    use crate::tests::edit_example;

    /// Compiles the example with these hosts. Returns the addresses of h1 and h2, and the diagnostics.
    fn compile_hosts(hosts: &str, vars: &str) -> String {
        let site = format!(
            "name: production\nmembers: {{h1: '[fd00::1]:4002'}}\ngroups:\n  \
             web: {{hosts: {hosts}, services: [shop, edge], vars: {{version: one, {vars}}}}}"
        );
        let page = "{{ version }} {{ ansible_host }}";
        let sources = edit_example(&[
            ("site.yaml", &site),
            ("services/shop/files/srv/shop/index.html.j2", page),
        ]);

        let (mut words, diagnostics) = match compile(&sources) {
            Ok(compiled) => {
                let json = &compiled.keys["/sites/production/services/shop/vars"];
                let vars = SiteVars::from_json(json).expect("valid variables");
                let addresses = ["h1", "h2"].map(|host| vars.find(host, VARIABLE)?.to_text());
                (
                    Vec::from_iter(addresses.into_iter().flatten()),
                    compiled.warnings,
                )
            }
            Err(errors) => (Vec::new(), errors),
        };
        words.extend(diagnostics.iter().map(ToString::to_string));
        words.join(" ")
    }

    #[test]
    fn a_host_has_its_address_unless_a_variable_replaces_it() {
        for (hosts, vars, expected) in [
            ("[h1, h2]", "", "fd00::1"),
            ("{h1: null, h2: 10.0.0.2}", "", "fd00::1 10.0.0.2"),
            ("{h1: 'fd00:0::1', h2: '[fd00::2]'}", "", "fd00::1 fd00::2"),
            ("{h2: h2.example}", "", "h2.example"),
            ("{h2: 10.0.0.2}", "ansible_host: h2.example", "h2.example"),
        ] {
            assert_eq!(compile_hosts(hosts, vars), expected);
        }
    }

    #[test]
    fn invalid_addresses_and_contradictions_are_reported() {
        for (hosts, vars, part) in [
            (
                "{h2: '10.0.0.2:22'}",
                "",
                "error: the address of h2 must be",
            ),
            ("{h2: 10.0.0.256}", "", "error: the address of h2 must be"),
            ("{h2: 10.0.0.0/24}", "", "error: the address of h2 must be"),
            ("{h2: {ansible_host: h2}}", "", "as in `h2: 10.0.0.1`"),
            (
                "{h1: 10.0.0.1}",
                "",
                "error: h1 has the address 10.0.0.1 here, but fd00::1 on line 2",
            ),
            (
                "{h2: 10.0.0.2, h3: 10.0.0.2}",
                "",
                "warning: h3 has the address of h2",
            ),
            (
                "{h2: 10.0.0.2}",
                "ansible_host: 10.0.0.9",
                "warning: h2 has the address 10.0.0.2 here, but templates get 10.0.0.9",
            ),
        ] {
            let printed = compile_hosts(hosts, vars);
            assert!(
                printed.contains("site.yaml:4: ") && printed.contains(part),
                "{printed}"
            );
        }
    }
}
