//! Decides what a host needs, and checks on the host that this can work. Nothing changes there.

use oxetcd_base::cluster::secret::Secret;
use oxetcd_site::{Header, parse_member_address};

use super::cluster::Cluster;
use super::inspection::{DOCUMENT_PATH, InspectedHost};
use super::package::Package;
use super::ssh::Facts;
use crate::site::user_data::{find_token, format_for_host, has_other_secret, is_generated};

pub(super) struct Planner<'a> {
    pub(super) header: &'a Header,
    pub(super) secret: &'a Secret,
    pub(super) cluster: &'a Cluster,
    pub(super) packages: &'a [Package],
    pub(super) allows_older: bool,
}

pub(super) struct HostPlan<'a> {
    pub(super) host: &'a InspectedHost,
    pub(super) installation: Option<Installation<'a>>,
    /// The site's cloud-config for the host, or `None` if the host keeps one that the operator has written.
    pub(super) document: Option<String>,
    /// Whether applying `document` writes a file or starts a unit.
    pub(super) needs_join: bool,
    /// Whether the host is a member that is new or down, so that a restart takes nothing from the cluster.
    pub(super) is_absent_member: bool,
}

pub(super) struct Installation<'a> {
    pub(super) package: &'a Package,
    version: String,
    replaced: Option<String>,
}

impl<'a> Planner<'a> {
    pub(super) async fn plan(&self, host: &'a InspectedHost) -> Result<HostPlan<'a>, String> {
        self.check_member(host)?;
        let document = self.choose_document(host)?;

        // Ask the cluster too, so that one slow read cannot make running members restart together.
        let is_seen = self.cluster.has_leader() && self.cluster.find_own_report(host).is_some();
        let is_running = host.has_quorum || is_seen;

        // A single member accepts a longer list only once the new members have joined, which they do before its turn.
        let is_growing = is_running
            && self.cluster.list_voters() == [host.name.as_str()]
            && self.header.members.len() > 1;
        let checked = if is_growing { None } else { document.clone() };
        let (package, mut facts) = self.check_on_host(host, checked).await?;

        let replaced = facts
            .remove("replaced")
            .filter(|version| !version.is_empty());
        let installation = package
            .zip(facts.remove("version"))
            .map(|(package, version)| Installation {
                package,
                version,
                replaced,
            });
        let needs_join = document.is_some() && (is_growing || facts.contains_key("outdated"));

        Ok(HostPlan {
            host,
            installation,
            document,
            needs_join,
            is_absent_member: host.is_member && !is_running,
        })
    }

    fn check_member(&self, host: &InspectedHost) -> Result<(), String> {
        let written = self.header.members.get(&host.name);
        let Some(address) = written.and_then(|text| parse_member_address(text).ok()) else {
            return Ok(());
        };

        // Trust an address that the host already uses, whatever leads there.
        let quoted = format!(" addr: \"{address}\"");
        if !host
            .document
            .as_ref()
            .is_some_and(|kept| kept.contains(&quoted))
        {
            host.check_address(&address.host)?;
        }
        if host.has_quorum && self.cluster.role(&host.name).is_none() {
            return Err(format!(
                "it runs in a cluster, but no member that responds with this fleet's secret knows it; check its name, \
                 and that you can reach {address} from here. If it has never joined a site, stop its etcd"
            ));
        }
        Ok(())
    }

    fn choose_document(&self, host: &InspectedHost) -> Result<Option<String>, String> {
        let is_known = self.cluster.role(&host.name).is_some();
        let kept = host.document.as_deref();
        if kept.is_some_and(|text| !is_generated(text)) {
            if is_known {
                return Ok(None);
            }
            return Err(format!(
                "it has a cloud-config of its own; to replace that, move {DOCUMENT_PATH} away"
            ));
        }

        // The name alone proves nothing, because another fleet may have a host of the same name.
        let is_enrolled = is_known && kept.is_some_and(|text| self.is_member_named_in(text));
        if !is_enrolled && kept.is_some_and(|text| has_other_secret(text, self.secret)) {
            return Err(format!(
                "it has joined with another secret, and no member that responds knows this host. If you have replaced \
                 that secret and the members still have their data, start them first. Otherwise, to give the host and any \
                 keys on it to this fleet, move {DOCUMENT_PATH} away"
            ));
        }

        // Keep the token of an enrolled worker, because a new one would restart its etcd.
        let token = kept.and_then(find_token).filter(|_| is_enrolled);
        let document = format_for_host(self.header, self.secret, &host.name, token);
        document.map(Some).map_err(|exit| exit.reason().to_owned())
    }

    fn is_member_named_in(&self, document: &str) -> bool {
        let written = self.header.members.values();
        written
            .filter_map(|text| parse_member_address(text).ok())
            .any(|address| document.contains(&format!("\"{address}\"")))
    }

    /// Returns the one package that fits the host, if any were given, and the result of the check with it.
    async fn check_on_host(
        &self,
        host: &InspectedHost,
        document: Option<String>,
    ) -> Result<(Option<&'a Package>, Facts), String> {
        let variables = [
            ("document", document.unwrap_or_default()),
            ("allows_older", self.allows_older.to_string()),
        ];
        if self.packages.is_empty() {
            let checked = host.ssh.run("check", &variables, None).await;
            return Ok((None, checked.map_err(|error| error.to_string())?));
        }

        let mut fitting = None;
        let mut misfits = Vec::new();
        for package in self.packages {
            let checked = host.ssh.run("check", &variables, Some(package)).await;
            let facts = checked.map_err(|error| error.to_string())?;
            if let Some(cause) = facts.get("misfit") {
                misfits.push(format!("{}: {cause}", package.path));
            } else if let Some((other, _)) = fitting.replace((package, facts)) {
                return Err(format!(
                    "both {} and {} fit; give only one of them",
                    other.path, package.path
                ));
            }
        }

        let (package, facts) = fitting.ok_or_else(|| {
            format!(
                "no package fits; add one for this host:\n{}",
                misfits.join("\n")
            )
        })?;
        Ok((Some(package), facts))
    }
}

impl HostPlan<'_> {
    pub(super) fn is_empty(&self) -> bool {
        self.installation.is_none() && !self.needs_join
    }

    pub(super) fn replaces_package(&self) -> bool {
        self.installation
            .as_ref()
            .is_some_and(|installation| installation.replaced.is_some())
    }

    pub(super) fn describe(&self) -> String {
        let mut steps = Vec::new();
        if let Some(Installation {
            version, replaced, ..
        }) = &self.installation
        {
            steps.push(match replaced {
                Some(replaced) => format!("replace {replaced} with {version}"),
                None => format!("install {version}"),
            });
        }
        if self.needs_join {
            let role = if self.host.is_member {
                "member"
            } else {
                "worker"
            };
            steps.push(format!("join as a {role}"));
        }
        steps.join(", ")
    }
}
