//! The options of etcd 3. Those that we have too are set before the validation; the others complete its result.

mod addresses;
mod feature_gates;
mod settings;
mod tls;

use std::path::{Path, PathBuf};

use super::member::MemberConfig;
use crate::config::data_dir::{DataLocation, UNIT_DATA_DIR, has_snapshot, locate_data};
use crate::config::defaults::Defaults;
use crate::config::errors::ConfigError;
use crate::config::origin::Source;
use crate::config::sources::layer::Layer;
use crate::config::table::OptionId;
use crate::config::table::etcd3::{DEFINING, OPTIONS, Outcome};
use crate::config::values::{self, InvalidValue};
use addresses::Addresses;
pub(super) use addresses::parse_initial_cluster;

/// The name of a member of etcd without one.
const DEFAULT_NAME: &str = "default";

/// The defaults of etcd that differ from ours.
const DEFAULTS: [(OptionId, &str); 5] = [
    (OptionId::Addr, "localhost:2379"),
    (OptionId::PeerAddr, "localhost:2380"),
    (OptionId::PeerElectionTimeout, "1000"),
    (OptionId::MaxRequestBytes, "1572864"),
    (OptionId::AllowedHosts, "*"),
];

/// The options by which a configuration shows that it was written for oxetcd.
const OWN_ADDRESSES: [OptionId; 6] = [
    OptionId::Addr,
    OptionId::BindAddr,
    OptionId::PeerAddr,
    OptionId::PeerBindAddr,
    OptionId::Peers,
    OptionId::V3Addr,
];

/// The options of all sources, while those of etcd 3 are translated.
pub(crate) struct Translation {
    /// The options, ours and etcd's.
    pub(crate) layer: Layer,
    /// Our options that one of etcd has set.
    pub(crate) derived: Vec<OptionId>,
    /// The name of a member without one; the host name if the name has `%H` or `%m`.
    pub(crate) default_name: Option<String>,
    is_etcd3: bool,
    location: DataLocation,
    addresses: Addresses,
    /// Whether the common name of a client's certificate is its user.
    has_certificate_users: bool,
}

impl Translation {
    /// Translates the options of etcd 3 in `layer`, which has no defaults yet.
    ///
    /// # Errors
    ///
    /// [`ConfigError::Invalid`]: an option is refused, is not valid, or conflicts with another.
    pub(crate) fn new(mut layer: Layer, hostname: Option<&str>) -> Result<Self, ConfigError> {
        let has_urls = DEFINING.iter().any(|name| layer.find_etcd(name).is_some());
        if has_urls {
            remove_unset(&mut layer);
        }
        let (default_name, data_dir) = choose_defaults(&layer, hostname, has_urls);
        let wal_dir = layer.get_etcd("wal-dir", values::parse_path)?;
        let location = locate_data(&data_dir, wal_dir.as_deref());
        let has_own_address = OWN_ADDRESSES.into_iter().any(|id| layer.has_value(id));
        let defaults = Defaults::choose(&location, has_own_address);

        let mut translation = Self {
            is_etcd3: has_urls || defaults == Defaults::Etcd3,
            layer,
            derived: Vec::new(),
            default_name,
            location,
            addresses: Addresses::default(),
            has_certificate_users: true,
        };
        translation.apply_outcomes()?;
        translation.check_discovery_ca()?;
        translation.check_v2_deprecation()?;
        translation.check_force_new_cluster()?;
        translation.translate_addresses()?;
        if translation.is_etcd3 {
            remove_unset(&mut translation.layer);
            translation.translate_name();
            translation.layer.forgive_harmless();
            translation.require_trusted_ca()?;
            for (id, text) in DEFAULTS {
                if translation.layer.find(id).is_none() {
                    translation
                        .layer
                        .set(id, Source::Default(id), text.to_owned());
                }
            }
        }
        Ok(translation)
    }

