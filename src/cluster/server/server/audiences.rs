//! Derives the [`Audience`] of each port from the options. A port has none if it serves every address.

use std::sync::Arc;

use oxetcd_base::cluster::Address;
use oxetcd_system::config::{DiscoveryConfig, MemberConfig, PortAddress};

use crate::http::Audience;

pub(super) fn of_clients(config: &MemberConfig) -> Option<Arc<Audience>> {
    if has_etcd_option(config, "listen-client-urls")
        || has_etcd_option(config, "listen-client-http-urls")
    {
        return None;
    }
    let named = list_named(&config.client);
    Some(Audience::new("-bind-addr", named, Vec::new()))
}

/// Returns the audience of `-v3-addr`, which has no bind option of its own.
pub(super) fn of_v3_clients(address: &PortAddress) -> Arc<Audience> {
    Audience::new("-bind-addr", list_named(address), Vec::new())
}

pub(super) fn of_peers(config: &MemberConfig) -> Option<Arc<Audience>> {
    if has_etcd_option(config, "listen-peer-urls") {
        return None;
    }
    let (named, peers) = (list_named(&config.peer), config.peers.clone());
    Some(Audience::new("-peer-bind-addr", named, peers))
}

pub(super) fn of_metrics(config: &MemberConfig) -> Option<Arc<Audience>> {
    if has_etcd_option(config, "listen-metrics-urls") {
        return None;
    }
    let named = config.metrics.as_ref()?.addresses().to_vec();
    Some(Audience::new("-metrics-addr", named, Vec::new()))
}

pub(crate) fn of_discovery(config: &DiscoveryConfig) -> Arc<Audience> {
    let mut named = list_named(&config.port);
    let base_url = config.base_url.as_deref();
    let base_url = base_url.and_then(|url| url.parse::<hyper::Uri>().ok());
    if let Some(host) = base_url.as_ref().and_then(hyper::Uri::host) {
        named.extend(Address::parse_with_port(host, config.port.advertised.port));
    }
    Audience::new("-bind-addr", named, Vec::new())
}

/// Returns whether an option of etcd is set. Its listen URLs serve whoever reaches them, as they do in etcd.
fn has_etcd_option(config: &MemberConfig, name: &str) -> bool {
    config.etcd3.values.contains_key(name)
}

fn list_named(port: &PortAddress) -> Vec<Address> {
    let mut named = port.listen.addresses().to_vec();
    named.push(port.advertised.clone());
    named
}
