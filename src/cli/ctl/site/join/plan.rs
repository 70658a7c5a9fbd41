//! Decides what a host needs, and checks on the host that this can work. Nothing changes there.

use oxetcd_base::cluster::secret::Secret;
use oxetcd_site::{Header, UNPRIVILEGED_PORT_MIN, V3Port, parse_member_address};

use super::closing::ClosingPort;
use super::cluster::Cluster;
use super::inspection::{DOCUMENT_PATH, InspectedHost};
use super::naming::describe_mismatch;
use super::package::Package;
use super::ssh::{Facts, SshError};
use crate::site::user_data::{
    find_token, format_for_host, has_other_secret, is_generated, list_changes,
};

pub(super) struct Planner<'a> {
    pub(super) header: &'a Header,
    pub(super) secret: &'a Secret,
    pub(super) cluster: &'a Cluster,
    pub(super) packages: &'a [Package],
    pub(super) allows_older: bool,
    pub(super) changes_site: bool,
    /// The enrolled clients of the site.
    pub(super) clients: &'a [String],
    /// Whether a member may lose a v3 port that has clients.
    pub(super) closes_v3_port: bool,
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

/// The result of the step `check` with one package.
struct Check<'a> {
    package: Option<&'a Package>,
    facts: Facts,
}

impl<'a> Planner<'a> {
    /// Returns the plan for `host`, or else all its obstacles.
    pub(super) async fn plan(&self, host: &'a InspectedHost) -> Result<HostPlan<'a>, Vec<String>> {
        let mut obstacles = self.check_member(host);
        let chosen = self.choose_document(host);
        let keeps_document = matches!(chosen, Ok(None));
        let document = chosen.unwrap_or_else(|obstacle| {
            obstacles.push(obstacle);
            None
        });

        // A single member accepts a longer list only once the new members have joined, which they do before its turn.
        // So check all but that list now.
        let is_running = self.cluster.is_running(host);
        let is_growing = document.is_some()
            && host.is_member
            && is_running
            && self.cluster.list_voters() == [host.name.as_str()]
            && self.header.members.len() > 1;
        let checked = if is_growing {
            self.format_for_single(&host.name)
        } else {
            document.clone()
        };

        let v3_port = match self.header.v3 {
            Some(V3Port::Open(port)) if host.is_member && !keeps_document => port.to_string(),
            Some(_) | None => String::new(),
        };
        let closing = self.find_closing_port(host, keeps_document);
        let closing_port = closing.as_ref().map(|closing| closing.port.to_string());
        let variables = [
            ("v3_port", v3_port),
            ("closing_port", closing_port.unwrap_or_default()),
            ("document", checked.unwrap_or_default()),
            ("keeps_document", keeps_document.to_string()),
            ("allows_older", self.allows_older.to_string()),
            ("changes_site", self.changes_site.to_string()),
        ];
        let checks = self.check_on_host(host, &variables).await;
        let checks = checks.unwrap_or_else(|error| {
            obstacles.push(error.to_string());
            Vec::new()
        });
        let check = choose_check(checks, &mut obstacles);
        if let Some((closing, check)) = closing.zip(check.as_ref()) {
            let callers = check.facts.get("callers").unwrap_or_default();
            obstacles.extend(closing.find_obstacle(self.clients, callers));
        }

        let Some(Check { package, facts }) = check.filter(|_| obstacles.is_empty()) else {
            let mismatch = host
                .earlier_name
                .iter()
                .map(|earlier| describe_mismatch(&host.name, earlier));
            return Err(mismatch.chain(obstacles).collect());
        };

        let replaced = facts.get("replaced").filter(|version| !version.is_empty());
        let installation =
            package
                .zip(facts.get("version"))
                .map(|(package, version)| Installation {
                    package,
                    version: version.to_owned(),
                    replaced: replaced.map(str::to_owned),
                });
        Ok(HostPlan {
            host,
            installation,
            needs_join: is_growing || facts.has("outdated"),
            document,
            is_absent_member: host.is_member && !is_running,
        })
    }

    /// Returns the v3 port that `host` would lose without the operator's consent.
    fn find_closing_port(&self, host: &InspectedHost, keeps_document: bool) -> Option<ClosingPort> {
        if !host.is_member || keeps_document || self.closes_v3_port {
            return None;
        }
        ClosingPort::find(self.header.v3?, host.document.as_deref())
    }

    /// Lists the obstacles that only a member can have.
    fn check_member(&self, host: &InspectedHost) -> Vec<String> {
        let written = self.header.members.get(&host.name);
        let Some(address) = written.and_then(|text| parse_member_address(text).ok()) else {
            return Vec::new();
        };

        let mut obstacles = Vec::from_iter(host.check_address(&address).err());
        if address.port < UNPRIVILEGED_PORT_MIN && !host.has_joined_with(&address) {
            obstacles.push(format!(
                "etcd does not run as root, so it cannot listen at {address}; in `members`, choose a port from {UNPRIVILEGED_PORT_MIN} on"
            ));
        }
        if host.has_quorum && self.cluster.role(&host.name).is_none() {
            obstacles.push(format!(
                "it runs in a cluster, but no member that responds with this fleet's secret knows it; check its name, \
                 and that you can reach {address} from here. If it has never joined a site, stop its etcd"
            ));
        }
        obstacles
    }

    fn choose_document(&self, host: &InspectedHost) -> Result<Option<String>, String> {
        let is_known = self.cluster.role(&host.name).is_some();
        let kept = host.document.as_deref();
        if kept.is_some_and(|text| !is_generated(text, self.header)) {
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

    /// Returns the document that the member `name` would get if it stayed the only one.
    fn format_for_single(&self, name: &str) -> Option<String> {
        let mut header = self.header.clone();
        header.members.retain(|member, _| member == name);
        format_for_host(&header, self.secret, name, None).ok()
    }

    fn is_member_named_in(&self, document: &str) -> bool {
        let written = self.header.members.values();
        written
            .filter_map(|text| parse_member_address(text).ok())
            .any(|address| document.contains(&format!("\"{address}\"")))
    }

    /// Runs the step `check` with each package, or once without any.
    async fn check_on_host(
        &self,
        host: &InspectedHost,
        variables: &[(&str, String)],
    ) -> Result<Vec<Check<'a>>, SshError> {
        let mut packages = Vec::from_iter(self.packages.iter().map(Some));
        if packages.is_empty() {
            packages.push(None);
        }

        let mut checks = Vec::new();
        for package in packages {
            let facts = host.ssh.run("check", variables, package).await?;
            checks.push(Check { package, facts });
        }
        Ok(checks)
    }
}

/// Returns the check of the one package that fits the host, and adds the `obstacles` that the host has reported.
fn choose_check<'a>(checks: Vec<Check<'a>>, obstacles: &mut Vec<String>) -> Option<Check<'a>> {
    let (misfits, mut others): (Vec<_>, Vec<_>) = checks
        .into_iter()
        .partition(|check| check.facts.has("misfit"));