    /// Completes a configuration that was validated with [`Translation::layer`]. Returns the warnings.
    ///
    /// # Errors
    ///
    /// [`ConfigError::Invalid`]: a value is not valid, or protection that it asks for would not be enforced.
    pub(crate) fn complete(&self, config: &mut MemberConfig) -> Result<Vec<String>, ConfigError> {
        config.data_dir.clone_from(&self.location.own);
        config.data_root.clone_from(&self.location.root);
        config.etcd_files.clone_from(&self.location.etcd_files);
        config.is_etcd3 = self.is_etcd3;
        if config.etcd_files.is_some() {
            // The members are those in etcd's data.
            config.misspelled.clear();
        }
        let mut notes = Vec::new();
        notes.extend(
            self.layer
                .get_etcd("feature-gates", feature_gates::check)?
                .unwrap_or_default(),
        );
        self.complete_settings(config, &mut notes)?;
        self.complete_tls(config, &mut notes)?;
        self.complete_addresses(config, &mut notes)?;
        Ok(notes)
    }

    /// Sets our options for those that have another name in etcd, and reports those that are not honoured.
    fn apply_outcomes(&mut self) -> Result<(), ConfigError> {
        let mut without_effect = Vec::new();
        for option in OPTIONS {
            let Some((source, text)) = self.layer.find_etcd(option.name).cloned() else {
                continue;
            };
            match option.outcome {
                Outcome::Same(_) if values::parse_bool(&text) == Ok(false) && text != "0" => {}
                Outcome::Same(id) => self.derive(id, source, text)?,
                Outcome::Honoured(_) => {}
                Outcome::NoEffect(_) => without_effect.push(option.name),
                Outcome::Refused(expected) => {
                    let what = String::from("is not supported");
                    let may_be_leftover = !self.is_etcd3 && !matches!(source, Source::Flag(_));
                    let error = ConfigError::invalid(source, text, InvalidValue { what, expected });
                    if option.name.starts_with("discovery") {
                        self.refuse_first_start(error)?;
                    } else if may_be_leftover {
                        // 0.1.0 starts with it.
                        self.layer.note(error.to_string());
                    } else {
                        return Err(error);
                    }
                }
            }
        }
        if !without_effect.is_empty() {
            self.layer.note(format!(
                "options of etcd without effect: {}",
                without_effect.join(", ")
            ));
        }
        Ok(())
    }

    /// Refuses `enable-v2` beside a `v2-deprecation` that forbids the v2 API, as etcd does.
    fn check_v2_deprecation(&mut self) -> Result<(), ConfigError> {
        // A worker serves the v2 API whatever these options say.
        let mode = self.layer.get(OptionId::Proxy, super::proxy::parse_mode)?;
        let has_v2 = self.layer.get_etcd("enable-v2", values::parse_bool)? == Some(true);
        if !has_v2 || mode.flatten().is_some() {
            return Ok(());
        }
        let checked = self.layer.get_etcd("v2-deprecation", |stage| match stage {
            "not-yet" => Ok(()),
            _ => values::invalid(
                "contradicts enable-v2, which keeps the v2 API on",
                "only one of the two",
            ),
        });
        checked
            .map(drop)
            .or_else(|error| self.refuse_first_start(error))
    }

    /// Refuses the CA of v3 discovery beside a discovery URL, whose server it would not verify.
    fn check_discovery_ca(&mut self) -> Result<(), ConfigError> {
        if !self.layer.has_value(OptionId::Discovery) {
            return Ok(());
        }
        let checked = self.layer.get_etcd::<()>("discovery-cacert", |_| {
            values::invalid(
                "does not apply to a discovery URL",
                "that CA among those of the system",
            )
        });
        checked
            .map(drop)
            .or_else(|error| self.refuse_first_start(error))
    }

    /// Replaces a name that only etcd accepts. A placeholder stays an error, unless etcd has run with it.
    fn translate_name(&mut self) {
        self.default_name = self.default_name.as_deref().map(values::to_valid_name);
        let Some((source, name)) = self.layer.find(OptionId::Name) else {
            return;
        };
        let valid = values::to_valid_name(name);
        if valid != name && (self.location.is_nested() || values::placeholder::find(name).is_none())
        {
            let (note, source) = (
                format!("{source}: not valid as a name here, and read as {valid}"),
                source.clone(),
            );
            self.layer.note(note);
            self.layer.set(OptionId::Name, source, valid);
        }
    }

