//! Defines and parses the command line of `etcd-cloudinit`.

use std::io;
use std::path::{Path, PathBuf};

use clap::{Arg, ArgAction, ArgGroup, ArgMatches, Command};

use oxetcd_system::config::summary::Summary;
use oxetcd_system::config::{API_VERSION, help};

use super::addresses::Kind;
use super::document::{Sections, UnknownSection};
use super::paths::ENVIRONMENT;
use super::sources::Source;

const EXAMPLES: &str = "\
Examples:
  ssh app1 sudo etcd-cloudinit --join - <worker.yaml
      Bring a running server into a fleet: check the document, keep it for later boots, and apply it.
  etcd-cloudinit --validate --from-file user-data.yaml
      Check a document. Each finding is printed as FILE:LINE: error|warning|note: MESSAGE.
  etcd-cloudinit --from-file user-data.yaml --dry-run
      Print the changes that would be made to this host.
  etcd-cloudinit --from-cloud-init --sections coreos
      Apply the coreos section and leave the rest to cloud-init, as etcd-cloudinit.service does.
  etcd-cloudinit --from-url http://10.0.0.1/user-data --detect-addresses
      Fetch the document, and set $private_ipv4 and $public_ipv4 from the network interfaces.
  etcd-cloudinit --from-file user-data.yaml --root /mnt/image
      Write the files below /mnt/image. Commands are not run but printed, each as a JSON array on one line.

Exit status:
  0  The document was applied; with --validate, there are no errors and no warnings.
  1  The document was rejected or would break this host, and nothing was changed, or a step failed; with --validate, there are errors or warnings.
  2  The command line is invalid.
  3  The document was applied in part; stderr names what was skipped, such as an item with a misspelled key, or a unit that this host does not have.";

/// Builds the argument parser of `etcd-cloudinit`, from which its man page is also generated.
pub fn command() -> Command {
    let flag = |name: &'static str| Arg::new(name).long(name).action(ArgAction::SetTrue);
    let source = ArgGroup::new("source")
        .args([
            "join",
            "from-file",
            "from-url",
            "from-cloud-init",
            "from-systemd-credentials",
            "from-configdrive",
            "from-proc-cmdline",
            "schema",
        ])
        .required(true);

    Command::new("etcd-cloudinit")
        .about("Apply a cloud-config to this host. It configures etcd, the replicated key-value store that is part of the OS, \
             and its hooks, and sets up units, files and users.")
        .version(format!("version {API_VERSION}"))
        .before_help(help::heading("etcd-cloudinit"))
        .after_help(EXAMPLES)
        .args(source_arguments())
        .group(source)
        .args([
            flag("validate").help("Check the document and change nothing"),
            flag("dry-run")
                .help("Print the changes that would be made and change nothing; needs no root")
                .conflicts_with("validate"),
            flag("schema").help("Print the JSON Schema of a cloud-config, for editors"),
            flag("wait")
                .help("Wait for a missing address, host name, file of cloud-init or disk space, unless etcd is already configured")
                .conflicts_with_all(["validate", "dry-run", "join", "from-file", "from-url", "from-proc-cmdline"]),
            flag("change-site")
                .help("Let the document rename this host or take it out of its site, although it still runs that site's services, or give a worker a token of another fleet"),
            Arg::new("root")
                .long("root")
                .value_name("DIR")
                .value_parser(clap::value_parser!(PathBuf))
                .help("Use DIR as the root directory, and print commands instead of running them"),
            Arg::new("sections")
                .long("sections")
                .value_name("NAME,...")
                .value_delimiter(',')
                .help("Apply only these sections, such as coreos, write_files or coreos.units"),
            flag("detect-addresses")
                .help("Take $private_ipv4 and the other addresses from the network interfaces if no other source has them"),
            flag("write-environment").help("Write the addresses of the host to /etc/environment"),
            flag("export-addresses")
                .help("Write the addresses to /etc/environment for other programs; later runs update them instead of reading them")
                .conflicts_with("write-environment"),
            Arg::new("ssh-user")
                .long("ssh-user")
                .value_name("USER")
                .default_value("core")
                .help("User whose authorized_keys get the document's top-level ssh_authorized_keys"),
            Arg::new("output")
                .short('o')
                .long("output")
                .value_name("FORMAT")
                .value_parser(["text", "json"])
                .default_value("text")
                .help("Output format of --validate"),
        ])
}

/// Returns the output of `-h`.
pub(super) fn summarize() -> String {
    // The whole usage names eight sources, in one word that is wider than the screen.
    let mut command = command()
        .override_usage("etcd-cloudinit [OPTIONS] <--join FILE|--from-file FILE|--from-...>");
    command.build();
    Summary::new(&command).format()
}

