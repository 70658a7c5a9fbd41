//! `etcdctl site join`: installs or upgrades the package on a site's hosts, joins them, and logs in.
//!
//! The command keeps no record, so a rerun continues from what it finds. `inspection` reads each host, `naming` refuses
//! a mistaken machine, and `ownership` sets other sites' members aside. `plan` checks what the rest need, `closing` that
//! no client loses its port, and `ports` that the hosts reach each other. `sequence` makes the changes while `cluster` judges
//! their health. `ssh` runs the steps of `host.sh` over one `connection` for each host.

mod closing;
mod cluster;
mod connection;
mod inspection;
mod naming;
mod ownership;
mod package;
mod plan;
mod ports;
mod prompts;
mod sequence;
mod ssh;

use std::collections::BTreeSet;
use std::fmt::Display;
use std::time::Duration;

use clap::{ArgMatches, Command, ValueHint};
use futures_util::future::join_all;
use serde_json::{Map, json};

use oxetcd_agent::lock::{CODE_SIGNALLED, Signals};
use oxetcd_base::yaml::report::suggestion;
use oxetcd_fleet::report::Level;
use oxetcd_fleet::report::view::Role;
use oxetcd_site::{Header, read_header};
use oxetcd_system::limits::raise_open_files;

use super::clients::{AcceptedClients, Rights, accept_option};
use super::credentials::{connect_options, secret_file_option};
use super::holder::{Standing, check_is_current, refuse_secret};
use super::input::hosts_option;
use super::locate::require_site;
use super::login::{Login, name_option};
use super::user_data::describe_v3_difference;
use crate::frame::args;
use crate::frame::session::{self, Session};
use crate::frame::terminal::diff::to_safe_line;
use crate::wait::progress::print_progress;
use crate::{Exit, GlobalOptions};
use cluster::Cluster;
use inspection::InspectedHost;
use ownership::Ownership;
use package::Package;
use plan::{HostPlan, Planner};
use ports::PortCheck;
use sequence::Sequence;

/// The default time for a host to become healthy. A reinstalled worker gets its name back only after 60 s.
const PATIENCE: Duration = Duration::from_secs(120);

const HELP: &str = "\
Examples:
  etcdctl site join ../oxetcd_*.deb
  etcdctl site join --host h5 --ssh-user admin ../oxetcd-*.rpm

It runs `ssh HOST` once for each name in the site, so ~/.ssh/config applies. Any user but root needs sudo, whose password \
is read from the terminal or from stdin. It needs the fleet's secret, and a connection to a member's client port.

It checks all hosts and their ports before it changes any, and exits with 4 if it finds obstacles. Running hosts then change one at a time. \
It stops with 5 at the first host that is not healthy again within --timeout (default: 120 s), or if the login fails. \
A rerun continues, and leaves finished hosts alone.";

struct Join<'a> {
    global: &'a GlobalOptions,
    matches: &'a ArgMatches,
    login: Login<'a>,
    clients: AcceptedClients<'a>,
    packages: Vec<Package>,
    patience: Duration,
}

/// One line of the command's result.
struct HostResult<'a> {
    name: &'a str,
    result: &'a str,
    steps: String,
    warnings: Vec<String>,
}

pub(crate) fn command() -> Command {
    Command::new("join")
        .about("Install or upgrade oxetcd on the site's hosts over SSH, join them, and log in.")
        .after_help(HELP)
        .args([
            args::positional(
                "packages",
                "PACKAGE",
                "The .deb or .rpm of oxetcd, one for each kind of host (default: keep the installed version).",
            )
            .num_args(1..)
            .value_hint(ValueHint::FilePath),
            hosts_option("host", "Work only on this host. Can be repeated."),
            hosts_option("exclude", "Leave this host out. Can be repeated."),
            args::option("ssh-user", "USER", "User on the hosts (default: the one that ssh chooses)."),
            args::switch("allow-older", "Accept a package that is older than the installed one."),
            args::switch("change-site", "Rename the host, or take it from its site, although it runs that site's services.")
                .requires("host"),
            args::switch("close-v3-port", "Close or move the members' v3 port, although it has clients."),
            args::switch("dry-run", "Check the hosts, and print what would change."),
            accept_option(),
            name_option(),
            secret_file_option(),
        ])
}

pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    let site_file = require_site(matches)?;
    let header = read_header(&site_file)?;
    let clients = AcceptedClients::read(&site_file, &header, matches)?;
    let names = select_hosts(&header, matches)?;
    let paths = matches.get_many::<String>("packages").unwrap_or_default();
    let packages = paths
        .map(|path| Package::read(path))
        .collect::<Result<_, _>>()?;

    // `--timeout` limits the wait for a host, and not each request.
    let patience = global.timeout.unwrap_or(PATIENCE);
    let global = &GlobalOptions {
        timeout: None,
        ..global.clone()
    };
    let login = Login::new(global, &header, matches)?;
    check_is_current(global, matches, &header, &login.holder.secret)?;
    let join = Join {
        global,
        matches,
        login,
        clients,
        packages,
        patience,
    };

    // Each host's connection keeps a few files open.
    raise_open_files();
    session::block_on(global.total_timeout, async {
        // Catch signals only after the inspection, so that they still end its prompt for a password.
        let (hosts, problems) = join.inspect(&names).await;
        let result = tokio::select! {
            biased;
            Some(exit) = wait_for_interruption() => Err(exit),
            result = join.check_and_change(&hosts, problems) => result,
        };

        join_all(hosts.iter().map(|host| host.ssh.close())).await;
        result
    })
}

fn select_hosts<'h>(
    header: &'h Header,
    matches: &ArgMatches,
) -> Result<BTreeSet<&'h String>, Exit> {
    let mut names = BTreeSet::from_iter(header.members.keys().chain(&header.hosts));
    let [selected, excluded] = ["host", "exclude"]
        .map(|flag| BTreeSet::from_iter(matches.get_many::<String>(flag).unwrap_or_default()));
    if let Some(unknown) = selected
        .union(&excluded)
        .find(|name| !names.contains(**name))
    {
        let remedy = suggestion(unknown, names.iter().map(|name| name.as_str()));
        return Err(Exit::usage(format!(
            "the site {} has no host {unknown}, so add it to a group first{remedy}",
            header.name
        )));
    }

    names.retain(|name| {
        (selected.is_empty() || selected.contains(name)) && !excluded.contains(name)
    });
    if names.is_empty() {
        return Err(Exit::usage("--exclude leaves no host to join"));
    }
    Ok(names)
}

