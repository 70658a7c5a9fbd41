//! Keeps `etcdctl import` from taking a running site back to the state of a file.

use std::collections::BTreeSet;

use oxetcd_base::access::site_layout as layout;
use oxetcd_client::error_code::NOT_FOUND;
use oxetcd_client::{Client, Error, Get};
use oxetcd_template::watched::tree::is_within;

use super::dump::Saved;

/// Removes the keys and announcements of each site that the cluster already has, unless `prefix` names that site.
/// Returns the names of those sites.
pub(super) async fn skip_existing(
    client: &Client,
    nodes: &mut Vec<Saved>,
    prefix: &str,
) -> Result<Vec<String>, Error> {
    let sites = nodes
        .iter()
        .filter_map(|saved| layout::parse_key(&saved.key));
    let sites = BTreeSet::from_iter(sites.map(|(site, _)| site));

    let mut skipped = Vec::new();
    for site in sites {
        if !is_within(prefix, &to_prefix(site)) && has_site(client, site).await? {
            skipped.push(site.to_owned());
        }
    }

    nodes.retain(|saved| !skipped.iter().any(|site| is_of_site(&saved.key, site)));
    Ok(skipped)
}

/// Returns the prefix that names a site.
pub(super) fn to_prefix(site: &str) -> String {
    format!("{}/{site}", layout::SITES_PREFIX)
}

/// Returns whether `key` is the one by which a site exists. An import writes it last, so that a repetition completes the
/// site instead of skipping it.
pub(super) fn is_mark(key: &str) -> bool {
    layout::parse_assignments_key(key).is_some()
}

async fn has_site(client: &Client, site: &str) -> Result<bool, Error> {
    let get = Get {
        quorum: true,
        ..Get::default()
    };
    match client.get(&layout::assignments_key(site), &get).await {
        Ok(_) => Ok(true),
        Err(Error::Api(error)) if error.error_code == NOT_FOUND => Ok(false),
        Err(error) => Err(error),
    }
}

fn is_of_site(key: &str, site: &str) -> bool {
    let defining = layout::parse_key(key).map(|(owner, _)| owner);
    let announcing = layout::parse_instance_key(key).map(|(owner, ..)| owner);
    defining.or(announcing) == Some(site)
}
