//! Builds the command line and the environment with which the daemon's own code reads its options from a view of a host.

use std::ffi::OsString;
use std::path::Path;

use oxetcd_system::config::list_stated_options;
use oxetcd_system::config::sources::credentials::CONFIG;
use oxetcd_system::config::sources::env::Variables;
use oxetcd_system::config::sources::file::SYSTEM_PATH;
use oxetcd_system::host::systemd::ServiceOptions;

use super::preview::locate;
use crate::paths::CREDENTIAL_STORE;
use crate::prepare::EtcdOptions;

/// The arguments and the variables of `etcd.service`, with `-check`.
pub(super) struct Invocation {
    pub(super) arguments: Vec<OsString>,
    pub(super) variables: Variables,
}

impl Invocation {
    /// Reads the unit below `view`, and points each option that names a file of further options into `view`.
    pub(super) fn read(view: &Path) -> Self {
        let service = ServiceOptions::read(view);
        let mut variables = Variables::new();
        for (name, value) in service.values {
            if name.starts_with("ETCD_") || name == "DAEMON_ARGS" {
                variables.insert(name, value.into());
            }
        }
        let store = locate(view, Path::new(CREDENTIAL_STORE));
        variables.insert(String::from("CREDENTIALS_DIRECTORY"), store.clone().into());

        let mut invocation = Self {
            arguments: vec![OsString::from("-check")],
            variables,
        };
        invocation
            .arguments
            .extend(service.arguments.into_iter().map(OsString::from));

        // Follow the files in the order in which one can name the next.
        if !invocation.relocate("config", "ETCD_CONFIG", view) && !store.join(CONFIG).exists() {
            invocation.name_default_file(view);
        }
        invocation.relocate("config-file", "ETCD_CONFIG_FILE", view);
        invocation.relocate("peers-file", "ETCD_PEERS_FILE", view);
        invocation
    }

    /// Lists the options that any source states.
    pub(super) fn list_options(&self) -> EtcdOptions {
        let mut options = list_stated_options(self.arguments.clone(), &self.variables);

        // The daemon skips an empty variable, but it shows that the operator has turned the option off on purpose.
        for (name, value) in &self.variables {
            if value.to_string_lossy().trim().is_empty() {
                options.entry(name.clone()).or_default();
            }
        }
        options
    }

    /// Sets an option by its flag, which takes precedence over all other sources.
    pub(super) fn set(&mut self, flag: &str, path: &Path) {
        let mut argument = OsString::from(format!("-{flag}="));
        argument.push(path);
        self.arguments.push(argument);
    }

    /// Points an option at its file in `view`. Returns whether the option is stated.
    fn relocate(&mut self, flag: &str, variable: &str, view: &Path) -> bool {
        let stated = list_stated_options(self.arguments.clone(), &self.variables).remove(variable);
        if let Some(path) = stated.as_ref().filter(|path| path.starts_with('/')) {
            self.set(flag, &locate(view, Path::new(path)));
        }
        stated.is_some()
    }

    /// Names the default configuration file, because the daemon would look for it outside `view`.
    fn name_default_file(&mut self, view: &Path) {
        self.set("config", Path::new(""));

        let file = locate(view, Path::new(SYSTEM_PATH));
        let yaml_file = self.list_options().remove("ETCD_CONFIG_FILE");
        if file.exists() && yaml_file.as_deref() != Some(SYSTEM_PATH) {
            self.set("config", &file);
        }
    }
}
