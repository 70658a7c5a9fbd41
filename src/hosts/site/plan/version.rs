//! The stored or the new version of a site, parsed as its hosts would parse it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde_json::Value;

use oxetcd_base::access::site_layout as layout;
use oxetcd_base::api::Api;
use oxetcd_fleet::history::ByteString;
use oxetcd_fleet::site::{Assignments, SiteStatus, StoredSite};
use oxetcd_hookfile::schema::file::{Hook, KeySource};
use oxetcd_hookfile::schema::site::SiteSettings;
use oxetcd_template::site::{Backend, to_backend};

use super::binding::{is_role, match_hosts};
use crate::compile::size;
use crate::content::Problem;
use crate::{Check, Compiled, Diagnostic, Place};

/// The address of a host whose real address is unknown. RFC 5737 reserves it for examples.
pub(super) const STAND_IN_ADDRESS: &str = "192.0.2.1";

pub(super) type Keys = BTreeMap<String, ByteString>;

pub(super) struct SiteVersion {
    /// The target of each host.
    pub(super) hosts: BTreeMap<String, String>,
    pub(super) services: BTreeMap<String, ServiceVersion>,
    pub(super) faults: Vec<Fault>,
}

#[derive(Default)]
pub(super) struct ServiceVersion {
    pub(super) site: String,
    pub(super) name: String,
    /// The hook, the variables, the files, and the secrets whose values are known.
    pub(super) keys: Keys,
    /// The target of each host that runs the service.
    pub(super) hosts: BTreeMap<String, String>,
    /// The hook of each entry of `targets`.
    pub(super) hooks: Vec<Hook>,
    /// The position in `hooks` for each target.
    pub(super) targets: BTreeMap<String, usize>,
}

/// A problem in the value of a key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Fault {
    pub(super) key: String,
    pub(super) line: usize,
    pub(super) check: Option<Check>,
    pub(super) message: String,
    /// Whether a template has exceeded a limit of the sandbox.
    pub(super) is_runaway: bool,
}

impl SiteVersion {
    pub(super) fn parse(keys: &Keys, assignments: &Assignments, status: &SiteStatus) -> Self {
        let mut services: BTreeMap<String, ServiceVersion> = BTreeMap::new();
        for (key, value) in keys {
            if let Some((site, Some(name))) = layout::parse_key(key) {
                let service = services
                    .entry(name.to_owned())
                    .or_insert_with(|| ServiceVersion {
                        site: site.to_owned(),
                        name: name.to_owned(),
                        ..ServiceVersion::default()
                    });
                service.keys.insert(key.clone(), value.clone());
            }
        }

        let hosts = match_hosts(assignments, status);
        for (host, target) in &hosts {
            for name in &assignments.targets[target].services {
                if let Some(service) = services.get_mut(name) {
                    service.hosts.insert(host.clone(), target.clone());
                }
            }
        }

        let faults = services
            .values_mut()
            .filter_map(|service| service.parse_hooks().err())
            .collect();
        Self {
            hosts,
            services,
            faults,
        }
    }

    /// Returns whether another service than `except` writes `path` on `host`.
    pub(super) fn has_other_writer(&self, except: &str, host: &str, path: &Path) -> bool {
        let others = self
            .services
            .values()
            .filter(|service| service.name != except);
        let mut hooks = others.filter_map(|service| service.find_hook(service.hosts.get(host)?));
        hooks.any(|hook| hook.has_dest(path) && !hook.wants_absent(path))
    }

    /// Lists the announced instances of a service. Without any, lists stand-ins for its targets.
    pub(super) fn list_backends(
        &self,
        name: &str,
        stored: &StoredSite,
        status: &SiteStatus,
    ) -> Vec<Backend> {
        let Some(service) = self.services.get(name) else {
            return Vec::new();
        };
        let mut announced = service.list_instances(stored);
        announced.retain(|instance| to_backend(&instance.name, &instance.endpoint).is_some());
        if !announced.is_empty() {
            return announced;
        }

        let to_stand_in = |target: &String| {
            let address = status
                .hosts
                .get(target)
                .and_then(|host| host.address.as_deref());
            let address = address.unwrap_or(STAND_IN_ADDRESS);
            let port = service.find_settings(target)?.port?;
            let endpoint = if address.contains(':') && !address.starts_with('[') {
                format!("[{address}]:{port}")
            } else {
                format!("{address}:{port}")
            };
            Some(Backend {
                name: to_host_name(target),
                endpoint,
            })
        };
        service.targets.keys().filter_map(to_stand_in).collect()
    }
}

impl ServiceVersion {
    pub(super) fn hook_key(&self) -> String {
        layout::hook_key(&self.site, &self.name)
    }

