//! The flags of every command: the members, how to connect to them, and the output format.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::builder::{
    BoolishValueParser, OsStringValueParser, PossibleValuesParser, TypedValueParser,
};
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, ValueHint};
use hyper::header::HeaderValue;

use oxetcd_base::cluster::Address;
use oxetcd_client::v3::MessageLimits;
use oxetcd_fleet::change_header::ChangeHeader;
use oxetcd_fleet::masking::Secrets;
use oxetcd_system::net::tls::Connector;

use super::client_config::{ClientConfig, CredentialFiles, normalize_endpoint, split};
use super::mode::{ETCD_VARIABLES, Mode};
use super::policy::{Policy, SocketUse};
use super::terminal::password;
use super::{args, flag_name};
use crate::{Exit, Output};

/// The heading of these flags in the help.
pub(crate) const HEADING: &str = "Global options";

/// The flag of some commands that sets [`GlobalOptions::shows_output`].
pub(crate) const SHOW_OUTPUT: &str = "show-output";

/// The flag with a token for the v3 API.
pub(crate) const TOKEN: &str = "auth-jwt-token";

/// The largest accepted `--timeout`, in seconds.
const TIMEOUT_MAX: f64 = 24.0 * 3600.0;

/// The maximum timeout of etcd 3 commands, in seconds. Larger values are clamped, so that a deadline cannot overflow.
const ETCD_TIMEOUT_MAX: f64 = 1e9;

/// The settings shared by all commands, merged from flags, environment variables and the client configuration file.
#[derive(Clone)]
pub(crate) struct GlobalOptions {
    /// The members to try, in this order; never empty when a command runs.
    pub(crate) members: Vec<Address>,
    /// The endpoints as the user wrote them. If none were given, only the first default endpoint.
    pub(crate) endpoints: Vec<String>,
    pub(crate) mode: Mode,
    /// Whether the command emulates upstream etcdctl 3, and so uses gRPC.
    pub(crate) is_etcd_command: bool,
    pub(crate) output: Output,
    /// Whether each request and failure is printed.
    pub(crate) debug: bool,
    /// Whether the command has `--no-values`, which also hides request bodies and the output of hooks.
    pub(crate) hides_values: bool,
    /// Whether the command has `--show-output`.
    pub(crate) shows_output: bool,
    /// The terms with which each write of keys is a change.
    pub(crate) change_header: Option<ChangeHeader>,
    /// The secrets that this command masks in the output of hooks.
    pub(crate) masked: Arc<Secrets>,
    /// Whether the client fetches the cluster's member list before its first request.
    pub(crate) sync: bool,
    /// Whether requests are repeated during an outage of a reverse proxy.
    pub(crate) is_patient: bool,
    /// The timeout for each response, or `None` to use the client's defaults.
    pub(crate) timeout: Option<Duration>,
    /// The timeout for the whole command. Always `None` for a command that runs until it is stopped.
    pub(crate) total_timeout: Option<Duration>,
    /// The timeout for opening a connection; none for the default.
    pub(crate) dial_timeout: Option<Duration>,
    pub(crate) message_limits: MessageLimits,
    /// The TLS connector for members with an `https` URL.
    pub(crate) tls: Connector,
    /// Whether the settings ask for TLS, as a CA or a client certificate does.
    pub(crate) asks_for_tls: bool,
    /// Whether `tls` has this host's own certificate, and requests claim the rights of root on this host.
    pub(crate) acts_as_host: bool,
    /// The parameters that each request for v2 keys has besides its own.
    pub(crate) implied_parameters: &'static [&'static str],
    /// The user name and password to authenticate with.
    pub(crate) credentials: Option<(String, String)>,
    /// The token for the v3 API, in place of `credentials`.
    pub(crate) token: Option<HeaderValue>,
    /// The files that `tls` and `credentials` were read from. Set only for commands that reload them while running.
    pub(crate) credential_files: Option<CredentialFiles>,
    /// Whether a flag, a variable or `--config` names the endpoints, which then override those of a site.
    pub(crate) has_given_peers: bool,
    /// Whether a flag, a variable or `--config` names a certificate or a user.
    pub(crate) has_given_identity: bool,
    /// The name of the site in which the command runs.
    pub(crate) site: Option<String>,
}

