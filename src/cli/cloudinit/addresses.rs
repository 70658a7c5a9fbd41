//! The host addresses that a cloud-config can use as variables: `$private_ipv4`, `$public_ipv4`,
//! `$private_ipv6` and `$public_ipv6`.

use std::net::IpAddr;

use oxetcd_system::net::exposure::is_shared;

/// The scope (private or public) and IP family of an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The address for `$private_ipv4`. The environment variable `COREOS_PRIVATE_IPV4` can supply
    /// it.
    PrivateIpv4,
    /// The address for `$public_ipv4`. The environment variable `COREOS_PUBLIC_IPV4` can supply it.
    PublicIpv4,
    /// The address that replaces `$private_ipv6`.
    PrivateIpv6,
    /// The address that replaces `$public_ipv6`.
    PublicIpv6,
}

impl Kind {
    /// The four address variables that a cloud-config can use, such as `$private_ipv4`.
    pub const ALL: [Self; 4] = [
        Self::PrivateIpv4,
        Self::PublicIpv4,
        Self::PrivateIpv6,
        Self::PublicIpv6,
    ];

    /// Returns the name of the cloud-config variable for this address, without the `$`.
    pub fn name(self) -> &'static str {
        match self {
            Self::PrivateIpv4 => "private_ipv4",
            Self::PublicIpv4 => "public_ipv4",
            Self::PrivateIpv6 => "private_ipv6",
            Self::PublicIpv6 => "public_ipv6",
        }
    }

    /// Returns the name of the environment variable that sets this address.
    pub fn variable(self) -> &'static str {
        match self {
            Self::PrivateIpv4 => "COREOS_PRIVATE_IPV4",
            Self::PublicIpv4 => "COREOS_PUBLIC_IPV4",
            Self::PrivateIpv6 => "COREOS_PRIVATE_IPV6",
            Self::PublicIpv6 => "COREOS_PUBLIC_IPV6",
        }
    }

    fn family(self) -> &'static str {
        match self {
            Self::PrivateIpv4 | Self::PublicIpv4 => "IPv4",
            Self::PrivateIpv6 | Self::PublicIpv6 => "IPv6",
        }
    }

    fn matches(self, address: IpAddr) -> bool {
        match self {
            Self::PrivateIpv4 | Self::PublicIpv4 => address.is_ipv4(),
            Self::PrivateIpv6 | Self::PublicIpv6 => address.is_ipv6(),
        }
    }
}

/// The known addresses of a host, at most one for each [`Kind`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Addresses {
    known: [Option<IpAddr>; 4],
}

/// The error for text that is not an IP address of the required family, such as an IPv6 address
/// given for `$private_ipv4`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{} is {text:?}, expected an {} address", .kind.variable(), .kind.family())]
pub struct InvalidAddress {
    kind: Kind,
    text: String,
}

impl Addresses {
    /// Returns the address that replaces the variable for `kind`, such as `$private_ipv4`. Returns
    /// `None` if that address is unknown.
    pub fn get(&self, kind: Kind) -> Option<IpAddr> {
        self.known[kind as usize]
    }

    /// Parses `text` and stores it as the address of `kind`. Empty text changes nothing.
    ///
    /// # Errors
    ///
    /// `text` is not an IP address of the family (IPv4 or IPv6) that `kind` requires.
    pub fn set(&mut self, kind: Kind, text: &str) -> Result<(), InvalidAddress> {
        let text = text.trim();
        if text.is_empty() {
            return Ok(());
        }

        match text.parse::<IpAddr>() {
            Ok(address) if kind.matches(address) => {
                self.known[kind as usize] = Some(address);
                Ok(())
            }
            Ok(_) | Err(_) => Err(InvalidAddress {
                kind,
                text: String::from(text),
            }),
        }
    }

    /// Stores a placeholder from the ranges reserved for documentation (RFC 5737, RFC 3849).
    pub(crate) fn set_example(&mut self, kind: Kind) {
        let examples = ["192.0.2.1", "198.51.100.1", "2001:db8::1", "2001:db8::2"];
        self.known[kind as usize] = examples[kind as usize].parse().ok();
    }

    /// Fills in the missing addresses from `others`.
    #[must_use]
    pub fn or(mut self, others: Self) -> Self {
        for (address, fallback) in self.known.iter_mut().zip(others.known) {
            *address = address.or(fallback);
        }
        self
    }