impl Join<'_> {
    fn session(&self) -> &Session {
        &self.login.holder.session
    }

    /// Returns the hosts that could be read, and the problems of the others. It takes one at a time, because ssh may prompt.
    async fn inspect(&self, names: &BTreeSet<&String>) -> (Vec<InspectedHost>, Vec<String>) {
        let user = args::text(self.matches, "ssh-user");
        let mut sudo_password = None;
        let mut hosts = Vec::<InspectedHost>::new();
        let mut problems = Vec::new();

        for &name in names {
            print_progress(self.session(), &format!("{name}: connecting"));
            let is_member = self.login.header.members.contains_key(name);
            match InspectedHost::read(self.session(), name, is_member, user, &mut sudo_password)
                .await
            {
                Ok(host) => match hosts.iter().find(|other| other.machine == host.machine) {
                    Some(other) => problems.push(format!(
                        "{name}: ssh reaches the same machine as for {}; check ~/.ssh/config",
                        other.name
                    )),
                    None => hosts.push(host),
                },
                Err(error) => problems.push(label_with_host(name, error)),
            }
        }
        (hosts, problems)
    }

    async fn check_and_change(
        &self,
        hosts: &[InspectedHost],
        mut problems: Vec<String>,
    ) -> Result<(), Exit> {
        let is_dry_run = self.matches.get_flag("dry-run");
        let changes_site = self.matches.get_flag("change-site");
        let standing = self.login.holder.ask_members().await;
        let cluster = match standing {
            Standing::Accepted if is_dry_run => self.fetch_with_services().await?,
            Standing::Accepted => Cluster::fetch(self.session()).await?,
            Standing::Unknown => Cluster::default(),
            Standing::Dropped | Standing::Foreign => {
                let refusal = refuse_secret(standing, &self.login.credentials);
                return Err(problems
                    .iter()
                    .fold(refusal, |exit, problem| exit.with_note(problem)));
            }
        };
        let running = matches!(standing, Standing::Accepted).then(|| self.session());
        let enrolled = closing::list_clients(running, self.login.header).await?;
        let planner = Planner {
            header: self.login.header,
            secret: &self.login.holder.secret,
            cluster: &cluster,
            packages: &self.packages,
            allows_older: self.matches.get_flag("allow-older"),
            changes_site,
            clients: &enrolled,
            closes_v3_port: self.matches.get_flag("close-v3-port"),
        };

        let site = self.login.header.name.as_str();
        let has_named_hosts = self.matches.contains_id("host");
        let ownership = if has_named_hosts {
            Ownership::for_named_hosts(site)
        } else {
            Ownership::read(site, hosts, running).await?
        };

        let mut own_hosts = Vec::new();
        let mut left_out = Vec::new();
        for host in hosts {
            // Look no further at a mistaken machine, because all other advice would be for the wrong one.
            if let Some(refusal) = naming::find_refusal(self.login.header, host, changes_site) {
                problems.push(label_with_host(&host.name, refusal));
                continue;
            }
            if let Some(claim) = ownership.find_claim(host) {
                let is_asked_for = has_named_hosts || self.login.header.hosts.contains(&host.name);
                if let Some(refusal) = claim.find_refusal(&host.name, is_asked_for, &cluster) {
                    problems.push(label_with_host(&host.name, refusal));
                } else {
                    left_out.push(HostResult {
                        name: &host.name,
                        result: "skipped",
                        steps: claim.describe(&host.name),
                        warnings: Vec::new(),
                    });
                }
                continue;
            }
            own_hosts.push(host);
        }

        let mut plans = Vec::new();
        for host in &own_hosts {
            print_progress(self.session(), &format!("{}: checking", host.name));
            match planner.plan(host).await {
                Ok(plan) => plans.push(plan),
                Err(obstacles) => problems.extend(
                    obstacles
                        .iter()
                        .map(|obstacle| label_with_host(&host.name, obstacle)),
                ),
            }
        }

        let ports = PortCheck::new(self.session(), self.login.header, &cluster, &own_hosts);
        problems.extend(ports.list_obstacles().await);

        let rights = if matches!(standing, Standing::Accepted) {
            self.clients.fetch_rights(self.session()).await?
        } else {
            Rights::default()
        };
        problems.extend(self.clients.list_obstacles(&rights));
        if !problems.is_empty() {
            // Sort by the host alone, so that its problems keep their order.
            problems.sort_by_cached_key(|problem| problem.split(':').next().map(str::to_owned));
            return Err(Exit::refused(format!(
                "no host was changed; correct these problems, or leave a host out with --exclude:\n{}",
                problems.join("\n")
            )));
        }

        if is_dry_run {
            let clients = self.clients.preview(&rights);
            return self.report(left_out, &plans, &cluster, "would change", None, &clients);
        }
        let sequence = Sequence {
            session: self.session(),
            header: self.login.header,
            patience: self.patience,
            changes_site,
        };
        sequence.start_members(&plans).await?;
        let login = self.log_in().await.map_err(|exit| {
            Exit::incomplete(format!("stopped at the login: {}", exit.reason()))
                .with_note("hint: correct the cause, and run this command again")
        })?;
        sequence.change_others(&plans).await?;

        // Enrol the clients last, because only hosts that have joined report their prefixes of hooks.
        let clients = self.clients.enrol(self.session()).await.map_err(|exit| {
            let reason = exit.reason();
            Exit::incomplete(format!("the hosts have joined, but {reason}"))
        })?;

        let joined = self.fetch_with_services().await?;
        self.report(left_out, &plans, &joined, "changed", login, &clients)
    }

    async fn fetch_with_services(&self) -> Result<Cluster, Exit> {
        let mut cluster = Cluster::fetch(self.session()).await?;

        // Continue without the services, because they only add warnings to the report.
        let site = self.login.header.name.as_str();
        let _ = cluster.read_services(self.session(), site).await;
        Ok(cluster)
    }

    /// Creates the roles that workers need, and logs in unless the present certificate works. Returns the message of a login.
    async fn log_in(&self) -> Result<Option<String>, Exit> {
        self.login.prepare_cluster().await?;
        if !self.matches.contains_id("name")
            && let Ok(options) = connect_options(self.global, self.login.header)
            && Cluster::fetch(&Session::new(&options)).await.is_ok()
        {
            return Ok(None);
        }
        self.login.issue_certificate().await.map(Some)
    }

    /// Prints the result of each host. `verb` is the result of a host whose plan is not empty.
    fn report(
        &self,
        left_out: Vec<HostResult<'_>>,
        plans: &[HostPlan<'_>],
        cluster: &Cluster,
        verb: &str,
        login: Option<String>,
        clients: &[String],
    ) -> Result<(), Exit> {
        let planned = plans.iter().map(|plan| HostResult {
            name: &plan.host.name,
            result: if plan.is_empty() { "unchanged" } else { verb },
            steps: plan.describe(),
            warnings: list_warnings(plan, self.login.header, cluster),
        });
        let mut rows = left_out;
        rows.extend(planned);

        let width = rows.iter().map(|row| row.name.len()).max().unwrap_or(0);
        let mut text = String::new();
        let mut hosts = Map::new();

        for row in rows {
            let HostResult {
                name,
                result,
                steps,
                warnings,
            } = row;
            for warning in &warnings {
                print_progress(
                    self.session(),
                    &format!("warning: {}", label_with_host(name, warning)),
                );
            }

            let steps = to_safe_line(steps.as_bytes());
            text += format!("{name:width$}  {result}  {steps}").trim_end();
            text.push('\n');
            hosts.insert(
                name.to_owned(),
                json!({ "result": result, "steps": steps, "warnings": warnings }),
            );
        }

        for message in login.iter().chain(clients) {
            text += &format!("{message}\n");
        }
        self.global.output.print_report(
            &text,
            &json!({ "hosts": hosts, "login": login, "clients": clients }),
        )
    }
}

