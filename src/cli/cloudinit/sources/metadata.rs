//! Extracts the host's IP addresses from the cloud metadata on disk. The metadata comes from
//! cloud-init, a config drive or Afterburn (CoreOS's metadata agent).

use std::io::ErrorKind;
use std::net::IpAddr;
use std::path::Path;

use serde_json::Value;

use super::error::SourceError;
use super::loaded::read_if_exists;
use crate::addresses::{Addresses, Kind};
use crate::interfaces::{self, InterfaceAddress};

/// The file in which cloud-init stores the metadata of the host for root. It also has secrets.
const FULL_INSTANCE_DATA: &str = "/run/cloud-init/instance-data-sensitive.json";

/// The world-readable copy of that file. From cloud-init 26.2.1 on, it lacks the provider's metadata with the addresses.
const PUBLIC_INSTANCE_DATA: &str = "/run/cloud-init/instance-data.json";

/// The files to which Afterburn writes cloud metadata on Fedora CoreOS, Flatcar and Container Linux.
pub(crate) const AFTERBURN_FILES: [&str; 3] = [
    "/run/metadata/afterburn",
    "/run/metadata/flatcar",
    "/run/metadata/coreos",
];

/// JSON pointers to the places in cloud-init's instance data where cloud providers put their metadata, by priority.
const OBJECTS: [&str; 6] = [
    "/ds/meta_data",
    "/ds/meta-data",
    "/ds/ec2_metadata",
    "/ds/ec2-metadata",
    "/v1",
    "/ds",
];

/// Returns the JSON pointers at which cloud providers store an address of this `kind` in their metadata.
/// Pointers with `interfaces` are for DigitalOcean, and pointers with `imds` are for Azure.
fn pointers(kind: Kind) -> &'static [&'static str] {
    match kind {
        Kind::PrivateIpv4 => &[
            "/local-ipv4",
            "/local_ipv4",
            "/private_ipv4",
            "/interfaces/private/0/ipv4/ip_address",
            "/imds/network/interface/0/ipv4/ipAddress/0/privateIpAddress",
        ],
        Kind::PublicIpv4 => &[
            "/public-ipv4",
            "/public_ipv4",
            "/public-ip",
            "/interfaces/public/0/ipv4/ip_address",
            "/imds/network/interface/0/ipv4/ipAddress/0/publicIpAddress",
        ],
        Kind::PrivateIpv6 => &[
            "/local-ipv6",
            "/local_ipv6",
            "/private_ipv6",
            "/interfaces/private/0/ipv6/ip_address",
            "/imds/network/interface/0/ipv6/ipAddress/0/privateIpAddress",
        ],
        Kind::PublicIpv6 => &[
            "/public-ipv6",
            "/public_ipv6",
            "/ipv6",
            "/interfaces/public/0/ipv6/ip_address",
        ],
    }
}

/// Returns the names of the variables in which Afterburn, CoreOS's cloud agent, may store an
/// address of this `kind`. The names omit the provider's prefix, such as `AFTERBURN_GCP_`.
fn attributes(kind: Kind) -> &'static [&'static str] {
    match kind {
        Kind::PrivateIpv4 => &[
            "IPV4_LOCAL",
            "IPV4_PRIVATE",
            "IPV4_DYNAMIC",
            "IP_LOCAL",
            "LOCAL_IPV4",
            "PRIVATE_IPV4",
        ],
        Kind::PublicIpv4 => &["IPV4_PUBLIC", "IPV4_VIRTUAL", "IP_EXTERNAL", "PUBLIC_IPV4"],
        Kind::PrivateIpv6 => &["IPV6_PRIVATE", "PRIVATE_IPV6"],
        Kind::PublicIpv6 => &["IPV6_PUBLIC", "PUBLIC_IPV6", "IPV6"],
    }
}

/// Reads a JSON file. Returns JSON null if the file is missing or empty. Some cloud providers
/// supply an empty file.
pub(super) fn read_json(path: &Path) -> Result<Value, SourceError> {
    let Some(bytes) = read_if_exists(path)?.filter(|bytes| !bytes.is_empty()) else {
        return Ok(Value::Null);
    };
    serde_json::from_slice(&bytes).map_err(|error| SourceError::Json {
        path: path.to_path_buf(),
        error,
    })
}

/// The host's addresses in cloud-init's instance data. It keeps nothing else, so no secret can be printed.
#[derive(Default)]
pub(crate) struct InstanceData {
    /// The file that was read.
    pub(crate) origin: &'static str,
    pub(crate) addresses: Addresses,
    /// DigitalOcean's anchor address, which looks private but is not on the private network.
    pub(crate) anchor: Option<IpAddr>,
    pub(crate) is_on_gce: bool,
}

