//! The `-v3-addr` option.

use super::Merged;
use super::member::{MemberConfig, parse_advertised};
use crate::config::errors::ConfigError;
use crate::config::origin::Source;
use crate::config::sources::env::Variables;
use crate::config::sources::layer::Layer;
use crate::config::table::{OptionId, etcd2};
use crate::config::values::address::{Listen, PortAddress};
use crate::config::values::{InvalidValue, invalid};

/// The variable with which the package sets the default of `-v3-addr` on a new installation. Unlike `ETCD_V3_ADDR` it has
/// the lowest precedence, and yields to any other use of its port.
pub(crate) const V3_DEFAULT_VARIABLE: &str = "OXETCD_V3_ADDR_DEFAULT";

/// The port at which clients expect etcd 3.
const ETCD3_PORT: u16 = 2379;

impl MemberConfig {
    /// Parses the address. Unless it is on loopback, it listens on the hosts of `-bind-addr`: it serves the same endpoints.
    pub(crate) fn parse_v3(&self, text: &str) -> Result<Option<PortAddress>, InvalidValue> {
        // Tools that rewrite YAML 1.1 turn `off` into `false`.
        if matches!(text.trim(), "" | "off" | "false") {
            return Ok(None);
        }
        let advertised = parse_advertised(
            text,
            self.client_tls.is_some() || self.managed.is_on && self.proxy.is_none(),
        )?;
        let mut address = PortAddress::new(advertised, None)?;
        let (port, bind) = (
            address.advertised.port,
            self.values.get(&OptionId::BindAddr),
        );
        if let (Listen::Everywhere { .. }, Listen::At(clients)) =
            (&address.listen, &self.client.listen)
        {
            let mut hosts: Vec<_> = clients.iter().map(|one| one.with_port(port)).collect();
            hosts.sort_by(|one, other| one.host.cmp(&other.host));
            hosts.dedup_by(|one, other| one.is_same_endpoint(other));
            if bind.is_some_and(|text| !text.is_empty()) {
                // `0.0.0.0:2379,127.0.0.1:4001` must not become two sockets that overlap.
                if hosts.iter().any(|host| host.is_unspecified()) {
                    hosts.retain(|host| host.is_unspecified());
                }
                address.listen = Listen::At(hosts);
            } else if self.client.listen.has_port(port) {
                address.listen = Listen::At(vec![address.advertised.clone()]);
            }
        }
        Ok(Some(address))
    }

    /// Returns whether peers or metrics use this port.
    fn has_other_listener(&self, port: u16) -> bool {
        self.proxy.is_none() && self.peer.listen.has_port(port)
            || self.metrics.iter().any(|listen| listen.has_port(port))
    }
}

impl Merged {
    /// Validates `-v3-addr` against the other addresses of `config`.
    pub(crate) fn v3(&self, config: &MemberConfig) -> Result<Option<PortAddress>, ConfigError> {
        let address = self.get(OptionId::V3Addr, |text| match config.parse_v3(text)? {
            Some(address) if config.has_other_listener(address.advertised.port) => invalid(
                "has the port of -peer-addr or -metrics-addr",
                "another port, usually 2379",
            ),
            address @ (Some(_) | None) => Ok(address),
        });
        Ok(address?.flatten())
    }

    /// Returns a warning if an option that only etcd 3 has is set, but nothing listens where its clients connect.
    pub(crate) fn explain_closed_v3_port(&self, config: &MemberConfig) -> Option<String> {
        let has_chosen_port =
            self.is_given(OptionId::V3Addr) || self.0.find_etcd("listen-client-urls").is_some();
        if has_chosen_port || config.client.listen.has_port(ETCD3_PORT) {
            return None;
        }

        let is_of_etcd2 = |name: &str| etcd2::find(&name.replace('-', "_")).is_some();
        let (_, source, _) = self.0.etcd_values().find(|(name, ..)| !is_of_etcd2(name))?;
        Some(format!(
            "{source} is an option of etcd 3, but port {ETCD3_PORT} stays closed and clients are served at {}; to open it, \
             set -v3-addr 127.0.0.1:{ETCD3_PORT} (ETCD_V3_ADDR)",
            config.client.advertised.url()
        ))
    }
}

/// Returns the layer with the default of the installation, if it applies to `config`.
pub(crate) fn read_default(variables: &Variables, config: &MemberConfig) -> Option<Layer> {
    let text = variables.get(V3_DEFAULT_VARIABLE)?.to_string_lossy();
    let is_taken = config.parse_v3(&text).ok().flatten().is_some_and(|v3| {
        let port = v3.advertised.port;
        config.client.listen.has_port(port) || config.has_other_listener(port)
    });
    if is_taken || config.is_etcd3 || config.values.contains_key(&OptionId::V3Addr) {
        return None;
    }
    let mut layer = Layer::default();
    let source = Source::Variable(V3_DEFAULT_VARIABLE.to_owned());
    layer.set(OptionId::V3Addr, source, text.to_string());
    Some(layer)
}
