//! The question whether a role may write any key below a prefix, for whichever host has that role.

use super::ranges::{Grants, KeyRange, Permission};
use super::{ROOT, Rules};
use crate::api::Api;

impl Rules {
    /// Returns whether a role may write some key below a prefix, which has no final slash.
    pub fn may_write_within(&self, grants: &Grants, role: &str, api: Api, prefix: &str) -> bool {
        if role == ROOT {
            return true;
        }

        let writable: Vec<KeyRange> = match api {
            Api::V2 => {
                let patterns = self
                    .roles
                    .get(role)
                    .into_iter()
                    .flat_map(|role| &role.write);
                patterns
                    .map(|pattern| KeyRange::of_pattern(pattern))
                    .collect()
            }
            Api::V3 => grants
                .of_role(role)
                .filter(|(_, permission)| *permission != Permission::Read)
                .map(|(range, _)| range.clone())
                .collect(),
        };

        let below = KeyRange::prefix(format!("{prefix}/").as_bytes());
        let reaches_below = |range: &KeyRange| {
            // The permission for a v2 directory is enough to create an in-order key in it.
            let has_directory = api == Api::V2 && range.contains(prefix.as_bytes());
            has_directory || range.contains(&below.key) || below.contains(&range.key)
        };

        // A worker chooses its own name, so `${host}` can stand for any part of the prefix.
        writable.iter().any(|range| {
            reaches_below(range)
                || range.is_template()
                    && list_names(prefix).any(|name| reaches_below(&range.expand(name)))
        })
    }
}

/// Lists the segments of a prefix, and their parts before and after each separator.
fn list_names(prefix: &str) -> impl Iterator<Item = &str> {
    let separators = ['-', '_', '.'];

    prefix.split('/').flat_map(move |segment| {
        let tails = segment
            .match_indices(separators)
            .map(|(at, _)| &segment[at + 1..]);
        let heads = segment
            .match_indices(separators)
            .map(|(at, _)| &segment[..at]);
        tails
            .chain(heads)
            .chain([segment])
            .filter(|name| !name.is_empty())
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::access::Permissions;

    #[test]
    fn any_writable_key_below_the_prefix_counts() {
        for (pattern, expected) in [
            ("*", true),
            ("/ho*", true),
            ("/hooks/host-w1/*", true),
            ("/hooks/host-w1/nginx", true),
            ("/hooks/host-w1/${host}", true),
            ("/hooks/${host}/*", true),
            ("/hooks/host-${host}/*", true),
            ("/hooks/host-w10/*", false),
            ("/hooks", false),
            ("/${host}/status", false),
            ("/services/*", false),
        ] {
            let mut permissions = Permissions::all();
            permissions.write = [pattern.to_owned()].into();
            let mut rules = Rules::default();
            rules.roles.insert("web".to_owned(), permissions);

            let ranges = BTreeMap::from([
                (KeyRange::prefix(b"/"), Permission::Read),
                (KeyRange::of_pattern(pattern), Permission::Write),
            ]);
            let grants = Grants([("web".to_owned(), ranges)].into());

            for api in [Api::V2, Api::V3] {
                let found = rules.may_write_within(&grants, "web", api, "/hooks/host-w1");
                assert_eq!(found, expected, "{pattern} in {api:?}");
            }
        }
    }
}
