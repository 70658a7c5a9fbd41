//! The settings of a site, as the man page and the manual list them.

use super::{CLIENT, GROUP, HEALTH, PATH, SERVICE, SITE};

/// A heading, and the name and the description of each setting below it.
pub type SettingGroup = (&'static str, Vec<(&'static str, String)>);

/// Returns the settings of `site.yaml` and `service.yaml`.
pub fn list_settings() -> [SettingGroup; 6] {
    let tables = [
        ("Settings of a site", SITE),
        ("Settings of a group", GROUP),
        ("Settings of a client", CLIENT),
        ("Settings of a service", SERVICE),
        ("Settings of a health check", HEALTH),
        ("Settings of a path", PATH),
    ];

    tables.map(|(heading, table)| {
        let rows = table
            .iter()
            .map(|setting| (setting.name, setting.help.to_owned()));
        (heading, Vec::from_iter(rows))
    })
}
