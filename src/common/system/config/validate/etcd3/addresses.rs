//! etcd's URL options and `initial-cluster`.

use std::cell::Cell;

use oxetcd_base::cluster::Address;
use oxetcd_base::util::redact::excerpt;

use super::{Translation, conflict};
use crate::config::data_dir::is_unused;
use crate::config::errors::ConfigError;
use crate::config::origin::Source;
use crate::config::table::OptionId;
use crate::config::validate::member::MemberConfig;
use crate::config::validate::proxy::parse_mode;
use crate::config::values::address::{Listen, PortAddress};
use crate::config::values::initial_cluster::{InitialCluster, split_members};
use crate::config::values::urls::{
    SocketUrl, choose_advertised, compare_places, is_same_place, parse_client_urls,
    parse_listen_urls, parse_peer_url, parse_urls,
};
use crate::config::values::{InvalidValue, expand_name, has_specifier, invalid};

/// The ports that URL options configure.
#[derive(Default)]
pub(super) struct Addresses {
    client: Option<Urls>,
    peer: Option<Urls>,
    /// Whether the advertised peer URL is derived from other options.
    is_peer_derived: bool,
}

/// The URLs of a port.
struct Urls {
    /// The option that errors name.
    source: Source,
    advertised: Address,
    listen: Vec<Address>,
    /// The further URLs at which it listens.
    sockets: Vec<SocketUrl>,
}

/// The options of ours that the URLs of a port replace, its certificate, and etcd's default port.
struct PortOptions {
    addr: OptionId,
    bind_addr: OptionId,
    cert_file: OptionId,
    default_port: u16,
}

const CLIENT: PortOptions = PortOptions {
    addr: OptionId::Addr,
    bind_addr: OptionId::BindAddr,
    cert_file: OptionId::CertFile,
    default_port: 2379,
};

const PEER: PortOptions = PortOptions {
    addr: OptionId::PeerAddr,
    bind_addr: OptionId::PeerBindAddr,
    cert_file: OptionId::PeerCertFile,
    default_port: 2380,
};

/// A value with the option that has set it.
type Sourced<T> = Option<(Source, T)>;

/// The URLs of an option for clients: those of the network, and those of sockets.
type ClientUrls = (Vec<Address>, Vec<SocketUrl>);

impl Translation {
    /// Reads the URLs, and sets our addresses and peers.
    pub(super) fn translate_addresses(&mut self) -> Result<(), ConfigError> {
        let advertised = self.read_advertised_clients()?;
        let advertised =
            advertised.and_then(|(source, (urls, _))| Some((source, choose_advertised(urls)?)));
        let (listen, sockets) = match self.read_client_listeners()? {
            Some((source, (urls, sockets))) => (Some((source, urls)), sockets),
            None => (None, Vec::new()),
        };
        let client = self.set_port(&CLIENT, advertised, listen)?;
        self.addresses.client = client.map(|urls| Urls { sockets, ..urls });

        let listen = self.read("listen-peer-urls", parse_listen_urls)?;
        let mut advertised = self.read("initial-advertise-peer-urls", parse_peer_url)?;
        let has_own_address = self.layer.has_value(OptionId::PeerAddr);
        self.addresses.is_peer_derived = advertised.is_none() && !has_own_address;
        let own = match &advertised {
            Some((_, address)) => Some(address.clone()),
            None if has_own_address => self
                .layer
                .get(OptionId::PeerAddr, |text| Ok(Address::parse(text)?))?,
            None => None,
        };
        let listeners = listen.as_ref().map_or(&[][..], |(_, urls)| urls);
        match self.translate_initial_cluster(own.as_ref(), listeners) {
            Ok(listed) if !has_own_address => advertised = listed.or(advertised),
            Ok(_) => {}
            Err(error) => self.refuse_first_start(error)?,
        }
        self.addresses.peer = self.set_port(&PEER, advertised, listen)?;
        Ok(())
    }

    fn read<T>(
        &self,
        name: &str,
        parse: impl FnOnce(&str) -> Result<T, InvalidValue>,
    ) -> Result<Sourced<T>, ConfigError> {
        let source = self.layer.find_etcd(name).map(|(source, _)| source.clone());
        Ok(source.zip(self.layer.get_etcd(name, parse)?))
    }

    fn read_advertised_clients(&self) -> Result<Sourced<ClientUrls>, ConfigError> {
        self.read("advertise-client-urls", |text| {
            parse_client_urls(text, parse_urls)
        })
    }