    /// Sets one of our options for one of etcd.
    fn derive(&mut self, id: OptionId, source: Source, text: String) -> Result<(), ConfigError> {
        match self.layer.find(id) {
            Some((_, own)) if own == text => {}
            // Such as `-peers` of `etcdctl recover`, beside `ETCD_INITIAL_CLUSTER`.
            Some((Source::Flag(_), _))
                if !matches!(source, Source::Flag(_)) || id == OptionId::Peers => {}
            Some((other, own)) if !own.is_empty() => return Err(conflict(source, text, other)),
            Some(_) | None => {
                self.layer.set(id, source, text);
                self.derived.push(id);
            }
        }
        Ok(())
    }

    /// Reports a fault in an option that etcd reads only at the first start. With data, it is a warning.
    fn refuse_first_start(&mut self, error: ConfigError) -> Result<(), ConfigError> {
        let DataLocation {
            own, etcd_files, ..
        } = &self.location;
        if etcd_files.is_none() && !has_snapshot(own) {
            return Err(error);
        }
        let message = format!("{error} (it matters only at the first start)");
        // The data may be that of an unused cluster, which counts as none.
        self.layer.add_misspelled(message);
        Ok(())
    }

    /// Refuses a `force-new-cluster` that may be left over from etcd: only the command line gives it on purpose.
    fn check_force_new_cluster(&self) -> Result<(), ConfigError> {
        let is_pending = self.location.etcd_files.is_some() && !has_snapshot(&self.location.own);
        let is_flag = matches!(
            self.layer.find(OptionId::ForceNewCluster),
            Some((Source::Flag(_), _))
        );
        self.layer.get(OptionId::ForceNewCluster, |text| {
            if is_pending && !is_flag && values::parse_bool(text)? {
                return values::invalid(
                    "would take over etcd's data without the other members",
                    "it to be removed; to go on alone, run etcd once with the flag -force-new-cluster",
                );
            }
            Ok(())
        })?;
        Ok(())
    }

    /// Makes `trusted-ca-file` require certificates, as in etcd 3, where `client-cert-auth` only makes their names users.
    fn require_trusted_ca(&mut self) -> Result<(), ConfigError> {
        let switch = self
            .layer
            .get_etcd("client-cert-auth", values::parse_bool)?;
        let has_trusted_ca = self.layer.find_etcd("trusted-ca-file").is_some();
        self.has_certificate_users = switch.unwrap_or(!has_trusted_ca);
        if has_trusted_ca
            && switch == Some(false)
            && let Some((source, _)) = self.layer.find_etcd("client-cert-auth").cloned()
        {
            self.layer.remove_etcd(&source);
        }
        Ok(())
    }
}

/// Returns the error about two options that set the same.
fn conflict(source: Source, text: String, other: &Source) -> ConfigError {
    let problem = InvalidValue {
        what: format!("cannot be combined with {other}"),
        expected: "one of the two",
    };
    ConfigError::invalid(source, text, problem)
}

/// Removes the values by which etcd means the default.
fn remove_unset(layer: &mut Layer) {
    for id in OPTIONS.iter().filter_map(|option| option.shared()) {
        let is_count = matches!(id, OptionId::SnapshotCount | OptionId::MaxRequestBytes);
        if layer
            .find(id)
            .is_some_and(|(_, text)| text.is_empty() || is_count && text == "0")
        {
            layer.remove(id);
        }
    }
}

/// Returns the name of a member without one, and the configured or default data directory.
fn choose_defaults(
    layer: &Layer,
    hostname: Option<&str>,
    has_urls: bool,
) -> (Option<String>, PathBuf) {
    let text = |id| layer.find(id).map(|(_, text)| text);
    let directory_of = |name: &str| PathBuf::from(format!("{name}.etcd"));
    let is_like_etcd = match text(OptionId::DataDir) {
        // Debian's unit names the member like the host.
        Some(directory) => has_urls && !Path::new(directory).starts_with(UNIT_DATA_DIR),
        None if hostname.is_some_and(|name| directory_of(name).exists()) => false,
        None => has_urls || locate_data(&directory_of(DEFAULT_NAME), None).is_nested(),
    };
    let default_name = if is_like_etcd && !text(OptionId::Name).is_some_and(values::has_specifier) {
        Some(DEFAULT_NAME)
    } else {
        hostname
    };
    let name = text(OptionId::Name).or(default_name).unwrap_or_default();
    let data_dir = text(OptionId::DataDir).map_or_else(|| directory_of(name), PathBuf::from);
    (default_name.map(String::from), data_dir)
}
