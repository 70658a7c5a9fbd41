//! The address of a port: what is advertised and where it listens.

use std::fmt;
use std::net::Ipv4Addr;

use oxetcd_base::cluster::Address;

use super::{InvalidValue, invalid};

/// The listen addresses of a port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Listen {
    /// All interfaces, IPv4 and IPv6.
    Everywhere {
        /// The port; 0 for one chosen by the system.
        port: u16,
    },
    /// These addresses. Only a client port with unix sockets may have none.
    At(Vec<Address>),
}

/// The advertised address and the listen address of a port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PortAddress {
    /// The advertised address; port 0 stands for the port of the listener.
    pub advertised: Address,
    /// The listen address.
    pub listen: Listen,
}

impl fmt::Display for Listen {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Everywhere { port } => write!(f, "*:{port}"),
            Self::At(addresses) => {
                let all: Vec<String> = addresses.iter().map(Address::to_string).collect();
                f.write_str(&all.join(", "))
            }
        }
    }
}

impl Listen {
    /// Returns the addresses that it lists.
    pub fn addresses(&self) -> &[Address] {
        match self {
            Self::Everywhere { .. } => &[],
            Self::At(addresses) => addresses,
        }
    }

    /// Returns whether one of its addresses has this port. Port 0 equals no other.
    pub(crate) fn has_port(&self, wanted: u16) -> bool {
        wanted != 0
            && match self {
                Self::Everywhere { port } => *port == wanted,
                Self::At(addresses) => addresses.iter().any(|address| address.port == wanted),
            }
    }
}

impl PortAddress {
    /// Combine `-addr` and `-bind-addr`; an empty `bind` counts as not set.
    pub(crate) fn new(advertised: Address, bind: Option<&str>) -> Result<Self, InvalidValue> {
        let listen = match bind.filter(|text| !text.is_empty()) {
            Some(list) => {
                let parse = |text: &str| Address::parse_with_port(text.trim(), advertised.port);
                let parse = |text| parse(text).map(|address| resolve_localhost(&address));
                let mut addresses = list.split(',').map(parse).collect::<Result<_, _>>()?;
                if advertised.host.contains(':') {
                    add_ipv6_wildcards(&mut addresses);
                }
                Listen::At(addresses)
            }
            None if advertised.is_loopback() => Listen::At(vec![resolve_localhost(&advertised)]),
            None => Listen::Everywhere {
                port: advertised.port,
            },
        };
        Ok(Self { advertised, listen })
    }
}

/// Makes `0.0.0.0` cover IPv6 too, for a member that advertises an IPv6 address. For other members it stays IPv4 only:
/// their firewall may not know of IPv6.
fn add_ipv6_wildcards(addresses: &mut Vec<Address>) {
    for address in addresses.clone() {
        let is_ipv6 = |other: &Address| other.port == address.port && other.host.contains(':');
        if address.is_unspecified() && !addresses.iter().any(is_ipv6) {
            addresses.push(Address {
                host: String::from("::"),
                ..address
            });
        }
    }
}

/// Parse a listen address without TLS; empty for none.
pub(crate) fn parse_listen(text: &str) -> Result<Option<Listen>, InvalidValue> {
    match Address::parse(text) {
        _ if text.is_empty() => Ok(None),
        Ok(address) if address.tls => invalid("uses https", "HOST:PORT, which serves plain HTTP"),
        Ok(address) => Ok(Some(Listen::At(vec![resolve_localhost(&address)]))),
        Err(error) => Err(error.into()),
    }
}

/// Replace `localhost` by the IPv4 loopback address: the name may have two addresses, and IPv6 may be disabled.
fn resolve_localhost(address: &Address) -> Address {
    if address.host.eq_ignore_ascii_case("localhost") {
        Address {
            host: Ipv4Addr::LOCALHOST.to_string(),
            ..address.clone()
        }
    } else {
        address.clone()
    }
}