/// Returns the flags that every command takes.
pub(crate) fn flags(mode: Mode) -> Vec<Arg> {
    let size = |name, help| {
        args::option(name, "BYTES", help)
            .value_parser(clap::value_parser!(usize))
            .hide(mode != Mode::Etcd)
    };

    let flags = [
        peers(),
        file("config", "ETCDCTL_CONFIG", "File with endpoints, certificates and user (default: client.conf in /etc/oxetcd if that exists, or else in /etc/etcd)."),
        args::option("site", "SITE", "Site whose members and certificate to use (default: the site.yaml in or above the current directory).")
            .value_parser(clap::value_parser!(PathBuf))
            .value_hint(ValueHint::AnyPath),
        args::switch(
            "no-sync",
            "Use only the members of --peers; do not fetch the list of members.",
        ),
        args::option(
            "output",
            "FORMAT",
            "Output format: simple prints the value, extended adds keys and indices, json prints the server's response.",
        )
        .short('o')
        .value_parser(Output::NAMES)
        .default_value("simple"),
        args::switch(
            "debug",
            "Print each request as a curl command, and why a member did not respond.",
        ),
        args::option(
            "timeout",
            "SECONDS",
            "Timeout for a response, in seconds or with a unit, as in 500ms (default: 30). Does not apply to watches.",
        )
        .value_parser(parse_seconds),
        args::option(
            "total-timeout",
            "SECONDS",
            "Timeout for the whole command (default: none). Does not apply to watches, locks, hooks, lease renewals, \
             announce and bench.",
        )
        .value_parser(parse_seconds),
        args::option("dial-timeout", "SECONDS", "Timeout for opening a connection (default: 2).").value_parser(parse_seconds),
        size("max-request-bytes", "Longest v3 request, in bytes (default: no limit)."),
        size("max-recv-bytes", "Longest v3 response, in bytes (default: no limit). Does not apply to watches and snapshots."),
        // Accept these etcdctl 3 flags for compatibility. The keepalive values are unused, because connections set their own.
        args::option("keepalive-time", "SECONDS", "").hide(true).value_parser(parse_seconds),
        args::option("keepalive-timeout", "SECONDS", "").hide(true).value_parser(parse_seconds),
        args::boolean("insecure-transport", "").hide(true),
        args::switch("insecure-skip-tls-verify", "Accept any certificate of a server; for tests only."),
        // Parse the DNS discovery flags of etcdctl 2, so that `--discovery-srv` can be rejected with advice.
        args::option("discovery-srv", "DOMAIN", "").short('D').hide(true),
        args::option("discovery-srv-name", "NAME", "").hide(true),
        args::switch("insecure-discovery", "").hide(true),
        file(
            "ca-file",
            "ETCDCTL_CA_FILE",
            "CA certificate for verifying the server (PEM; default: the system's CAs).",
        ),
        file("cert-file", "ETCDCTL_CERT_FILE", "Client certificate, followed by its chain (PEM)."),
        key_file(),
        args::option(
            "username",
            "USER[:PASSWORD]",
            "User to authenticate as; prompts for the password unless it is given here or in --password-file.",
        )
        .short('u')
        .env("ETCDCTL_USERNAME")
        .hide_env_values(true),
        args::option("password", "PASSWORD", "Password of --username. Other users of this host can see it."),
        file("password-file", "ETCDCTL_PASSWORD_FILE", "File with the password of --username."),
        args::option(TOKEN, "TOKEN", "Token for etcd's commands, in place of a user and a password. Other users of this host can see it."),
        Arg::new("version")
            .short('v')
            .long("version")
            .action(ArgAction::Version)
            .help("Print the version."),
    ];

    // Hide these flags from the global help unless the default API is 3. The commands that use them list them themselves.
    let output = output_flags().map(|flag| flag.hide(mode != Mode::Etcd));
    let flags = flags.into_iter().chain(output).map(|flag| {
        let is_global = flag.get_id() != "version";
        let flag = flag_name::add_alias(let_last_win(flag), mode == Mode::Etcd)
            .global(is_global)
            .help_heading(HEADING);
        match mode.find_variable(flag.get_id().as_str()) {
            Some(name) if flag.get_action().takes_values() => flag.env(name).hide_env_values(true),
            Some(name) => flag.env(name).value_parser(BoolishValueParser::new()),
            None => flag,
        }
    });
    flags.collect()
}

