//! `etcdctl status SITE` and `status SERVICE`: prints the view of a site's services.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use clap::ArgMatches;

use oxetcd_base::access::site_layout::is_valid_name;
use oxetcd_base::util::plural::counted;
use oxetcd_base::yaml::report::suggestion;
use oxetcd_fleet::report::{Level, split_journals};
use oxetcd_fleet::rollout::advice::quote;
use oxetcd_fleet::services::view::{
    Advice, Finding, ListedService, ServiceHost, ServiceView, Version,
};
use oxetcd_site::{Header, find_site_file, read_header, read_name_and_members};
use oxetcd_system::host::client_name::adapt_message;

use super::clients::list_findings;
use super::comparison::check_cluster;
use super::credentials::connect_options;
use super::locate::{choose_site, format_program};
use crate::frame::session::Session;
use crate::frame::terminal::repeats::fold_repeats;
use crate::frame::terminal::table;
use crate::wait::explain::to_line;
use crate::{Exit, GlobalOptions};

/// The number of lines that are printed from the end of a failed step's output.
const OUTPUT_LINES_MAX: usize = 12;

/// The number of hosts in one state that are named rather than counted.
const NAMED_HOSTS_MAX: usize = 4;

pub(crate) struct SiteScreen {
    header: Header,
    /// The only service to show.
    service: Option<String>,
    /// The start of a command that reaches this site from the current directory.
    program: String,
    /// The command that applies this site, which takes the path as its argument.
    apply_command: String,
}

impl SiteScreen {
    /// Needs only the site's name and members, so that no other mistake hides the status.
    ///
    /// Returns `None` if the command has no argument, and so asks about the members.
    pub(crate) fn open(matches: &ArgMatches) -> Result<Option<Self>, Exit> {
        let Some(argument) = matches.get_one::<PathBuf>("file") else {
            return Ok(None);
        };

        // Prefer a site to a service of the same name, unless --site has named the site.
        let flag = matches.get_one::<PathBuf>("site");
        let word = argument.to_string_lossy();
        let is_service =
            is_valid_name(&word) && (flag.is_some() || find_site_file(argument).is_none());
        let given = if is_service { flag } else { Some(argument) };
        let file = choose_site(given, matches)?;

        let path = given.unwrap_or(&file);
        let program = format_program(&file, path);

        Ok(Some(Self {
            header: read_header(&file).or_else(|_| read_name_and_members(&file))?,
            service: is_service.then(|| word.into_owned()),
            program,
            apply_command: format!("etcdctl apply {}", quote(&path.to_string_lossy())),
        }))
    }

    pub(crate) fn connect(&self, global: &GlobalOptions) -> Result<GlobalOptions, Exit> {
        connect_options(global, &self.header)
    }

    /// Returns the text to print, and the result of the command.
    pub(crate) async fn read(&self, session: &Session) -> Result<(String, Result<(), Exit>), Exit> {
        let site = self.header.name.as_str();
        let status = session.client.fetch_site_status(site).await?;
        check_cluster(&self.header, &status)?;
        let mut view = session.client.fetch_service_view(site).await?;
        view.findings.extend(list_findings(&self.header, &status));
        if let Some(service) = &self.service {
            select_service(&mut view, site, service)?;
        }

        for advice in view
            .findings
            .iter_mut()
            .flat_map(|finding| &mut finding.advice)
        {
            if advice.command == Advice::APPLY {
                advice.command.clone_from(&self.apply_command);
            } else if let Some(rest) = advice.command.strip_prefix("etcdctl ") {
                advice.command = format!("{} {rest}", self.program);
            }
        }

        let text = format_view(site, &view);
        let text = session.output.format_result(&adapt_message(&text), &view);
        let has_problem = view.services.iter().any(is_faulty);
        Ok((
            text,
            Exit::unless_healthy(!has_problem && !view.services.is_empty()),
        ))
    }
}

fn select_service(view: &mut ServiceView, site: &str, name: &str) -> Result<(), Exit> {
    let names = Vec::from_iter(view.services.iter().map(|service| service.name.as_str()));
    if !names.contains(&name) {
        let remedy = suggestion(name, names);
        return Err(Exit::refused(format!(
            "the cluster has no service {name} of the site {site}{remedy}"
        )));
    }

    view.services.retain(|service| service.name == name);
    view.findings
        .retain(|finding| finding.services.iter().any(|service| service == name));
    Ok(())
}

fn is_faulty(service: &ListedService) -> bool {
    service.level == Level::Problem || (service.healthy == 0 && service.expected > 0)
}

