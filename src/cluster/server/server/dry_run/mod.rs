//! `etcd -dry-run`: checks whether oxetcd could replace this host's etcd. It changes nothing, so
//! etcd can keep running.
//!
//! The `launch` module reads etcd's options from the systemd unit or the running process.
//! `oxetcd_lifecycle::bootstrap` checks etcd's data and its cluster's members.

mod launch;
mod process;

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{CommandFactory, Parser};

use oxetcd_base::util::user_file;
use oxetcd_lifecycle::bootstrap::Forecast;
use oxetcd_system::config::sources::ConfigObstacles;
use oxetcd_system::config::sources::env::Variables;
use oxetcd_system::config::{
    Action, MemberConfig, TlsPolicy, argv, read_action, read_despite_errors,
};
use oxetcd_system::host::{Failure, exit, memory_limit, stderr};
use oxetcd_system::net::roles;
use oxetcd_system::net::tls::Connector;

use self::launch::Launch;
use super::Tls;
use super::tls::token_directory;

/// The exit status if nothing could be checked.
const NOT_CHECKED: u8 = 2;

/// Check whether oxetcd can take the place of this host's etcd, which may be running. Changes nothing.
#[derive(Parser)]
#[command(
    override_usage = "etcd -dry-run [-pid PID] [-client-cert FILE]... [-- OPTIONS]",
    after_help = "Exit status: 0 without obstacles, 1 with obstacles, 2 if nothing could be checked."
)]
struct DryRunOptions {
    #[arg(long = "dry-run", hide = true)]
    _dry_run: bool,
    /// Process of etcd (default: the only one; without any, etcd.service).
    #[arg(long, conflicts_with = "options")]
    pid: Option<u32>,
    /// Certificate of a client, with its intermediates, in PEM. May be repeated.
    #[arg(long, value_name = "FILE")]
    client_cert: Vec<PathBuf>,
    /// Options of etcd, with the variables and the user of this shell (default: those of its unit or process).
    #[arg(last = true)]
    options: Vec<OsString>,
}

pub(super) fn is_requested() -> bool {
    std::env::args_os().any(|word| word == "-dry-run" || word == "--dry-run")
}

pub(super) fn run() -> ExitCode {
    match check() {
        Ok(forecast) => {
            let printed = exit::print(&forecast.to_string());
            if forecast.has_obstacles() {
                ExitCode::FAILURE
            } else {
                printed
            }
        }
        Err(failure) => {
            stderr::line(format_args!("etcd: {failure}"));
            ExitCode::from(NOT_CHECKED)
        }
    }
}

fn check() -> Result<Forecast, Failure> {
    let mut command = DryRunOptions::command();
    command.build();
    let words =
        argv::normalize(&command, std::env::args_os()).map_err(|error| error.to_string())?;
    let options = DryRunOptions::parse_from(words);

    // Make the OOM killer choose this process instead of etcd, because the dry run loads all keys
    // into memory.
    let _ = std::fs::write("/proc/self/oom_score_adj", "1000");

    // Read the client certificates before switching to etcd's user, who may lack access to them.
    let mut clients = Vec::new();
    for path in options.client_cert {
        let pem = user_file::read_bytes(&path, user_file::SIZE_MAX);
        let pem = pem.map_err(|error| format!("cannot read {}: {error}", path.display()))?;
        clients.push((path, pem));
    }

    let mut forecast = Forecast::default();
    let launch = if options.options.is_empty() {
        Launch::find(options.pid, &mut forecast)?
    } else {
        Launch::from_arguments(options.options)
    };
    launch.enter(&mut forecast)?;

    let (config, is_whole) = check_options(&launch, &mut forecast);
    if !is_whole {
        forecast.warn(
            "some options could not be read: what they set is not checked until that is corrected",
        );
    }

    let Some(config) = choose_data(config, is_whole, &launch, &mut forecast) else {
        return Ok(forecast);
    };
    launch.follow_owner(&config, &mut forecast);

    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let runtime = runtime.map_err(|error| format!("cannot start the async runtime: {error}"))?;
    let memory = match &launch.process {
        Some(process) => memory_limit::read_for(&process.cgroups),
        None => memory_limit::read(),
    };

    runtime.block_on(async {
        // `is_whole` is false if a configuration file was unreadable. In that case, skip the checks
        // of options that seem unset, because that file might set them.
        let knows_peer_tls = is_whole || config.peer_tls.is_some();
        let connector = check_tls(&config, &mut forecast);
        let peers = if knows_peer_tls { connector } else { None };
        if is_whole || config.client_tls.is_some() {
            check_clients(&config, &clients, &mut forecast);
        }
        if is_whole || config.etcd_files.is_some() {
            forecast
                .check_takeover(&config, peers.as_ref(), memory)
                .await;
        }
    });
    runtime.shutdown_background();

    Ok(forecast)
}