    fn read_client_listeners(&self) -> Result<Sourced<ClientUrls>, ConfigError> {
        let parse = |text: &str| parse_client_urls(text, parse_listen_urls);
        let for_grpc = self.read("listen-client-urls", parse)?;
        let first = self.layer.find_etcd("listen-client-urls");
        let first = first.map_or("http://localhost:2379", |(_, text)| text);
        let both = self.read("listen-client-http-urls", |text| {
            parse(&format!("{first},{text}"))
        })?;
        Ok(both.or(for_grpc))
    }

    /// Completes the URLs of a port with their defaults. Returns `None` if no URL option is set.
    fn set_port(
        &mut self,
        options: &PortOptions,
        advertised: Sourced<Address>,
        listen: Sourced<Vec<Address>>,
    ) -> Result<Option<Urls>, ConfigError> {
        let (advertised_by, advertised) = advertised.unzip();
        let (listen_by, listen) = listen.unzip();
        let Some(source) = listen_by.or(advertised_by) else {
            return Ok(None);
        };
        let default = Address {
            host: String::from("127.0.0.1"),
            port: options.default_port,
            tls: self.layer.has_value(options.cert_file)
                || advertised.as_ref().is_some_and(|url| url.tls),
            ip: None,
        };
        let listen = listen.unwrap_or_else(|| vec![default.clone()]);
        let advertised = advertised
            .or_else(|| choose_advertised(listen.clone()))
            .unwrap_or(default);
        for id in [options.addr, options.bind_addr] {
            if let Some((other, _)) = self.layer.find(id).filter(|_| self.layer.has_value(id)) {
                return Err(conflict(source, advertised.url(), other));
            }
        }
        self.layer.remove(options.addr);
        self.derive(options.addr, source.clone(), advertised.to_string())?;
        Ok(Some(Urls {
            source,
            advertised,
            listen,
            sockets: Vec::new(),
        }))
    }

    /// Sets the static list. Returns the URL that it has for this member, which advertises `own` and has these `listeners`.
    fn translate_initial_cluster(
        &mut self,
        own: Option<&Address>,
        listeners: &[Address],
    ) -> Result<Sourced<Address>, ConfigError> {
        let joins = self
            .layer
            .get_etcd("initial-cluster-state", |text| match text {
                "new" => Ok(false),
                "existing" => Ok(true),
                _ => invalid("is not a state", "new or existing"),
            })?
            == Some(true);
        if joins {
            self.layer.declare_existing();
        }
        let Some((source, members)) = self.read("initial-cluster", parse_initial_cluster)? else {
            return Ok(None);
        };
        if self
            .layer
            .get(OptionId::Proxy, parse_mode)?
            .flatten()
            .is_some()
        {
            self.derive(
                OptionId::Peers,
                source,
                members.list_peers(None, Address::url),
            )?;
            return Ok(None);
        }
        let text = members.list_peers(None, Address::url);
        if let Some((other, _)) = self.layer.find(OptionId::Discovery) {
            return Err(conflict(source, text, other));
        }

        let unresolved = Cell::new(None);
        let is_same = |own: &Address, listed: &Address| {
            compare_places(own, listed).unwrap_or_else(|address| {
                unresolved.set(Some(address.host));
                false
            })
        };
        let is_own = |listed: &Address| match own {
            Some(own) => is_same(own, listed),
            None if listeners.is_empty() => {
                listed.is_loopback() && listed.port == PEER.default_port
            }
            None => listeners.iter().any(|own| is_same(own, listed)),
        };
        let name = self.layer.find(OptionId::Name).map(|(_, name)| name);
        let default_name = self.default_name.as_deref();
        let expanded = name
            .filter(|name| has_specifier(name))
            .and_then(|name| expand_name(name, default_name).ok());
        // The list may have the name as it is written, too.
        let name = expanded
            .as_deref()
            .filter(|_| members.find_own(name, |_| false).is_none())
            .or(name);
        let found = members.find_own(name.or(default_name), is_own);
        let is_reachable = |listed: &Address| {
            listeners.is_empty() || listeners.iter().any(|own| own.port == listed.port)
        };
        let refuse = |what: String| {
            let expected = "NAME=URL for each member, with the name and the initial-advertise-peer-urls of this one";
            Err(ConfigError::invalid(
                source.clone(),
                text.clone(),
                InvalidValue { what, expected },
            ))
        };
        let refuse_unless_unresolved = |what: String| match unresolved.take() {
            Some(host) => Err(ConfigError::unresolved(source.clone(), text.clone(), &host)),
            None => refuse(what),
        };

        let (listed_name, listed) = match (found, own) {
            (None, _) => {
                let what = String::from("has neither the name nor the peer URL of this member");
                // DNS cannot add a configured name to the list.
                return if name.is_some() {
                    refuse(what)
                } else {
                    refuse_unless_unresolved(what)
                };
            }
            (Some((listed_name, _)), _) if name.is_some_and(|name| name != listed_name) => {
                return refuse(format!("has the peer URL of this member for {listed_name}"));
            }
            (Some((name, listed)), Some(own)) if !is_own(listed) => {
                return refuse_unless_unresolved(format!(
                    "has {listed} for {name}, which advertises {own}"
                ));
            }
            (Some((name, listed)), None) if !is_reachable(listed) => {
                return refuse(format!(
                    "has {listed} for {name}, which listens at another port"
                ));
            }
            (Some(found), _) => found,
        };
        if let Some(what) = self.find_foreign_url(listed_name, listeners)? {
            return refuse(what);
        }
        if listed.tls && !listeners.is_empty() && !listeners.iter().any(|own| own.tls) {
            return refuse(format!(
                "has {} for {listed_name}, whose listen-peer-urls are all http",
                listed.url()
            ));
        }
        let list = members.to_static_list(listed_name, joins, Address::url);
        let has_peers = [OptionId::Peers, OptionId::PeersFile].map(|id| self.layer.has_value(id));
        if joins
            && list.is_none()
            && !has_peers.contains(&true)
            && self.location.etcd_files.is_none()
            && is_unused(&self.location.own)
        {
            return refuse(String::from(
                "has no other member to join, although initial-cluster-state is existing",
            ));
        }
        if expanded.is_none() {
            self.default_name = Some(listed_name.to_owned());
        }
        if let Some(list) = list {
            self.derive(OptionId::Peers, source.clone(), list.peers)?;
            if self.derived.contains(&OptionId::Peers)
                && !self.layer.has_value(OptionId::ClusterSize)
            {
                self.derive(OptionId::ClusterSize, source.clone(), list.size.to_string())?;
            }
        }
        Ok(Some((source, listed.clone())))
    }