fn format_view(site: &str, view: &ServiceView) -> String {
    let rows = Vec::from_iter(view.services.iter().map(to_row));
    let mut text = if rows.is_empty() {
        format!("the cluster has no service of the site {site}: see etcdctl plan\n")
    } else {
        table::aligned(["SERVICE", "STATE", "HEALTHY", "APPLIED", "HOSTS"], &rows)
    };

    let mut printed = BTreeSet::new();
    for finding in &view.findings {
        // During a rollback, the failed host and the undone change have the same output.
        let output = finding.output.as_deref().unwrap_or_default();
        let is_new = printed.insert((&finding.services, output));

        text.push('\n');
        for line in list_lines(finding, if is_new { output } else { "" }) {
            text += &to_line(&line);
            text.push('\n');
        }
    }
    text
}

fn to_row(service: &ListedService) -> [String; 5] {
    let healthy = match service.expected {
        0 => "-".to_owned(),
        expected => format!("{}/{expected}", service.healthy),
    };
    let applied = table::or_dash(service.applied.as_ref().map(Version::describe));

    let cells = [
        service.name.clone(),
        service.state.clone(),
        healthy,
        applied,
        format_hosts(service),
    ];
    cells.map(|cell| to_line(&cell))
}

/// Groups the hosts by state, as in `h2 down; h3 (primary), h4 healthy`.
fn format_hosts(service: &ListedService) -> String {
    let mut by_state = BTreeMap::<&str, Vec<&ServiceHost>>::new();
    for host in &service.hosts {
        by_state.entry(host.name_state()).or_default().push(host);
    }

    let groups = by_state
        .iter()
        .map(|(state, hosts)| format!("{} {state}", name_hosts(hosts)));
    Vec::from_iter(groups).join("; ")
}

/// Names the primary and a few other hosts, or counts the others if there are many.
fn name_hosts(hosts: &[&ServiceHost]) -> String {
    let mut names = Vec::new();
    for host in hosts {
        if host.is_primary {
            names.push(format!("{} (primary)", host.name));
        } else if hosts.len() <= NAMED_HOSTS_MAX {
            names.push(host.name.clone());
        }
    }

    if names.len() < hosts.len() {
        names.push(counted(hosts.len() - names.len(), "host", "hosts"));
    }
    names.join(", ")
}

fn list_lines(finding: &Finding, output: &str) -> Vec<String> {
    let subject = if finding.services.is_empty() {
        String::from("warning")
    } else {
        finding.services.join(", ")
    };
    let mut lines = vec![format!("{subject}: {}", finding.text)];

    // Shorten the two parts separately, because the journals of several units would displace the step's own error.
    let (own, journals) = split_journals(output);
    lines.extend(quote_end(own));
    lines.extend(quote_end(journals));

    for advice in &finding.advice {
        lines.push(format!("  {}: {}", advice.purpose, advice.command));
    }
    lines
}

/// Returns the last lines of `output`, marked as a quotation.
fn quote_end(output: &str) -> Vec<String> {
    let mut lines = fold_repeats(output);
    let omitted = lines.len().saturating_sub(OUTPUT_LINES_MAX);
    if omitted > 0 {
        lines.splice(..omitted, [String::from("...")]);
    }
    lines.iter().map(|line| format!("  | {line}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_journal_does_not_displace_the_error_of_the_step() {
        let finding = Finding {
            services: vec![String::from("shop")],
            level: Level::Problem,
            text: String::from("failed"),
            output: None,
            advice: Vec::new(),
            is_caveat: false,
        };
        let journal = String::from_iter(('a'..='z').flat_map(|letter| [letter, '\n']));

        let lines = list_lines(
            &finding,
            &format!("status 500\n-- journal of shop --\n{journal}"),
        );
        assert_eq!(lines[..3], ["shop: failed", "  | status 500", "  | ..."]);
        assert_eq!(lines.last().expect("a line"), "  | z");
    }

    #[test]
    fn the_primary_is_named_even_among_many_hosts() {
        let hosts = [1, 2, 3, 4, 5].map(|number| ServiceHost {
            name: format!("h{number}"),
            state: "healthy".to_owned(),
            label: None,
            level: Level::Ok,
            is_primary: number == 2,
        });
        let hosts = hosts.each_ref();

        assert_eq!(name_hosts(&hosts[..3]), "h1, h2 (primary), h3");
        assert_eq!(name_hosts(&hosts), "h2 (primary), 4 hosts");
    }

    #[test]
    fn an_output_is_printed_once_for_each_service() {
        let service = ListedService {
            name: "shop".to_owned(),
            site: None,
            state: "degraded".to_owned(),
            level: Level::Problem,
            healthy: 1,
            expected: 2,
            applied: None,
            hosts: Vec::new(),
        };
        let findings = ["shop", "shop", "edge"].map(|name| Finding {
            services: vec![name.to_owned()],
            level: Level::Problem,
            text: "h2 has failed".to_owned(),
            output: Some("disk full".to_owned()),
            advice: Vec::new(),
            is_caveat: false,
        });
        let view = ServiceView {
            services: vec![service],
            findings: findings.into(),
        };

        let text = format_view("live", &view);
        assert_eq!(text.matches("h2 has failed").count(), 3);
        assert_eq!(text.matches("disk full").count(), 2);
    }
}