/// Returns `ETCDCTL_ENDPOINTS` as etcd's client reads it. The result is for child processes, which run with
/// `ETCDCTL_DEFAULT_API=2`, and would refuse a URL with a path.
pub(crate) fn translate_endpoints() -> Vec<(&'static str, String)> {
    const NAME: &str = "ETCDCTL_ENDPOINTS";
    let translate = |urls: String| Vec::from_iter(split(&urls).map(normalize_endpoint)).join(",");
    Vec::from_iter(args::variable(NAME).map(|urls| (NAME, translate(urls))))
}

/// Returns the name of an upstream etcdctl environment variable that is set although its flag is also given.
pub(crate) fn find_conflict(mode: Mode, matches: &ArgMatches) -> Option<&'static str> {
    if mode != Mode::Etcd {
        return None;
    }

    let mut flags = ETCD_VARIABLES
        .iter()
        .filter(|(id, _)| is_given(matches, id));
    flags.find_map(|(id, _)| mode.find_variable(id))
}

/// Returns whether a global flag is on the command line.
pub(crate) fn is_given(matches: &ArgMatches, id: &str) -> bool {
    innermost(matches).value_source(id) == Some(ValueSource::CommandLine)
}

/// Returns `--key-file` without its alias, for a command that has a `--key` of its own.
pub(crate) fn key_file() -> Arg {
    let help = "Private key of the client certificate (PEM, not encrypted).";
    let_last_win(file("key-file", "ETCDCTL_KEY_FILE", help)).help_heading(HEADING)
}

/// Returns `--write-out` and `--hex`, the output flags of the etcd 3 commands.
pub(crate) fn output_flags() -> [Arg; 2] {
    let help = "Output format of etcd's commands (default: follows --output, where extended means fields).";
    [
        args::option("write-out", "FORMAT", help)
            .short('w')
            .value_parser(PossibleValuesParser::new([
                "simple", "json", "fields", "table",
            ])),
        args::switch(
            "hex",
            "Print keys and values as \\xNN in the simple format, and IDs in hexadecimal in fields and in the JSON of member.",
        ),
    ]
    .map(|flag| {
        let_last_win(flag)
            .global(true)
            .help_heading("Output options")
    })
}

/// Lets a global flag be repeated, because a wrapper script sets it for its caller to override.
fn let_last_win(flag: Arg) -> Arg {
    let id = flag.get_id().clone();
    if matches!(flag.get_action(), ArgAction::Set) {
        return flag.overrides_with(id);
    }
    flag
}

fn peers() -> Arg {
    Arg::new("peers")
        .short('C')
        .long("peers")
        // Accept `--endpoint` too, for compatibility with etcdctl 2.
        .alias("endpoint")
        .action(ArgAction::Append)
        .value_delimiter(',')
        .value_name("URL,...")
        .env("ETCDCTL_PEERS")
        .hide_env_values(true)
        .help("Client URLs of members, comma-separated; the port 4001 and the scheme may be omitted, and a CA or a \
             certificate then means https (default: 127.0.0.1). \
             unix:///run/etcd/client.sock is the member on this host, and the default for root.")
}

fn file(name: &'static str, variable: &'static str, help: &'static str) -> Arg {
    args::option(name, "PATH", help)
        .env(variable)
        .hide_env_values(true)
        .value_parser(OsStringValueParser::new().map(PathBuf::from))
        .value_hint(ValueHint::FilePath)
}

impl GlobalOptions {
    /// Creates options for these members, with every other setting at its default.
    pub(crate) fn new(members: Vec<Address>, tls: Connector) -> Self {
        Self {
            endpoints: members.iter().map(Address::url).collect(),
            members,
            mode: Mode::Own,
            is_etcd_command: false,
            dial_timeout: None,
            message_limits: MessageLimits::default(),
            output: Output::Simple,
            debug: false,
            hides_values: false,
            shows_output: false,
            change_header: None,
            masked: Arc::default(),
            sync: true,
            is_patient: false,
            timeout: None,
            total_timeout: None,
            tls,
            asks_for_tls: false,
            acts_as_host: false,
            implied_parameters: &[],
            credentials: None,
            token: None,
            credential_files: None,
            has_given_peers: false,
            has_given_identity: false,
            site: None,
        }
    }