    let fitting = Vec::from_iter(others.iter().filter(|check| check.facts.has("fits")));
    if let [first, second, ..] = fitting[..] {
        obstacles.push(format!(
            "both {} and {} fit; give only one of them",
            first.path(),
            second.path()
        ));
    }
    if others.is_empty() && !misfits.is_empty() {
        let causes = misfits.iter().map(|check| {
            format!(
                "{}: {}",
                check.path(),
                check.facts.get("misfit").unwrap_or_default()
            )
        });
        obstacles.push(format!(
            "no package fits; add one for this host:\n{}",
            Vec::from_iter(causes).join("\n")
        ));
    }

    // Prefer the verdict of the package that would be installed. Without one, the host's own obstacles still count.
    let relevant = if others.is_empty() { &misfits } else { &others };
    for obstacle in relevant
        .iter()
        .flat_map(|check| check.facts.list_texts("obstacle"))
    {
        if !obstacles.contains(&obstacle) {
            obstacles.push(obstacle);
        }
    }
    others.pop()
}

impl Check<'_> {
    fn path(&self) -> &str {
        self.package.map_or("", |package| &package.path)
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
            steps.extend(
                self.host
                    .earlier_name
                    .iter()
                    .map(|earlier| format!("give up the name {earlier}")),
            );
            if let Some((kept, document)) = self.host.document.as_ref().zip(self.document.as_ref())
            {
                steps.extend(list_changes(kept, document));
            }
        }
        steps.join(", ")
    }
}