fn list_warnings(plan: &HostPlan<'_>, header: &Header, cluster: &Cluster) -> Vec<String> {
    let mut warnings = Vec::new();
    if plan.document.is_none() {
        warnings.push(String::from("its cloud-config was edited, and stays as it is; etcdctl site user-data prints the site's version"));

        let kept = plan.host.document.as_deref().unwrap_or_default();
        if plan.host.is_member {
            warnings.extend(describe_v3_difference(kept, header));
        }
    }

    if let Some(host) = cluster.find_reporting(&plan.host.name) {
        if host.role == Role::Standby {
            warnings.push(String::from(
                "it is a standby; to make it a member, raise activeSize with etcdctl config set",
            ));
        }
        let faults = host
            .problems
            .iter()
            .filter(|problem| problem.level == Level::Problem);
        warnings.extend(faults.map(|problem| problem.text.clone()));
        warnings.extend(cluster.describe_down_services(&host.name));
    }
    warnings
}

/// Waits for SIGINT or SIGTERM. Returns `None` if they cannot be caught.
async fn wait_for_interruption() -> Option<Exit> {
    let signal = Signals::interrupts().ok()?.next().await;
    Some(Exit::plain(
        u8::try_from(CODE_SIGNALLED + signal as i32).ok()?,
        "interrupted; a host finishes an installation that it has begun. Run this command again to continue",
    ))
}

/// Formats a text about a host. It may quote that host's output, so it is escaped, and further lines are indented.
fn label_with_host(name: &str, text: impl Display) -> String {
    let lines = Vec::from_iter(
        text.to_string()
            .lines()
            .map(|line| to_safe_line(line.as_bytes())),
    );
    format!("{name}: {}", lines.join("\n    "))
}