    /// Reads the options from the flags, the environment and the configuration file. `matches` is the top-level parse result.
    ///
    /// # Errors
    ///
    /// Fails if a setting is invalid, or if a file that it names cannot be read.
    pub(crate) fn read(mode: Mode, policy: Policy, matches: &ArgMatches) -> Result<Self, Exit> {
        Self::read_for(mode, policy, false, matches)
    }

    /// Reads only the endpoints and the certificates, for requests that need no user. Never prompts for a password.
    pub(crate) fn read_anonymous(mode: Mode, matches: &ArgMatches) -> Result<Self, Exit> {
        let config = ClientConfig::from_flags(innermost(matches), true, mode, false)?.or_file()?;
        let endpoints = config.endpoints(SocketUse::IfPresent, mode, false)?;
        let members = endpoints.into_iter().map(|(_, member)| member);
        Ok(Self::new(members.collect(), config.connector()?))
    }

    /// Reads the options for a command that emulates upstream etcdctl 3. An offline command gets the defaults.
    pub(crate) fn read_for_etcd(
        mode: Mode,
        policy: Policy,
        matches: &ArgMatches,
    ) -> Result<Self, Exit> {
        if policy.uses_cluster {
            return Self::read_for(mode, policy, true, matches);
        }

        let local = Self::new(Vec::new(), Connector::default());
        Ok(Self {
            mode,
            is_etcd_command: true,
            ..local
        })
    }

    fn read_for(
        mode: Mode,
        policy: Policy,
        is_etcd_command: bool,
        matches: &ArgMatches,
    ) -> Result<Self, Exit> {
        // The other commands need the v2 API, which has no tokens.
        let takes_token = is_etcd_command || matches.subcommand_name() == Some("v3");
        let matches = innermost(matches);
        let token = if takes_token {
            read_token(matches)?
        } else {
            None
        };

        let mut config =
            ClientConfig::from_flags(matches, policy.uses_cluster, mode, is_etcd_command)?;
        config.has_token = token.is_some();
        let mut given = config.clone();
        let mut credential_files = None;
        if policy.uses_cluster {
            let flags = config.clone();
            config = config.or_file()?;
            if config.has_named_file() {
                given = config.clone();
            }
            if policy.reloads_credentials {
                credential_files = Some(CredentialFiles::new(flags, config.clone()));
            }
        }

        let (mut endpoints, members): (Vec<_>, _) = config
            .endpoints(policy.socket, mode, is_etcd_command)?
            .into_iter()
            .unzip();
        if config.has_default_endpoints() {
            // Keep only the first default endpoint, because the others are alternative addresses of the same member.
            endpoints.truncate(1);
        }

        let ask = if is_etcd_command {
            password::ask_as_etcd
        } else {
            password::ask
        };
        let timeout = |name| timeout(matches, name, is_etcd_command || mode == Mode::Etcd);

        // Ignore credentials with an empty name or password in etcd 3 commands, as upstream etcdctl does.
        let is_used = |(name, password): &(String, String)| {
            !is_etcd_command || (!name.is_empty() && !password.is_empty())
        };

        // Treat a size of 0 as no limit, as upstream etcdctl does.
        let read_size = |name| {
            matches
                .get_one::<usize>(name)
                .copied()
                .filter(|bytes| *bytes > 0)
        };
        let has_dial_timeout = matches.get_one::<f64>("dial-timeout") != Some(&0.0);

        let options = Self {
            members,
            endpoints,
            mode,
            is_etcd_command,
            dial_timeout: if has_dial_timeout {
                timeout("dial-timeout")?
            } else {
                None
            },
            message_limits: MessageLimits {
                request: read_size("max-request-bytes"),
                response: read_size("max-recv-bytes"),
            },
            output: args::text(matches, "output").map_or(Output::Simple, Output::from_name),
            debug: matches.get_flag("debug"),
            hides_values: false,
            shows_output: matches!(matches.try_get_one(SHOW_OUTPUT), Ok(Some(&true))),
            change_header: None,
            masked: Arc::default(),
            sync: !config.no_sync,
            is_patient: policy.is_patient,
            timeout: timeout("timeout")?,
            total_timeout: {
                let limit = timeout("total-timeout")?;
                if policy.is_endless { None } else { limit }
            },
            tls: config.connector()?,
            asks_for_tls: config.asks_for_tls(),
            acts_as_host: false,
            implied_parameters: &[],
            credentials: config.credentials(ask)?.filter(is_used),
            token,
            credential_files,
            has_given_peers: !given.has_default_endpoints(),
            has_given_identity: given.has_identity(),
            site: None,
        };

        if options.members.iter().all(Address::is_plain_tcp) {
            options.refuse_plain_password()?;
        }
        Ok(options)
    }

