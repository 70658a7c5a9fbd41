//! Finds the files that only the other sites of a directory use. A mistake in staging must not block production.

use std::collections::BTreeSet;

use super::sources::Sources;
use crate::inventory::Inventory;
use crate::inventory::variables::strip_extension;

/// Lists the files of the services, groups and hosts that another site names, and that `inventory` does not.
pub(crate) fn list_files(
    sources: &Sources,
    inventory: &Inventory,
    others: &[Inventory],
) -> BTreeSet<String> {
    let mut files = BTreeSet::new();
    for file in sources.files.keys() {
        let mut parts = file.split('/');
        let Some((directory, entry)) = parts.next().zip(parts.next()) else {
            continue;
        };

        let is_user = |site: &Inventory| can_use(site, directory, entry);
        if others.iter().any(is_user) && !is_user(inventory) {
            files.insert(file.clone());

            // A diagnostic can also be about a service.yaml that is missing.
            if directory == "services" {
                files.insert(format!("services/{entry}/service.yaml"));
            }
        }
    }
    files
}

/// Returns whether `site` names the service, the group or the host of an `entry` in one of the site's directories.
pub(crate) fn can_use(site: &Inventory, directory: &str, entry: &str) -> bool {
    if directory == "services" {
        return site.can_list_service(entry);
    }

    let owner = strip_extension(entry);
    let is_named = if directory == "group_vars" {
        site.groups.contains_key(owner)
    } else {
        site.header.hosts.contains(owner) || site.header.members.contains_key(owner)
    };
    is_named || site.possible_names.contains(owner)
}