/// Parses the options, skipping invalid ones and reporting them in `forecast`. Returns the
/// configuration, and whether every configuration file could be read.
fn check_options(launch: &Launch, forecast: &mut Forecast) -> (Option<MemberConfig>, bool) {
    let mut found = ConfigObstacles::default();
    let read = read_despite_errors(
        launch.arguments.clone(),
        launch.variables.clone(),
        &mut found,
    );
    for error in found.errors {
        forecast.refuse(Failure::from(error));
    }
    match read {
        Ok(Action::Run { config, notes } | Action::Check { config, notes }) => {
            notes.iter().for_each(|note| forecast.warn(note));
            return (Some(*config), !found.lacks_file);
        }
        Ok(Action::Help | Action::Version | Action::PrintConfig { .. }) => {
            forecast.refuse("with these options, etcd only prints a text: remove that flag");
        }
        Err(error) => forecast.refuse(Failure::from(error)),
    }
    (None, false)
}

/// Returns `config` with the data directory that the dry run should check.
///
/// If an upstream etcd is running (`launch.process`), its data is what oxetcd must take over. That
/// etcd's directory then replaces the one in `config`.
fn choose_data(
    config: Option<MemberConfig>,
    is_whole: bool,
    launch: &Launch,
    forecast: &mut Forecast,
) -> Option<MemberConfig> {
    let Some(process) = &launch.process else {
        return config;
    };
    let files = &process.files;
    if is_whole && let Some(given) = &config {
        if (given.etcd_files.as_ref()).is_some_and(|files| process.has_data_in(&files.data_dir)) {
            return config;
        }
        forecast.refuse(format!(
            "etcd runs on {}, which oxetcd would not take over: set data-dir to its path on this host, and let the user of \
             the service read it",
            files.data_dir.display()
        ));
    }
    let arguments: [OsString; 5] = [
        "-config=".into(),
        "-data-dir".into(),
        files.data_dir.clone().into(),
        "-wal-dir".into(),
        files.wal_dir.clone().into(),
    ];
    let Ok(Action::Run { config: found, .. }) = read_action(arguments, &Variables::new()) else {
        return config;
    };
    let mut config = config.unwrap_or_else(|| (*found).clone());
    config.data_dir.clone_from(&found.data_dir);
    config.data_root.clone_from(&found.data_root);
    config.etcd_files.clone_from(&found.etcd_files);
    Some(config)
}

/// Checks the client and peer TLS settings separately, so that an error in one cannot hide an error
/// in the other. Returns the TLS connector for peers.
fn check_tls(config: &MemberConfig, forecast: &mut Forecast) -> Option<Connector> {
    if let Err(failure) = token_directory(config) {
        forecast.refuse(failure);
    }

    let mut client = config.clone();
    let mut peer = config.clone();
    client.peer_tls = None;
    client.etcd3.peer_tls = TlsPolicy::default();
    peer.client_tls = None;
    peer.etcd3.jwt = None;
    peer.etcd3.client_tls = TlsPolicy::default();

    let [_, connector] = [client, peer].map(|config| {
        let tls = Tls::open(&config)
            .map_err(|failure| forecast.refuse(failure))
            .ok()?;
        let warnings =
            Tls::check_files(&config).unwrap_or_else(|failure| vec![failure.to_string()]);
        warnings.iter().for_each(|warning| forecast.warn(warning));
        Some(tls.access.pages)
    });
    connector
}

fn check_clients(config: &MemberConfig, clients: &[(PathBuf, Vec<u8>)], forecast: &mut Forecast) {
    let Some(files) = config
        .client_tls
        .as_ref()
        .filter(|files| files.ca.is_some())
    else {
        if !clients.is_empty() {
            forecast.note("client certificates: not asked for, since there is no trusted-ca-file");
        }
        return;
    };
    if clients.is_empty() {
        forecast.warn("clients need certificates, and none was checked: give one of each kind with -client-cert FILE");
    }
    for (path, pem) in clients {
        let subject = format!("client certificate {}", path.display());
        match roles::check_client(files, &config.etcd3.client_tls, pem) {
            Ok(()) => forecast.note(format!("{subject}: accepted")),
            Err(refusal) => forecast.refuse(format!("{subject}: {refusal}")),
        }
    }
}
