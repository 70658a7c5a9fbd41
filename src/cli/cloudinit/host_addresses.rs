//! Determines the host's IP addresses from the environment, metadata and interfaces, and exports them to `/etc/environment`.

use std::borrow::Cow;
use std::path::Path;

use oxetcd_base::yaml::report::{Position, Report};

use super::addresses::{Addresses, InvalidAddress, Kind};
use super::apply::Host;
use super::interfaces::{self, InterfaceAddress};
use super::paths::ENVIRONMENT;
use super::plan::merge_environment;
use super::sources::{Loaded, metadata};

/// The marker that `etcd-cloudinit` puts above each address that it writes to `/etc/environment`.
/// Later runs ignore marked addresses when they read that file, because those may be left over from
/// an earlier boot or from the image build.
const EXPORTED: &str = "# etcd-cloudinit rewrites the next line at each boot.";

/// Determines the host's IP addresses, and adds their sources to `log`. For each kind of address, the
/// first source that provides it wins: the config drive, environment variables, `/etc/environment`,
/// cloud metadata, and finally the `detected` addresses of the network interfaces.
pub(super) fn choose(
    host: &Host<'_>,
    root: &Path,
    loaded: &Loaded,
    detected: &[InterfaceAddress],
    log: &mut String,
    report: &mut Report,
) -> Addresses {
    let mut chosen = Addresses::default();
    let mut offer = |addresses: Addresses, origin: &str| {
        for kind in Kind::ALL {
            if let (None, Some(address)) = (chosen.get(kind), addresses.get(kind)) {
                let name = kind.name();
                log.push_str(&format!(
                    "etcd-cloudinit: ${name} is {address}, from {origin}\n"
                ));
            }
        }
        chosen = chosen.or(addresses);
    };

    if !loaded.shared {
        offer(loaded.addresses, "the config drive");
    }

    let variables = Addresses::from_variables(|name| std::env::var(name).ok().map(Cow::Owned));
    offer(note_invalid(variables, report), "the environment");
    let file = without_exported(&host.text(ENVIRONMENT).unwrap_or_default());
    offer(note_invalid(parse_environment(&file), report), ENVIRONMENT);

    let instance = metadata::InstanceData::read(root)
        .inspect_err(|error| report.note(Position::default(), error.to_string()))
        .unwrap_or_default();
    offer(instance.addresses, instance.origin);
    for path in metadata::AFTERBURN_FILES {
        offer(
            metadata::from_afterburn(&host.text(path).unwrap_or_default()),
            path,
        );
    }

    for candidate in interfaces::rank(detected) {
        if Some(candidate.address) != instance.anchor {
            offer(
                Addresses::from_list([candidate.address]),
                &format!("the interface {}", candidate.interface),
            );
        }
    }

    if instance.is_on_gce && chosen.get(Kind::PublicIpv4).is_none() {
        report.note(Position::default(), "cloud-init stores no addresses on GCE; $public_ipv4 needs Afterburn or COREOS_PUBLIC_IPV4");
    }
    chosen
}

/// Returns `text`, the content of `/etc/environment`, with a line for each of `addresses`. Replaces
/// the lines that an earlier run added, and does not duplicate a line that the operator has
/// written.
pub(super) fn export(text: &str, addresses: &Addresses) -> String {
    let mut text = without_exported(text);
    let operator_lines = merge_environment("", &parse_environment(&text).0);
    for line in merge_environment("", addresses).lines() {
        if !operator_lines.lines().any(|existing| existing == line) {
            text.extend([EXPORTED, "\n", line, "\n"]);
        }
    }
    text
}

fn without_exported(text: &str) -> String {
    let mut kept = String::new();
    let mut lines = text.lines().peekable();
    while let Some(line) = lines.next() {
        if line == EXPORTED {
            lines.next_if(|next| next.starts_with("COREOS_"));
        } else {
            kept.extend([line, "\n"]);
        }
    }
    kept
}

fn parse_environment(text: &str) -> (Addresses, Vec<InvalidAddress>) {
    let lines = oxetcd_base::util::environment_file::pam_lines(text);
    Addresses::from_variables(|name| {
        let value = lines
            .iter()
            .rev()
            .find_map(|line| oxetcd_base::util::environment_file::parse(line).remove(name));
        value.map(Cow::Owned)
    })
}

/// Returns the valid addresses, and adds a note to `report` for each invalid one. An invalid
/// address causes an error only later, if the document uses it.
fn note_invalid(parsed: (Addresses, Vec<InvalidAddress>), report: &mut Report) -> Addresses {
    let (addresses, errors) = parsed;
    for error in errors {
        report.note(Position::default(), error.to_string());
    }
    addresses
}
