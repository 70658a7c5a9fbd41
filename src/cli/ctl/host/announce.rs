//! `etcdctl announce`: a key that exists while this process runs and a health check passes.

use std::time::Duration;

use clap::parser::ValueSource;
use clap::{ArgMatches, Command};
use futures_util::FutureExt;

use oxetcd_agent::announce::health::{CheckIntervals, Thresholds};
use oxetcd_agent::announce::{Check, Entry, PrimaryCheck, SECOND, Service};
use oxetcd_agent::drain::DrainWatch;
use oxetcd_agent::lock::Signals;
use oxetcd_base::api::Api;
use oxetcd_client::report::Publisher;
use oxetcd_hookfile::announce_settings::{self, CHECKS, DELAYS};
use oxetcd_hookfile::schema::announcer::DEFAULT_STOP_DELAY;
use oxetcd_system::host::{stderr, systemd};

use super::drain::watch_drains;
use super::lock::parse_ttl;
use crate::frame::mode::{Mode, has_host_setting};
use crate::frame::session::{self, Session};
use crate::frame::{args, number};
use crate::{Exit, GlobalOptions};

/// Returns the command line.
pub(crate) fn command() -> Command {
    let seconds = |name, help| args::option(name, "SECONDS", help).value_parser(parse_ttl);
    let threshold = |name, help| {
        args::option(name, "COUNT", help)
            .value_parser(parse_threshold)
            .default_value("1")
    };
    let arguments = [
        args::key("Key to announce."),
        args::positional("value", "VALUE", "Value of the key, such as the address of the service."),
        args::option(
            "api",
            "API",
            "Keyspace of the key. CoreDNS and Traefik read v3.",
        )
        .value_parser(Api::NAMES)
        .default_value("v2"),
        seconds("ttl", "Time to live of the key, in seconds or with a unit.").default_value("30"),
        args::option(
            "check",
            "COMMAND",
            "Shell command that exits with 0 while the service is healthy. Its last line is shown when it fails.",
        ),
        seconds(
            "check-interval",
            "Time between checks, in seconds or with a unit (default: a third of the TTL, at least 1; 1 while the check fails).",
        ),
        seconds(
            "check-timeout",
            "Timeout of a check, in seconds or with a unit (default: the interval).",
        ),
        threshold(
            "check-failures",
            "Consecutive failed checks before the key is removed.",
        ),
        threshold(
            "check-successes",
            "Consecutive passed checks before the key is written.",
        ),
        args::option(
            "primary",
            "COMMAND",
            "Shell command that exits with 0 while this instance is the service's primary, which rollouts then change last \
             and alone. It has the interval and the timeout of the check, and never removes the key.",
        ),
        args::option(
            "stop-delay",
            "SECONDS",
            "Shortest time between the removal of the key and the exit, for balancers to follow, in seconds or with a unit. \
             Drains, reboots and rollouts wait for it too. The unit sets 3. A site's unit sets +3, which its balancers' confirmation replaces.",
        )
        .value_parser(parse_delay)
        .default_value("0"),
        args::boolean(
            "redundant",
            "Whether other instances can replace this one. Rollouts and reboots keep the last healthy instance of a \
             redundant service up. Set false for a role such as a primary (default: observed).",
        )
        .default_value(None),
        args::boolean(
            "ephemeral",
            "Forget this instance when its host shuts down or is silent for ten minutes, as suits autoscaling.",
        )
        .default_value("false"),
        args::boolean(
            "ignore-drain",
            "Announce a fact about this host, such as its SSH key, instead of an instance. No drain or turn removes the key, \
             or waits for it.",
        )
        .default_value("false"),
        args::option(
            "unit",
            "UNIT",
            "The systemd unit of the service, by which hooks can name it. etcd-announce@NAME.service sets NAME.service.",
        ),
    ];
    Command::new("announce")
        .about("Register a service: keep its key alive while it is running and healthy.")
        .after_help(
            "Example: etcdctl announce /services/web/h5 10.0.0.5:80 --check 'curl -fs localhost'\n\n\
             The key is removed when the check fails, the host is drained or a signal ends this command, unless a later \
             announcer has taken it over. It expires after a crash, and is written again after an outage of the cluster. Renewals do not \
             trigger watches. The unit etcd-announce@NAME.service runs this command for NAME.service.",
        )
        .args(arguments.map(|argument| {
            let variable = announce_settings::variable(argument.get_id().as_str());
            argument.env(variable)
        }))
}

fn parse_delay(text: &str) -> Result<u64, String> {
    Some(number::parse_whole_seconds(text)?)
        .filter(|seconds| DELAYS.contains(seconds))
        .ok_or_else(|| format!("expected 0 to {} seconds", DELAYS.end()))
}

fn parse_threshold(text: &str) -> Result<u64, String> {
    Some(number::parse(text)?)
        .filter(|count| CHECKS.contains(count))
        .ok_or_else(|| format!("expected {} to {}", CHECKS.start(), CHECKS.end()))
}

