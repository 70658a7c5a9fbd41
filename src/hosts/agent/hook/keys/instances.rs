//! Watches the announcements of a balancer's backends.

use std::collections::{BTreeMap, BTreeSet};

use tokio::sync::watch;

use oxetcd_template::site::{Backend, to_backend};
use oxetcd_template::watched::tree::Tree;

use super::feed::{Feed, FeedState};
use crate::hook::record::site::BackendLists;

/// The announced instances at one store index.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Instances {
    pub(crate) cluster: Option<String>,
    pub(crate) index: u64,
    pub(crate) lists: BackendLists,
    /// The keys whose value is no endpoint.
    pub(crate) skipped: BTreeSet<String>,
    /// Whether instances may be missing, because the host cannot read them.
    pub(crate) is_partial: bool,
}

impl Instances {
    /// Reads the instances from `tree`. `prefixes` has the directory of each service.
    fn from_tree(tree: &Tree, prefixes: &BTreeMap<String, String>) -> Self {
        let mut instances = Self {
            cluster: tree.cluster.clone(),
            index: tree.index,
            is_partial: tree.is_partial,
            ..Self::default()
        };

        for (service, prefix) in prefixes {
            for node in tree.children(prefix) {
                let value = node.value.as_deref().unwrap_or_default();
                if let Some(backend) = to_backend(node.name(), value) {
                    let list = instances.lists.entry(service.clone()).or_default();
                    list.insert(backend.name, backend.endpoint);
                } else {
                    instances.skipped.insert(node.key.to_string());
                }
            }
        }
        instances
    }

    /// Returns the lists of `services`. A service without instances keeps its list in `last`.
    pub(crate) fn merge(&self, last: &BackendLists, services: &[String]) -> BackendLists {
        let lists = services.iter().filter_map(|service| {
            let list = self.lists.get(service).or_else(|| last.get(service))?;
            Some((service.clone(), list.clone()))
        });
        lists.collect()
    }
}

/// Publishes the instances after each change. Returns only if the feed has ended.
pub(crate) async fn publish(
    feed: &Feed,
    prefixes: &BTreeMap<String, String>,
    sender: &watch::Sender<Option<Instances>>,
) {
    let to_position = |state: &FeedState| (state.version, state.overtaken, state.start);
    let mut states = feed.state.clone();

    loop {
        let position = to_position(&states.borrow_and_update());
        let Some(tree) = feed.snapshot().await else {
            return;
        };
        sender.send_replace(Some(Instances::from_tree(&tree, prefixes)));

        if states
            .wait_for(|state| to_position(state) != position)
            .await
            .is_err()
        {
            return;
        }
    }
}

/// Converts stored lists to the input of the template function `backends`.
pub(crate) fn to_backends(lists: &BackendLists) -> BTreeMap<String, Vec<Backend>> {
    let services = lists.iter().map(|(service, list)| {
        let backends = list
            .iter()
            .filter_map(|(host, endpoint)| to_backend(host, endpoint));
        (service.clone(), Vec::from_iter(backends))
    });
    services.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn to_lists(json: &str) -> BackendLists {
        serde_json::from_str(json).expect("lists")
    }

    #[test]
    fn a_service_without_instances_keeps_its_list_while_the_others_change() {
        let last =
            to_lists(r#"{"api":{"h1":"a:1"},"shop":{"h2":"b:1","h3":"c:1"},"old":{"h1":"a:2"}}"#);
        let instances = Instances {
            lists: to_lists(r#"{"shop":{"h3":"c:1"}}"#),
            ..Instances::default()
        };

        let merged = instances.merge(&last, &["api", "shop", "new"].map(String::from));
        assert_eq!(
            merged,
            to_lists(r#"{"api":{"h1":"a:1"},"shop":{"h3":"c:1"}}"#)
        );
    }

    #[test]
    fn only_an_endpoint_is_a_backend() {
        for value in ["10.0.0.2:8000", "[fd00::2]:80", "h2.example.com:443"] {
            assert!(to_backend("h2", value).is_some(), "{value}");
        }
        for value in [
            "",
            "10.0.0.2",
            ":80",
            "a:0",
            "a:+80",
            "a:70000",
            "fd00::2",
            "a:1; server b:2",
        ] {
            assert!(to_backend("h2", value).is_none(), "{value}");
        }
    }
}