impl InstanceData {
    /// Reads root's file below `root`, or the public one if root's is missing or may not be read.
    ///
    /// # Errors
    ///
    /// [`SourceError::Read`], [`SourceError::Json`]: the file exists, and cannot be read or parsed.
    pub(crate) fn read(root: &Path) -> Result<Self, SourceError> {
        for origin in [FULL_INSTANCE_DATA, PUBLIC_INSTANCE_DATA] {
            match read_json(&root.join(origin.trim_start_matches('/'))) {
                Ok(Value::Null) => {}
                Ok(instance) => return Ok(Self::from_json(origin, &instance)),
                Err(SourceError::Read { error, .. })
                    if origin == FULL_INSTANCE_DATA
                        && error.kind() == ErrorKind::PermissionDenied => {}
                Err(error) => return Err(error),
            }
        }
        Ok(Self::default())
    }

    fn from_json(origin: &'static str, instance: &Value) -> Self {
        let addresses = find_addresses(&OBJECTS.map(|object| instance.pointer(object)))
            .or(from_network_data(&instance["ds"]["network_json"]));
        let anchor = instance.pointer("/ds/meta_data/interfaces/public/0/anchor_ipv4/ip_address");

        Self {
            origin,
            addresses,
            anchor: anchor.and_then(|anchor| anchor.as_str()?.parse().ok()),
            is_on_gce: instance["v1"]["platform"] == "gce",
        }
    }
}

/// Extracts the addresses from provider metadata objects. Earlier objects take precedence.
pub(super) fn find_addresses(objects: &[Option<&Value>]) -> Addresses {
    let mut addresses = Addresses::default();
    for object in objects.iter().flatten() {
        for kind in Kind::ALL {
            for pointer in pointers(kind) {
                offer(
                    &mut addresses,
                    kind,
                    object.pointer(pointer).and_then(Value::as_str),
                );
            }
        }

        // Pick the lowest interface number, because Hetzner does not list its networks in interface order.
        let first = items(&object["private-networks"])
            .min_by_key(|network| network["interface_num"].as_u64());
        offer(
            &mut addresses,
            Kind::PrivateIpv4,
            first.and_then(|network| network["ip"].as_str()),
        );
    }
    addresses
}

/// Returns the addresses in OpenStack's `network_data.json`, or none if any network uses IPv4 DHCP.
/// The file omits addresses assigned by DHCP, so the host's main address could be missing from it.
pub(super) fn from_network_data(data: &Value) -> Addresses {
    let networks = || items(&data["networks"]);
    if networks().any(|network| network["type"] == "ipv4_dhcp") {
        return Addresses::default();
    }

    let is_default = |route: &Value| {
        matches!(
            route["network"].as_str(),
            Some("0.0.0.0" | "0.0.0.0/0" | "::" | "::/0")
        )
    };
    let listed: Vec<_> = networks()
        .filter_map(|network| {
            Some(InterfaceAddress {
                interface: network["link"].to_string(),
                address: network["ip_address"]
                    .as_str()?
                    .split('/')
                    .next()?
                    .parse()
                    .ok()?,
                has_default_route: items(&network["routes"]).any(is_default),
                is_tunnel: false,
                is_physical: true,
            })
        })
        .collect();

    Addresses::from_list(interfaces::rank(&listed).iter().map(|entry| entry.address))
}

/// Parses the addresses from the metadata file that Afterburn, CoreOS's cloud agent, writes. Its
/// lines look like `AFTERBURN_GCP_IP_LOCAL_0=10.128.0.2`.
pub(crate) fn from_afterburn(text: &str) -> Addresses {
    let mut addresses = Addresses::default();
    for (name, value) in oxetcd_base::util::environment_file::assignments(text) {
        let attribute = name.splitn(3, '_').nth(2).unwrap_or_default();
        let attribute = attribute.trim_suffix("_0");
        for kind in Kind::ALL {
            if attributes(kind).contains(&attribute) {
                offer(&mut addresses, kind, Some(&value));
            }
        }
    }
    addresses
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Sets the address of `kind` unless it is already known. Invalid text is ignored.
fn offer(addresses: &mut Addresses, kind: Kind, text: Option<&str>) {
    if addresses.get(kind).is_none() {
        let _ = addresses.set(kind, text.unwrap_or_default());
    }
}