/// Announces a key until a signal arrives.
pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    let number = |name| matches.get_one::<u64>(name).copied();
    let seconds = |name| number(name).map(Duration::from_secs);
    let (key, ttl) = (args::read_key(matches)?, seconds("ttl").unwrap_or_default());
    let value = args::text(matches, "value").ok_or_else(|| {
        Exit::refused("Value required: give it as an argument, or set ETCD_ANNOUNCE_VALUE")
    })?;
    refuse_empty_check(matches)?;
    warn_of_comments(matches);
    warn_of_keyspace(global.mode, matches);
    let api = args::text(matches, "api")
        .and_then(Api::from_name)
        .unwrap_or_default();
    let entry = Entry {
        api,
        key,
        value,
        ttl,
        stop_delay: seconds("stop-delay").unwrap_or_default(),
    };
    let interval = seconds("check-interval").unwrap_or(SECOND.max(ttl / 3));
    let command = args::text(matches, "check").filter(|command| !command.is_empty());
    let timeout = seconds("check-timeout").unwrap_or(interval);
    let check = command.map(|command| Check::new(command, timeout));
    let primary = match args::text(matches, "primary") {
        Some("") | None => PrimaryCheck::from_site_unit(),
        Some(command) => Some(PrimaryCheck::from_command(command, interval, timeout)),
    };
    let is_fact = matches.get_one("ignore-drain") == Some(&true);
    if is_fact && (primary.is_some() || matches.get_one("redundant") == Some(&true)) {
        return Err(Exit::usage(
            "--ignore-drain announces no instance, so --primary and --redundant do not apply; leave them out",
        ));
    }
    let thresholds = Thresholds {
        failures: number("check-failures").unwrap_or(1),
        successes: number("check-successes").unwrap_or(1),
    };
    let runtime = session::runtime()?;
    let result = runtime.block_on(async {
        let mut signals = Signals::fatal()?;
        systemd::ready("starting");
        let session = &Session::new(global);
        let client = &session.client;
        let drain = if is_fact {
            DrainWatch::disabled()
        } else {
            watch_drains(session)
        };
        let publisher = Publisher::start_with_interval(client, interval);
        let connect = || {
            let syncing = async move {
                match api {
                    Api::V2 => session.sync().await,
                    Api::V3 => session.sync_v3().await,
                }
            };
            syncing
                .map(|synced| synced.map_err(|exit| exit.message))
                .boxed_local()
        };
        let service = Service {
            entry,
            check,
            primary,
            intervals: CheckIntervals {
                regular: interval,
                withdrawn: seconds("check-interval").unwrap_or(SECOND),
            },
            thresholds,
            unit: args::text(matches, "unit").filter(|unit| !unit.is_empty()),
            redundant: matches.get_one("redundant").copied(),
            is_ephemeral: matches.get_one("ephemeral") == Some(&true),
            is_fact,
            has_default_delay: has_default_delay(matches),
            may_leave_endpoints: global.sync,
        };
        Ok(service
            .announce(client, &connect, &publisher, &drain, &mut signals)
            .await?)
    });
    runtime.shutdown_background();
    result
}

/// Refuses `--check ""`, which usually comes from an unset shell variable. An empty
/// `ETCD_ANNOUNCE_CHECK` stays valid, because a drop-in turns a check off with it.
fn refuse_empty_check(matches: &ArgMatches) -> Result<(), Exit> {
    let is_empty = args::text(matches, "check").is_some_and(|command| command.trim().is_empty());
    if is_empty && matches.value_source("check") == Some(ValueSource::CommandLine) {
        return Err(Exit::usage(
            "--check is empty; give a command, or leave the option out to announce without a check",
        ));
    }
    Ok(())
}

fn has_default_delay(matches: &ArgMatches) -> bool {
    let mut texts = matches.get_raw("stop-delay").into_iter().flatten();
    texts.any(|text| text == DEFAULT_STOP_DELAY)
}

/// Warns if the key is a v2 key only by default, on a host whose `etcdctl get` reads v3.
fn warn_of_keyspace(mode: Mode, matches: &ArgMatches) {
    if matches.value_source("api") == Some(ValueSource::DefaultValue)
        && (mode == Mode::Etcd || mode != Mode::OwnByRequest && has_host_setting())
    {
        stderr::line(
            "warning: announcing a v2 key, which etcdctl get and v3 clients do not see; set --api or ETCD_ANNOUNCE_API to v3 or v2",
        );
    }
}

/// Warns of the texts that may have taken a comment along from a file of variables.
fn warn_of_comments(matches: &ArgMatches) {
    for name in ["key", "value", "check", "primary"] {
        if matches.value_source(name) == Some(ValueSource::EnvVariable)
            && let Some(value) = args::text(matches, name)
            && let Some(warning) =
                announce_settings::warn_of_comment(&announce_settings::variable(name), value)
        {
            stderr::line(format_args!("warning: {warning}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_operators_three_seconds_are_not_the_default_of_a_site() {
        for (text, expected) in [(DEFAULT_STOP_DELAY, true), ("3", false), ("3s", false)] {
            let matches = command().get_matches_from(["announce", "/a", "b", "--stop-delay", text]);
            assert_eq!(matches.get_one::<u64>("stop-delay"), Some(&3));
            assert_eq!(has_default_delay(&matches), expected, "{text}");
        }
    }

    #[test]
    fn each_argument_is_a_setting_of_cloud_configs() {
        let command = command();
        let names: Vec<&str> = command
            .get_arguments()
            .map(|argument| argument.get_id().as_str())
            .filter(|name| *name != "unit")
            .collect();
        assert_eq!(names, announce_settings::SETTINGS.map(|(name, _)| name));
        let longest = *announce_settings::SECONDS.end();
        assert!(parse_ttl(&longest.to_string()).is_ok());
        assert!(parse_ttl(&(longest + 1).to_string()).is_err());
    }
}
