//! Plans the unit files from `coreos.units`, and the drop-ins that set services' environment variables.

use std::collections::BTreeMap;
use std::path::Path;

use oxetcd_system::host::systemd::PACKAGED_UNIT;
use oxetcd_system::host::systemd::sandbox::DATA_DIRECTORY;

use super::step::{Enable, Notify, Plan, Service, Step};
use crate::check::Unit;
use crate::{paths, quote};

impl Plan {
    /// Adds a unit's files to the plan. If the cloud-config asks for it, also plans to mask the
    /// unit, enable it, or run its systemctl command.
    pub(super) fn add_unit(&mut self, unit: &Unit) {
        let name = &unit.name;
        let is_network = unit.is_network();
        let notify = if is_network {
            Notify::Networkd
        } else {
            Notify::UnitFile(name.clone())
        };

        let path = unit.path();
        match &unit.content {
            Some(content) => self.write(path.clone(), content.clone(), notify.clone()),
            None if unit.runtime && !unit.mask => self.steps.push(Step::Unmask {
                path: path.clone(),
                unit: name.clone(),
            }),
            None => {}
        }
        for drop_in in &unit.drop_ins {
            let path = unit.drop_in_path(&drop_in.name);
            self.write(path, drop_in.content.clone(), notify.clone());
        }
        if unit.mask {
            let unit = name.clone();
            self.steps.push(Step::Mask { path, unit });
        }

        if is_network {
            return;
        }
        if unit.enable {
            self.enables.push(Enable {
                unit: name.clone(),
                runtime: unit.runtime,
            });
        }

        let service = Service {
            unit: name.clone(),
            verb: unit.verb,
        };
        if !self.services.contains(&service) {
            self.services.push(service);
        }
    }

    /// Enables `etcd.service` in place of `etcd2.service`, because systemctl refuses to enable an alias.
    pub(crate) fn resolve_etcd2_alias(&mut self, read_file: &dyn Fn(&str) -> Option<String>) {
        const ALIAS: &str = "etcd2.service";
        let is_separate_unit = ["/etc", "/run", "/usr/lib", "/lib"].iter().any(|top| {
            let path = format!("{top}/systemd/system/{ALIAS}");
            self.steps.iter().any(|step| step.writes(&path))
                || read_file(&path).is_some_and(|text| !text.contains(&format!("Alias={ALIAS}")))
        });

        for enable in &mut self.enables {
            if enable.unit == ALIAS && !is_separate_unit {
                enable.unit = PACKAGED_UNIT.to_owned();
            }
        }
    }

    /// Adds one systemd drop-in per service, to set the service's environment variables.
    pub(super) fn add_environments(
        &mut self,
        environments: &BTreeMap<&'static str, BTreeMap<String, String>>,
    ) {
        for (service, values) in environments {
            let mut text = self.write_secrets(service, values, has_password);
            if let Some(directory) = values.get("ETCD_DATA_DIR") {
                text.push_str(&allow_data_directory(directory));
            }

            let path = paths::variables(service);
            let unit = String::from(*service);
            self.write(path, text, Notify::UnitFile(unit));
            self.restart_if_changed(service);
        }
    }

    /// Writes the private variables of `service` to a file that only root can read, because every user can ask systemd
    /// for the variables of a drop-in. Returns the text of a drop-in that names that file, and has the other variables.
    pub(super) fn write_secrets(
        &mut self,
        service: &str,
        values: &BTreeMap<String, String>,
        is_private: impl Fn(&str, &str) -> bool,
    ) -> String {
        let (private, open): (BTreeMap<_, _>, BTreeMap<_, _>) = values
            .clone()
            .into_iter()
            .partition(|(name, value)| is_private(name, value));
        let mut text = to_drop_in(&open);

        if !private.is_empty() {
            let path = paths::secrets(service);
            text += &to_file_directive(&path);
            let lines = private
                .iter()
                .map(|(name, value)| quote::file_line(name, value) + "\n");
            let notify = Notify::Service(String::from(service));
            self.write_private(path, &lines.collect::<String>(), notify);
        }
        text
    }
}

/// Returns the text of a drop-in that sets `values`.
pub(super) fn to_drop_in(values: &BTreeMap<String, String>) -> String {
    let mut text = String::from("[Service]\n");
    for (name, value) in values {
        text += &quote::environment_line(name, value);
        text.push('\n');
    }
    text
}

