//! etcd's `initial-cluster` as a static list. The options of etcd 3 and `coreos.etcd2` both use it.

use std::collections::BTreeMap;

use oxetcd_base::cluster::Settings;

/// The members of `initial-cluster` by name, each with one peer address.
#[derive(Clone, Debug)]
pub struct InitialCluster<A>(BTreeMap<String, A>);

/// The values of `-peers` and `-cluster-size`.
pub struct StaticList {
    pub peers: String,
    pub size: u64,
}

/// Splits `NAME=URL,...` into the URLs of each name.
///
/// # Errors
///
/// The first item that has no name.
pub fn split_members(text: &str) -> Result<BTreeMap<&str, Vec<&str>>, &str> {
    let mut members = BTreeMap::<_, Vec<_>>::new();
    for item in text
        .split(',')
        .map(str::trim)
        .filter(|item| !item.is_empty())
    {
        let (name, url) = item.split_once('=').ok_or(item)?;
        members.entry(name.trim()).or_default().push(url.trim());
    }
    Ok(members)
}

impl<A> FromIterator<(String, A)> for InitialCluster<A> {
    fn from_iter<I: IntoIterator<Item = (String, A)>>(members: I) -> Self {
        Self(members.into_iter().collect())
    }
}

impl<A> InitialCluster<A> {
    /// Returns the member with this name, or else the first whose address `is_own`.
    pub fn find_own(&self, name: Option<&str>, is_own: impl Fn(&A) -> bool) -> Option<(&str, &A)> {
        let named = name.and_then(|name| self.0.get_key_value(name));
        let own = named.or_else(|| self.0.iter().find(|(_, address)| is_own(address)));
        own.map(|(name, address)| (name.as_str(), address))
    }

    /// Returns the comma-separated addresses of all members but `skipped`.
    pub fn list_peers(&self, skipped: Option<&str>, show: impl Fn(&A) -> String) -> String {
        let others = self
            .0
            .iter()
            .filter(|(name, _)| Some(name.as_str()) != skipped);
        others
            .map(|(_, address)| show(address))
            .collect::<Vec<_>>()
            .join(",")
    }

    /// Returns the static list of the member `own`; `None` if it is alone. A host that `joins` is not in its own list, so
    /// that it never founds.
    pub fn to_static_list(
        &self,
        own: &str,
        joins: bool,
        show: impl Fn(&A) -> String,
    ) -> Option<StaticList> {
        (self.0.len() > 1).then(|| StaticList {
            peers: self.list_peers(joins.then_some(own), show),
            // It becomes `activeSize`, and a cluster of etcd may grow beyond its initial list.
            size: Settings::default().active_size().max(self.0.len() as u64),
        })
    }
}
