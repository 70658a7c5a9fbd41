//! Compares listen addresses as the kernel does.

use std::net::IpAddr;

use oxetcd_system::config::Listen;

/// One listening socket of the daemon.
pub(super) struct Socket<'a> {
    /// The address or the host name, or `None` for all addresses of both IP versions.
    host: Option<&'a str>,
    pub(super) port: u16,
}

pub(super) fn list_sockets(listen: &Listen) -> Vec<Socket<'_>> {
    if let Listen::Everywhere { port } = *listen {
        return vec![Socket { host: None, port }];
    }

    let addresses = listen.addresses().iter();
    addresses
        .map(|address| Socket {
            host: Some(&address.host),
            port: address.port,
        })
        .collect()
}

impl Socket<'_> {
    /// Returns whether only one of the two sockets can be bound. Port 0 always gets a free port.
    pub(super) fn overlaps(&self, other: &Self) -> bool {
        if self.port != other.port || self.port == 0 {
            return false;
        }
        let (Some(own), Some(other)) = (self.host, other.host) else {
            return true;
        };

        match (own.parse::<IpAddr>(), other.parse::<IpAddr>()) {
            (Ok(own), Ok(other)) => {
                let has_wildcard = own.is_unspecified() || other.is_unspecified();
                own == other || has_wildcard && own.is_ipv4() == other.is_ipv4()
            }
            (Err(_), _) | (_, Err(_)) => own.eq_ignore_ascii_case(other),
        }
    }
}