pub(super) fn to_file_directive(path: &str) -> String {
    format!("EnvironmentFile={path}\n")
}

/// Returns whether a variable is a password, or has an address such as `http://USER:PASSWORD@HOST`.
pub(super) fn has_password(name: &str, value: &str) -> bool {
    let has_login = |address: &str| {
        let rest = address.split_once("://").map_or(address, |(_, rest)| rest);
        rest.split_once('@')
            .is_some_and(|(login, _)| login.contains(':'))
    };
    name.ends_with("_PASSWORD") || value.split([',', ' ']).any(has_login)
}

/// Returns the unit settings that let `etcd.service` create and write to a custom data directory, and
/// that stop the service before the directory is unmounted.
fn allow_data_directory(directory: &str) -> String {
    if !directory.starts_with('/') || Path::new(directory).starts_with(DATA_DIRECTORY) {
        return String::new();
    }

    let writable = quote::word(&format!("-{directory}"));
    // Escape `$` as well, because systemd expands variables in command lines.
    let path = quote::word(directory).replace('$', "$$");
    // Create the directory when the service starts, because its file system might not be mounted
    // before then.
    let create = r#"test -e "$$1" || install -d -m 0700 -o etcd -g etcd "$$1""#;
    // Do not require the mounts, because systemd never retries a unit whose dependency has failed. `etcd -mount-data`
    // starts them.
    let mounts = list_mount_units(directory).join(" ");
    format!(
        "ExecStartPre=+/bin/sh -c '{create}' - {path}\nReadWritePaths={writable}\n\
         [Unit]\nAfter={mounts}\nPartOf={mounts}\n"
    )
}

/// Returns the names that mount units at `directory` and above it would have, escaped as by systemd-escape(1).
fn list_mount_units(directory: &str) -> Vec<String> {
    let mut units = Vec::new();
    let mut name = String::new();
    for part in paths::clean(directory).split_terminator('/').skip(1) {
        for byte in part.bytes() {
            let is_inner_dot = byte == b'.' && !name.is_empty();
            if byte.is_ascii_alphanumeric() || b":_".contains(&byte) || is_inner_dot {
                name.push(char::from(byte));
            } else {
                name.push_str(&format!("\\x{byte:02x}"));
            }
        }
        units.push(format!("{name}.mount"));
        name.push('-');
    }
    units
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_not_in_the_drop_in() {
        let values = [
            ("FLEET_ETCD_PASSWORD", "se cret"),
            ("FLEET_PUBLIC_IP", "10.0.0.1"),
        ];
        let values = values.map(|(name, value)| (String::from(name), String::from(value)));
        let mut plan = Plan::default();
        plan.add_environments(&BTreeMap::from([("fleet.service", BTreeMap::from(values))]));
        let file = |step: &Step| {
            let Step::Write(file) = step else {
                panic!("{step:?}");
            };
            (
                file.mode,
                String::from_utf8_lossy(&file.content).into_owned(),
            )
        };
        let files: Vec<(u32, String)> = plan.steps.iter().map(file).collect();
        assert_eq!(
            files[0],
            (0o600, String::from("FLEET_ETCD_PASSWORD=\"se cret\"\n"))
        );
        assert!(
            files[1]
                .1
                .contains("EnvironmentFile=/run/etcd-cloudinit/fleet.service.env\n")
        );
        assert!(!files[1].1.contains("cret"));
    }

    #[test]
    fn a_data_directory_elsewhere_is_writable() {
        assert_eq!(
            allow_data_directory("/srv/100% etcd"),
            "ExecStartPre=+/bin/sh -c 'test -e \"$$1\" || install -d -m 0700 -o etcd -g etcd \"$$1\"' - \"/srv/100%% etcd\"\n\
             ReadWritePaths=\"-/srv/100%% etcd\"\n\
             [Unit]\nAfter=srv.mount srv-100\\x25\\x20etcd.mount\nPartOf=srv.mount srv-100\\x25\\x20etcd.mount\n"
        );
        for inside in ["/var/lib/etcd", "/var/lib/etcd/n1", "n1.etcd"] {
            assert_eq!(allow_data_directory(inside), "");
        }
    }
}