    /// Reads the addresses from environment variables. Also returns an error for each invalid value.
    pub(crate) fn from_variables<'v>(
        lookup: impl Fn(&'static str) -> Option<std::borrow::Cow<'v, str>>,
    ) -> (Self, Vec<InvalidAddress>) {
        let mut addresses = Self::default();
        let bad = Kind::ALL.into_iter().filter_map(|kind| {
            let text = lookup(kind.variable())?;
            addresses.set(kind, &text).err()
        });
        let bad = bad.collect();
        (addresses, bad)
    }

    /// Picks the first private and the first public address of each family.
    pub(crate) fn from_list(addresses: impl IntoIterator<Item = IpAddr>) -> Self {
        let mut found = Self::default();
        for address in addresses {
            if let Some(kind) = kind(address) {
                let known = &mut found.known[kind as usize];
                *known = known.or(Some(address));
            }
        }
        found
    }
}

/// Classifies an address. Returns `None` for loopback, link-local, unspecified and IPv6 multicast addresses.
pub(super) fn kind(address: IpAddr) -> Option<Kind> {
    match address {
        IpAddr::V4(v4) if v4.is_loopback() || v4.is_link_local() || v4.is_unspecified() => None,
        IpAddr::V4(v4) if v4.is_private() || is_shared(v4) => Some(Kind::PrivateIpv4),
        IpAddr::V4(_) => Some(Kind::PublicIpv4),
        IpAddr::V6(v6) if v6.is_loopback() || v6.is_unicast_link_local() => None,
        IpAddr::V6(v6) if v6.is_unspecified() || v6.is_multicast() => None,
        IpAddr::V6(v6) if v6.is_unique_local() => Some(Kind::PrivateIpv6),
        IpAddr::V6(_) => Some(Kind::PublicIpv6),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_of_each_kind_is_taken() {
        let all = [
            "127.0.0.1",
            "169.254.1.1",
            "10.0.0.5",
            "203.0.113.7",
            "192.168.0.1",
            "fe80::1",
            "fd00::15",
        ];
        let addresses =
            Addresses::from_list(all.map(|one| one.parse::<IpAddr>().expect("an address")));
        let known = Kind::ALL.map(|kind| addresses.get(kind).map(|one| one.to_string()));
        let text = |text: &str| Some(String::from(text));
        assert_eq!(
            known,
            [
                text("10.0.0.5"),
                text("203.0.113.7"),
                text("fd00::15"),
                None
            ]
        );
    }

    #[test]
    fn an_invalid_variable_does_not_affect_the_others() {
        let (addresses, bad) = Addresses::from_variables(|name| match name {
            "COREOS_PRIVATE_IPV4" => Some("eth0".into()),
            "COREOS_PUBLIC_IPV4" => Some("203.0.113.7".into()),
            "COREOS_PRIVATE_IPV6" => Some("10.0.0.1".into()),
            "COREOS_PUBLIC_IPV6" => Some("2001:db8::1".into()),
            _ => None,
        });
        let known = Kind::ALL.map(|kind| addresses.get(kind).map(|one| one.to_string()));
        let text = |text: &str| Some(String::from(text));
        assert_eq!(
            known,
            [None, text("203.0.113.7"), None, text("2001:db8::1")]
        );
        let bad: Vec<String> = bad.iter().map(ToString::to_string).collect();
        assert_eq!(
            bad,
            [
                "COREOS_PRIVATE_IPV4 is \"eth0\", expected an IPv4 address",
                "COREOS_PRIVATE_IPV6 is \"10.0.0.1\", expected an IPv6 address"
            ]
        );
    }

    #[test]
    fn only_addresses_are_accepted() {
        let mut addresses = Addresses::default();
        assert_eq!(addresses.set(Kind::PrivateIpv4, " "), Ok(()));
        assert_eq!(addresses, Addresses::default());
        for bad in ["10.0.0", "fd00::1", "10.0.0.1\nx: y", "node1"] {
            assert!(addresses.set(Kind::PrivateIpv4, bad).is_err(), "{bad}");
        }
        assert_eq!(addresses.set(Kind::PublicIpv6, "2001:db8::1"), Ok(()));
        assert_eq!(addresses.get(Kind::PublicIpv6), "2001:db8::1".parse().ok());
    }
}