    /// Describes a URL that `initial-cluster` has for this member and that is not its own, as when hosts share a name.
    fn find_foreign_url(
        &self,
        name: &str,
        listeners: &[Address],
    ) -> Result<Option<String>, ConfigError> {
        let parse = |text: &str| -> Result<Vec<Address>, InvalidValue> {
            let urls = parse_urls(text)?.into_iter();
            Ok(urls.filter_map(|url| choose_advertised([url])).collect())
        };
        let listed = self.layer.get_etcd("initial-cluster", |text| {
            let urls = split_members(text).unwrap_or_default().remove(name);
            parse(&urls.unwrap_or_default().join(","))
        })?;
        let mut listed = listed.unwrap_or_default();
        let advertised = self.layer.get_etcd("initial-advertise-peer-urls", parse)?;
        if advertised.is_none() {
            // The list says what to advertise; only several hosts in it are suspect.
            listed.retain(|url| !url.is_loopback());
            if listed.iter().all(|url| url.host == listed[0].host) {
                return Ok(None);
            }
        }
        let own = advertised.as_deref().unwrap_or(listeners);
        let foreign = listed
            .iter()
            .find(|url| !(own.iter()).any(|own| own.tls == url.tls && is_same_place(own, url)));
        Ok(foreign.map(|url| {
            format!(
                "has {} for {name}, which does not advertise that URL",
                url.url()
            )
        }))
    }

