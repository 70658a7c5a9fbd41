//! The setting `clients`: the programs that keep their own keys in a site's cluster.
//!
//! A declaration gives no right, because a deployer can edit it. Only a holder of the fleet's secret enrols a client.

use std::collections::{BTreeMap, BTreeSet};

use oxetcd_base::access::{Permissions, site_layout as layout};
use oxetcd_base::yaml::node::Node;

use super::Header;
use crate::diagnostic::findings::Findings;
use crate::settings::Kind;
use crate::settings::document::{Document, read_names, read_pairs};

/// The directories whose keys decide what hosts run, and where balancers send requests.
const RESERVED: [&str; 2] = [layout::SITES_PREFIX, "/services"];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Client {
    /// The grants. As in a roles file, a client may read what it may write.
    pub permissions: Permissions,
    /// The path of the certificate, relative to the site's directory.
    pub certificate: Option<String>,
    /// The line of the site file that names the client.
    pub line: usize,
}

impl Client {
    /// Returns a grant that matches `directory`, a key below it, or a directory above it.
    fn find_overlap(&self, directory: &str) -> Option<&str> {
        let below = format!("{}/", directory.trim_end_matches('/'));
        let overlaps = |pattern: &&String| {
            let start = match pattern.strip_suffix('*') {
                Some(prefix) => prefix.to_owned(),
                None => format!("{pattern}/"),
            };
            below.starts_with(&start) || start.starts_with(&below)
        };

        let mut patterns = self.permissions.patterns();
        patterns.find(overlaps).map(String::as_str)
    }
}

impl Header {
    pub(crate) fn list_certificates(&self) -> impl Iterator<Item = &str> {
        let clients = self.clients.values();
        clients.filter_map(|client| client.certificate.as_deref())
    }
}

/// Reads the clients of a site whose `header` has its members and hosts.
pub(super) fn read_clients(
    document: &Document,
    header: &Header,
    findings: &mut Findings,
) -> BTreeMap<String, Client> {
    let mut clients = BTreeMap::new();
    for (key, section) in read_pairs(&document.root, "clients") {
        document.check_literal("a client", key, Kind::Name, findings);
        let name = key.scalar().unwrap_or_default();

        let [read, write] = ["read", "write"]
            .map(|setting| BTreeSet::from_iter(read_names(section, setting).into_keys()));
        let certificate = section.get("certificate").and_then(Node::scalar);
        let client = Client {
            permissions: Permissions {
                read: &read | &write,
                write,
            },
            certificate: certificate.and_then(|path| Kind::SourcePath.normalize(path, true)),
            line: key.position.line,
        };

        for message in list_mistakes(name, &client, header) {
            findings.error(&document.file, client.line, message);
        }
        clients.insert(name.to_owned(), client);
    }
    clients
}

fn list_mistakes(name: &str, client: &Client, header: &Header) -> Vec<String> {
    let mut mistakes = Vec::new();
    if client.permissions.is_empty() {
        mistakes.push(format!(
            "the client {name} has no grant; add one, such as `write: [/{name}/*]`"
        ));
    }
    for directory in RESERVED {
        if let Some(pattern) = client.find_overlap(directory) {
            mistakes.push(format!(
                "the grant {pattern} of the client {name} overlaps {directory}, which belongs to sites; grant a prefix of its own"
            ));
        }
    }

    if header.hosts.contains(name) || header.members.contains_key(name) {
        mistakes.push(format!(
            "{name} is a host of the site, which needs that name for itself; choose another name for the client"
        ));
    }
    mistakes
}

#[cfg(test)]
mod tests {
    use crate::tests::edit_example;
    use crate::{Header, V3Port, compile};

    const HEAD: &str = "name: production\nmembers: {h1: 10.0.0.1}
groups: {web: {hosts: [h1], services: [shop, edge], vars: {version: 1.3.0}}}\n";

    fn read(line: &str) -> Result<Header, String> {
        let sources = edit_example(&[("site.yaml", &format!("{HEAD}{line}\n"))]);
        let compiled = compile(&sources).map_err(|errors| errors[0].to_string())?;
        Ok(compiled.header)
    }

    #[test]
    fn a_client_may_read_what_it_may_write() {
        let header = read("clients: {db: {read: [/sites2], write: [/service/*]}}").expect("valid");
        let permissions = &header.clients["db"].permissions;
        assert_eq!(Vec::from_iter(&permissions.read), ["/service/*", "/sites2"]);
        assert_eq!(Vec::from_iter(&permissions.write), ["/service/*"]);
    }

    #[test]
    fn mistakes_of_a_client_are_refused() {
        for (client, part) in [
            ("db: {write: [/*]}", "overlaps /s"),
            ("db: {write: [/service*]}", "overlaps /services"),
            ("db: {write: [/services]}", "overlaps /services"),
            ("db: {read: [/sites/other/secrets/*]}", "overlaps /sites"),
            ("db: {read: [//sites/*]}", "expected a key"),
            ("db: {read: [/a/../sites/*]}", "expected a key"),
            ("db: {read: [/a/*/b]}", "expected a key"),
            ("sites: {read: ['/${host}/*']}", "expected a key"),
            ("db: {read: [/a], certificate: ../a}", "inside the site's"),
            ("db: {read: [/a], certificate: /etc/a}", "inside the site's"),
            ("db: {read: [/a], role: root}", "unknown setting"),
            ("db: {}", "has no grant"),
            ("a.b: {read: [/a]}", "a client: expected a name"),
            ("h1: {read: [/a]}", "is a host of the site"),
        ] {
            let error = read(&format!("clients: {{{client}}}")).expect_err(client);
            assert!(error.starts_with("site.yaml:4: error"), "{error}");
            assert!(error.contains(part), "{client}: {error}");
        }
    }

    #[test]
    fn the_v3_port_must_be_free() {
        for (line, expected) in [
            ("", None),
            ("v3-port: 2379", Some(V3Port::Open(2379))),
            ("v3-port: off", Some(V3Port::Off)),
        ] {
            assert_eq!(read(line).expect(line).v3, expected);
        }

        for (port, part) in [
            ("0", "expected a port"),
            ("on", "expected a port"),
            ("4001", "is already the client port"),
            ("7001", "is already the client port"),
            ("8000", "etcd uses port 8000 on the member h1"),
        ] {
            let error = read(&format!("v3-port: {port}")).expect_err(port);
            assert!(error.contains(part), "{port}: {error}");
        }
    }
}