    /// Returns these options, with which each request for v2 keys also has `parameters`.
    pub(crate) fn with_parameters(&self, parameters: &'static [&'static str]) -> Self {
        Self {
            implied_parameters: parameters,
            ..self.clone()
        }
    }

    /// Returns whether requests name a user, by a password or by a token.
    pub(crate) fn has_user(&self) -> bool {
        self.credentials.is_some() || self.token.is_some()
    }

    /// Returns whether the password must be kept from every server without TLS, also from one that the cluster names.
    pub(crate) fn protects_password(&self) -> bool {
        let has_only_tls = self.members.iter().any(|member| member.tls)
            && !self.members.iter().any(Address::is_plain_tcp);
        self.asks_for_tls || has_only_tls
    }

    /// Fails if there is a password that must be protected, and an endpoint without TLS.
    pub(crate) fn refuse_plain_password(&self) -> Result<(), Exit> {
        match self.members.iter().find(|member| member.is_plain_tcp()) {
            Some(plain) if self.has_user() && self.protects_password() => {
                Err(Exit::usage(format!(
                    "the password would reach {} without encryption, although TLS is configured; use https://, or leave \
                     out the CA and the certificate for a server without TLS",
                    plain.url()
                )))
            }
            Some(_) | None => Ok(()),
        }
    }
}

/// Reads `--auth-jwt-token`. As in etcd's program, an empty one counts as none.
fn read_token(matches: &ArgMatches) -> Result<Option<HeaderValue>, Exit> {
    let text = args::text(matches, TOKEN).filter(|text| !text.is_empty());
    let token = text.map(HeaderValue::from_str).transpose();
    token.map_err(|_| Exit::usage(format!("--{TOKEN}: the token contains a control character")))
}

/// Returns the matches of the innermost command, which include the global flags from any position.
fn innermost(mut matches: &ArgMatches) -> &ArgMatches {
    while let Some((_, inner)) = matches.subcommand() {
        matches = inner;
    }
    matches
}

/// Parses a number of seconds, or a duration. The caller checks the range.
pub(crate) fn parse_seconds(text: &str) -> Result<f64, &'static str> {
    let (sign, length) = text
        .strip_prefix('-')
        .map_or((1.0, text), |rest| (-1.0, rest));
    text.parse()
        .or_else(|_| {
            oxetcd_base::util::duration::parse(length).map(|length| sign * length.as_secs_f64())
        })
        .map_err(|_| "expected a number of seconds, or a duration such as 500ms or 1m30s")
}

fn timeout(matches: &ArgMatches, name: &str, is_etcd: bool) -> Result<Option<Duration>, Exit> {
    let Some(seconds) = matches.get_one::<f64>(name).copied() else {
        return Ok(None);
    };

    match Duration::try_from_secs_f64(seconds.clamp(0.0, ETCD_TIMEOUT_MAX)) {
        Ok(limit) if (is_etcd || seconds <= TIMEOUT_MAX) && !limit.is_zero() => Ok(Some(limit)),
        _ if is_etcd => Err(Exit::usage(format!(
            "{}: expected a duration above 0",
            flag_name::display(name)
        ))),
        _ => Err(Exit::usage(format!(
            "--{name}: expected a number of seconds above 0, at most 86400"
        ))),
    }
}
