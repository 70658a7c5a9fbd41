//! `etcdctl config get` and `etcdctl config set`: the settings of the cluster.

use clap::builder::PossibleValuesParser;
use clap::{Arg, ArgMatches, Command};
use hyper::Method;
use serde_json::{Map, Number, Value};

use oxetcd_client::Request;
use oxetcd_lifecycle::membership::api::PeerPage;

use super::health::survey;
use super::members;
use crate::frame::session::{self, Session};
use crate::frame::terminal::{output, table};
use crate::frame::{args, global};
use crate::{Exit, GlobalOptions, Output};

/// The settings, with their meaning.
const SETTINGS: [(&str, &str); 3] = [
    (
        "activeSize",
        "maximum number of members; further hosts are standbys",
    ),
    (
        "removeDelay",
        "seconds for which a member keeps its seat while it reboots under the lock; any other silent one yields after at most 60",
    ),
    ("syncInterval", "seconds between two checks of a standby"),
];

/// The command line.
pub(crate) fn command() -> Command {
    let meanings = SETTINGS.map(|(name, meaning)| format!("{name}: {meaning}."));
    let setting = || {
        Arg::new("setting")
            .value_name("SETTING")
            .value_parser(PossibleValuesParser::new(SETTINGS.map(|(name, _)| name)))
            .hide_possible_values(true)
            .help(format!("Name of the setting. {}", meanings.join(" ")))
    };
    Command::new("config")
        .about("Print or change the settings of the cluster.")
        .subcommand_required(true)
        .after_help("Example: etcdctl config get")
        .subcommands([
            Command::new("get")
                .about("Print all settings, or the value of one.")
                .after_help("Examples:\n  etcdctl config get\n  etcdctl config get activeSize")
                .args([setting()]),
            Command::new("set")
                .about("Change a setting.")
                .override_usage("etcdctl config set SETTING VALUE")
                .after_help("Example: etcdctl config set activeSize 5")
                .args([
                    setting().required(true),
                    args::required(
                        "value",
                        "VALUE",
                        "New value: a number, or for a time also a duration such as 30m; a value below the minimum is raised to it.",
                    )
                    .value_parser(parse_number),
                ]),
        ])
}

fn parse_number(text: &str) -> Result<Number, String> {
    let number = match text.parse::<u64>() {
        Ok(whole) => Some(Number::from(whole)),
        Err(_) => global::parse_seconds(text)
            .ok()
            .filter(|n: &f64| *n >= 0.0)
            .and_then(Number::from_f64),
    };
    number.ok_or_else(|| String::from("expected a number, 0 or more, or a duration such as 30m"))
}

/// Print or change settings.
pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    session::run(global, async |session| {
        let (verb, matches) = args::subcommand(matches)?;
        let page = PeerPage::settings_path();
        let setting = args::text(matches, "setting");
        if verb == "get" {
            return send(session, &Request::page(&page), setting).await;
        }
        let mut written = matches.get_raw("value").into_iter().flatten();
        if setting == Some("activeSize")
            && written.any(|text| oxetcd_base::util::duration::has_unit(&text.to_string_lossy()))
        {
            return Err(Exit::usage(
                "activeSize: expected a number of members, without a unit",
            ));
        }
        let mut change = Map::new();
        if let (Some(setting), Some(value)) = (setting, matches.get_one::<Number>("value")) {
            change.insert(String::from(setting), Value::Number(value.clone()));
        }
        let request = Request::json(Method::PUT, &page, &change);
        send(session, &request, None).await
    })
}

/// Send a request for the settings or for a change, and print the settings in the response.
async fn send(session: &Session, request: &Request, setting: Option<&str>) -> Result<(), Exit> {
    let all = members::list(session).await?;
    survey::refuse_split(&survey::foreign_endpoints(session).await)?;
    let answer = members::send_admin(session, &all, request).await?;
    if answer.status == 404 {
        return Err(Exit::refused(
            "the cluster does not support settings; only etcd 0.4 and oxetcd do",
        ));
    }
    Exit::unless_success(&answer)?;
    let text = String::from_utf8_lossy(&answer.body);
    let Ok(settings) = serde_json::from_str::<Map<String, Value>>(&text) else {
        return Err(Exit::refused(format!(
            "{}: not a valid list of settings: {text}",
            answer.member
        )));
    };
    let value = |name: &str| settings.get(name).map_or_default(Value::to_string);
    let text = match (session.output, setting) {
        (Output::Json, _) => format!("{}\n", text.trim_end()),
        (Output::Simple | Output::Extended, Some(name)) => format!("{}\n", value(name)),
        (Output::Simple | Output::Extended, None) => {
            let rows = SETTINGS
                .map(|(name, meaning)| [String::from(name), value(name), String::from(meaning)]);
            table::aligned(["SETTING", "VALUE", "MEANING"], &rows)
        }
    };
    output::print(&text)?;
    Ok(())
}