    pub(super) fn has_secrets(&self) -> bool {
        // A hook has a second key only if it has secrets.
        self.hooks.iter().any(|hook| !hook.more_keys.is_empty())
    }

    pub(super) fn find_hook(&self, target: &str) -> Option<&Hook> {
        self.hooks.get(*self.targets.get(target)?)
    }

    /// Returns the key and the content of the template or the file that gives `dest`.
    pub(super) fn find_source(&self, dest: &str) -> Option<(&String, &ByteString)> {
        let name = dest.trim_start_matches('/');
        [format!("{name}.j2"), name.to_owned()]
            .iter()
            .find_map(|name| {
                self.keys
                    .get_key_value(&layout::file_key(&self.site, &self.name, name))
            })
    }

    /// Returns the fault of the template or the file that has caused a problem.
    pub(super) fn trace(&self, problem: &Problem<'_>) -> Option<Fault> {
        let (key, source) = self.find_source(problem.file.dest)?;
        Some(Fault {
            key: key.clone(),
            line: problem.find_source_line(&String::from_utf8_lossy(source)),
            check: Some(problem.check),
            message: problem.message.clone(),
            is_runaway: false,
        })
    }

    pub(super) fn find_settings(&self, target: &str) -> Option<&SiteSettings> {
        self.find_hook(target)?.site.as_ref()
    }

    /// Lists the services that the templates pass to `backends()`.
    pub(super) fn list_followed(&self) -> BTreeSet<&String> {
        let settings = self.hooks.iter().filter_map(|hook| hook.site.as_ref());
        settings.flat_map(|settings| &settings.backends).collect()
    }

    pub(super) fn list_instances(&self, stored: &StoredSite) -> Vec<Backend> {
        let prefix = layout::instances_prefix(&self.site, &self.name) + "/";
        let following = stored.instances.range(prefix.clone()..);
        let instances = following.map_while(|(key, endpoint)| {
            Some(Backend {
                name: key.strip_prefix(&prefix)?.to_owned(),
                endpoint: endpoint.clone(),
            })
        });
        instances.collect()
    }

    /// Parses the hook once for each entry of `targets`, because the hosts of an entry get equal settings.
    fn parse_hooks(&mut self) -> Result<(), Fault> {
        let key = self.hook_key();
        let text = self
            .keys
            .get(&key)
            .map(|value| value.to_text().into_owned());
        let text = text.unwrap_or_default();
        let document: Value = serde_json::from_str(&text).unwrap_or_default();
        if let Some(message) = size::check_hook(&text, &document) {
            return Err(Fault::new(&key, &message).with_check(Check::SiteSize));
        }

        for entry in document["targets"].as_array().into_iter().flatten() {
            let names = entry["for"].as_array().into_iter().flatten();
            let targets = Vec::from_iter(names.filter_map(Value::as_str).map(str::to_owned));
            let source = KeySource {
                api: Api::V2,
                key: key.clone(),
                text: text.clone(),
                target: targets.first().cloned(),
            };

            let hook = source.parse().map_err(|error| {
                // The generated hook is a single line, whose number means nothing to the user.
                let reason = error.to_string().replace("line 1: ", "");
                Fault::new(&key, &format!("hosts would refuse this service: {reason}"))
            })?;

            let position = self.hooks.len();
            self.targets
                .extend(targets.into_iter().map(|target| (target, position)));
            self.hooks.push(hook);
        }
        Ok(())
    }
}

impl Fault {
    /// Creates a fault of `key`. Takes the line from a message that begins with `KEY:LINE:`.
    pub(super) fn new(key: &str, message: &str) -> Self {
        let mut line = 1;
        let mut reason = message;

        if let Some(rest) = message
            .strip_prefix(key)
            .and_then(|rest| rest.strip_prefix(':'))
        {
            reason = rest;
            if let Some((number, rest)) = rest.split_once(':')
                && let Ok(number) = number.parse()
            {
                line = number;
                reason = rest;
            }
        }

        Self {
            key: key.to_owned(),
            line,
            check: None,
            is_runaway: false,
            message: reason.trim_start().to_owned(),
        }
    }

    pub(super) fn with_check(self, check: Check) -> Self {
        Self {
            check: Some(check),
            ..self
        }
    }

    pub(super) fn locate(&self, compiled: &Compiled) -> Diagnostic {
        Diagnostic {
            check: self.check,
            ..compiled.locate(Place::Key(&self.key, self.line), self.message.clone())
        }
    }
}

/// Returns the name of a host that has `target`. A role gets an invented one.
pub(super) fn to_host_name(target: &str) -> String {
    if is_role(target) {
        format!("{}-1", &target[1..])
    } else {
        target.to_owned()
    }
}