    /// Sets the addresses of the ports, each listener with the scheme of its URL.
    pub(super) fn complete_addresses(
        &self,
        config: &mut MemberConfig,
        notes: &mut Vec<String>,
    ) -> Result<(), ConfigError> {
        let settings = &mut config.etcd3;
        let (advertised, sockets) = match (self.read_advertised_clients()?, &self.addresses.client)
        {
            (Some((_, urls)), _) => urls,
            (None, Some(urls)) if urls.listen.is_empty() => (Vec::new(), urls.sockets.clone()),
            (None, _) => ClientUrls::default(),
        };
        if advertised.len() > 1 || !sockets.is_empty() {
            let urls = advertised.iter().map(Address::url);
            settings.client_urls = urls.chain(sockets.iter().map(SocketUrl::url)).collect();
            settings.client_urls.sort();
        }
        let is_managed = config.managed.is_on && config.proxy.is_none();
        let has_client_files = config.client_tls.is_some();
        let metrics = self.read("listen-metrics-urls", parse_listen_urls)?;
        let has_metrics_https = (metrics.iter()).any(|(_, urls)| urls.iter().any(|url| url.tls));
        if let Some(urls) = &self.addresses.client {
            if urls.has_https() || !has_metrics_https {
                let is_generated = is_managed || settings.client_tls.is_generated;
                urls.check_schemes(has_client_files, is_generated, "")?;
            }
            (config.client, settings.plain_clients) = urls.to_port();
            settings.client_sockets.clone_from(&urls.sockets);
        }
        if let Some(urls) = self
            .addresses
            .peer
            .as_ref()
            .filter(|_| config.proxy.is_none())
        {
            urls.check_schemes(
                config.peer_tls.is_some(),
                is_managed || settings.peer_tls.is_generated,
                "peer-",
            )?;
            (config.peer, settings.plain_peers) = urls.to_port();
        }
        config.is_peer_address_chosen &= !self.addresses.is_peer_derived;
        let mut has_https = self.addresses.client.as_ref().is_some_and(Urls::has_https);
        if let Some((source, listen)) = metrics {
            let listen_has_https = listen.iter().find(|url| url.tls);
            if let Some((other, _)) = self
                .layer
                .find(OptionId::MetricsAddr)
                .filter(|_| config.metrics.is_some())
            {
                return Err(conflict(source, Listen::At(listen).to_string(), other));
            } else if let Some(url) =
                listen_has_https.filter(|_| !has_client_files && !settings.client_tls.is_generated)
            {
                return Err(lacks_certificate(source, url.url(), ""));
            }
            has_https |= listen_has_https.is_some();
            config.metrics = Some(Listen::At(listen));
        }
        let has_peer_https =
            self.addresses.peer.as_ref().is_some_and(Urls::has_https) || config.proxy.is_some();
        for (policy, is_used, name) in [
            (&mut settings.client_tls, has_https, "auto-tls"),
            (&mut settings.peer_tls, has_peer_https, "peer-auto-tls"),
        ] {
            if policy.is_generated && !is_used {
                policy.is_generated = false;
                notes.push(format!(
                    "{name} has no effect, because no URL to listen at is https"
                ));
            }
        }
        for (files, plain) in [
            (&config.client_tls, &settings.plain_clients),
            (&config.peer_tls, &settings.plain_peers),
        ] {
            let has_ca = files.as_ref().is_some_and(|files| files.ca.is_some());
            let exposed = plain.iter().filter(|url| has_ca && !url.is_loopback());
            notes.extend(
                exposed.map(|url| format!("other hosts need no certificate at {}", url.url())),
            );
        }
        Ok(())
    }
}

impl Urls {
    /// Lists the URLs at which it listens, each with whether it has TLS.
    fn list(&self) -> impl Iterator<Item = (String, bool)> {
        let sockets = self.sockets.iter().map(|socket| (socket.url(), socket.tls));
        self.listen
            .iter()
            .map(|url| (url.url(), url.tls))
            .chain(sockets)
    }

    fn has_https(&self) -> bool {
        self.list().any(|(_, has_tls)| has_tls)
    }

    /// Checks that `https` has a certificate, and that configured certificates are used.
    fn check_schemes(
        &self,
        has_files: bool,
        is_generated: bool,
        prefix: &str,
    ) -> Result<(), ConfigError> {
        match self.list().find(|(_, has_tls)| *has_tls) {
            Some((url, _)) if !has_files && !is_generated => {
                Err(lacks_certificate(self.source.clone(), url, prefix))
            }
            None if has_files => {
                let urls: Vec<String> = self.list().map(|(url, _)| url).collect();
                let problem = InvalidValue {
                    what: format!("has no https URL, so {prefix}cert-file would protect nothing"),
                    expected: if prefix.is_empty() {
                        "https, or no certificate and CA for this port"
                    } else {
                        "https, or no certificate and CA for this port (to change the scheme, stop all members, change \
                         all peer URLs in their options, and start them all)"
                    },
                };
                Err(ConfigError::invalid(
                    self.source.clone(),
                    urls.join(","),
                    problem,
                ))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Returns the address of the port, and its listeners without TLS.
    fn to_port(&self) -> (PortAddress, Vec<Address>) {
        let address = PortAddress {
            advertised: self.advertised.clone(),
            listen: Listen::At(self.listen.clone()),
        };
        (
            address,
            self.listen.iter().filter(|url| !url.tls).cloned().collect(),
        )
    }
}

fn lacks_certificate(source: Source, url: String, prefix: &str) -> ConfigError {
    let problem = InvalidValue {
        what: format!("uses https, but neither {prefix}cert-file nor {prefix}auto-tls is set"),
        expected: "http, or a certificate and its key",
    };
    ConfigError::invalid(source, url, problem)
}

pub(crate) fn parse_initial_cluster(text: &str) -> Result<InitialCluster<Address>, InvalidValue> {
    const EXPECTED: &str = "NAME=URL for each member";
    let members = split_members(text).or_else(|item| {
        invalid(
            format!("contains {:?}, which has no name", excerpt(item)),
            EXPECTED,
        )
    })?;
    if members.is_empty() {
        return invalid("contains no member", EXPECTED);
    }
    let members = members.into_iter();
    members
        .map(|(name, urls)| Ok((name.to_owned(), parse_peer_url(&urls.join(","))?)))
        .collect()
}