/// Returns the arguments that select the source of the document. The user must give exactly one of
/// them.
fn source_arguments() -> [Arg; 7] {
    let source = |name: &'static str| {
        Arg::new(name)
            .long(name)
            .help_heading("Source of the document")
    };
    [
        source("join")
            .value_name("FILE")
            .conflicts_with("validate")
            .help("Join a fleet: apply FILE (- for standard input), and keep it for later boots. Refuses a host whose own keys would be lost"),
        source("from-file")
            .value_name("FILE")
            .help("Read the document from a file, or from standard input if FILE is -"),
        source("from-url")
            .value_name("URL")
            .help("Fetch the document from a URL, with retries for about a minute"),
        source("from-cloud-init")
            .action(ArgAction::SetTrue)
            .help("Use the user-data that cloud-init was given for this boot"),
        source("from-systemd-credentials")
            .action(ArgAction::SetTrue)
            .help("Use the systemd credential etcd.cloud-config, or cloud-init's user-data if it is missing"),
        source("from-configdrive")
            .value_name("DIR")
            .help("Read the document and metadata from the config drive mounted at DIR"),
        source("from-proc-cmdline").action(ArgAction::SetTrue).help(
            "Fetch the document from the URL given by cloud-config-url= on the kernel command line",
        ),
    ]
}

/// The reason why an argument cannot be used.
#[derive(Debug, thiserror::Error)]
pub(super) enum InvalidArgument {
    #[error("--from-configdrive needs a directory; to read standard input, use --from-file -")]
    ConfigDriveFromStdin,
    #[error("--sections: {0}")]
    Sections(#[from] UnknownSection),
    #[error("--root: {} is not a directory", .0.display())]
    RootNotDirectory(PathBuf),
    #[error("--root: {0}")]
    Root(io::Error),
}

/// A parsed command line.
pub(super) struct Options {
    pub(super) source: Source,
    pub(super) is_join: bool,
    pub(super) may_change_site: bool,
    pub(super) validate: bool,
    pub(super) dry_run: bool,
    pub(super) wait: bool,
    pub(super) root: PathBuf,
    pub(super) sections: Sections,
    pub(super) detect_addresses: bool,
    pub(super) write_environment: bool,
    pub(super) export_addresses: bool,
    pub(super) ssh_user: String,
    pub(super) json: bool,
}

impl Options {
    pub(super) fn new(matches: &ArgMatches) -> Result<Self, InvalidArgument> {
        let text = |name: &str| matches.get_one::<String>(name).cloned();
        let source = if let Some(file) = text("from-file").or(text("join")) {
            Source::File(file)
        } else if let Some(url) = text("from-url") {
            Source::Url(url)
        } else if let Some(directory) = text("from-configdrive") {
            if directory == "-" && !Path::new("-").is_dir() {
                return Err(InvalidArgument::ConfigDriveFromStdin);
            }
            Source::ConfigDrive(directory)
        } else if matches.get_flag("from-cloud-init") {
            Source::CloudInit
        } else if matches.get_flag("from-systemd-credentials") {
            Source::Credentials
        } else {
            Source::ProcCmdline
        };

        let sections = match matches.get_many::<String>("sections") {
            Some(names) => Sections::from_names(names.map(String::as_str))?,
            None => Sections::default(),
        };

        let root = match matches.get_one::<PathBuf>("root") {
            Some(root) if !root.is_dir() => {
                return Err(InvalidArgument::RootNotDirectory(root.clone()));
            }
            Some(root) => std::path::absolute(root).map_err(InvalidArgument::Root)?,
            None => PathBuf::from("/"),
        };

        // With `--join`, save any host addresses that were passed in environment variables, because
        // those variables will be unset on later boots.
        let is_join = matches.contains_id("join");
        let write_environment =
            matches.get_flag("write-environment") || is_join && has_unstored_addresses(&root);

        Ok(Self {
            source,
            is_join,
            may_change_site: matches.get_flag("change-site"),
            validate: matches.get_flag("validate"),
            dry_run: matches.get_flag("dry-run"),
            wait: matches.get_flag("wait"),
            root,
            sections,
            detect_addresses: is_join || matches.get_flag("detect-addresses"),
            write_environment,
            export_addresses: matches.get_flag("export-addresses"),
            ssh_user: text("ssh-user").unwrap_or_default(),
            json: text("output").as_deref() == Some("json"),
        })
    }
}

/// Returns whether this process's environment sets a host address that is missing or different in `/etc/environment`.
fn has_unstored_addresses(root: &Path) -> bool {
    let text = std::fs::read_to_string(root.join(ENVIRONMENT.trim_start_matches('/')));
    let stored = oxetcd_base::util::environment_file::parse(&text.unwrap_or_default());

    Kind::ALL.into_iter().any(|kind| {
        let given = std::env::var(kind.variable()).unwrap_or_default();
        !given.is_empty() && stored.get(kind.variable()) != Some(&given)
    })
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use oxetcd_system::config::argv;

    use super::*;

    #[test]
    fn the_definition_is_consistent() {
        command().debug_assert();
    }

    #[test]
    fn long_options_may_have_one_dash() {
        let mut command = command();
        command.build();
        let normalize = |line: &str| {
            let words = format!("etcd-cloudinit {line}");
            let words = words.split(' ').map(OsString::from);
            let words = argv::normalize(&command, words).expect("no switch has a value");
            let words: Vec<_> = words[1..]
                .iter()
                .map(|word| word.to_string_lossy())
                .collect();
            words.join(" ")
        };
        for (line, wanted) in [
            ("-from-file=/x -validate", "--from-file=/x --validate"),
            ("-o json --from-file -", "--output=json --from-file=-"),
            ("-ojson -help", "-ojson --help"),
        ] {
            assert_eq!(normalize(line), wanted);
        }
    }
}
