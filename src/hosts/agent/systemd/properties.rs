//! The properties of one of systemd's objects. A property that the object lacks reads as empty or zero.

use std::collections::{BTreeSet, HashMap};
use std::net::SocketAddr;

use zbus::{OwnedVariant, Variant};

pub(super) struct Properties(pub(super) HashMap<String, OwnedVariant>);

impl Properties {
    pub(super) fn text(&self, name: &str) -> &str {
        match self.get(name) {
            Some(Variant::Str(text)) => text,
            _ => "",
        }
    }

    pub(super) fn is_true(&self, name: &str) -> bool {
        self.get(name) == Some(&Variant::Bool(true))
    }

    pub(super) fn number<'a, N: TryFrom<&'a Variant<'a>> + Default>(&'a self, name: &str) -> N {
        let number = self.get(name).and_then(|value| value.try_into().ok());
        number.unwrap_or_default()
    }

    /// Returns the union of the lists with these `names`.
    pub(super) fn list(&self, names: &[&str]) -> BTreeSet<String> {
        let mut union = BTreeSet::new();
        for name in names {
            if let Some(Variant::Array(items)) = self.get(name) {
                union.extend(items.inner().iter().flat_map(String::try_from));
            }
        }
        union
    }

    /// Returns the TCP addresses in a list of pairs such as `("Stream", "[::]:22")`.
    pub(super) fn tcp_addresses(&self, name: &str) -> Vec<SocketAddr> {
        let Some(Variant::Array(items)) = self.get(name) else {
            return Vec::new();
        };

        let mut addresses = Vec::new();
        for item in items.inner() {
            if let Variant::Structure(pair) = item
                && let [Variant::Str(kind), Variant::Str(address)] = pair.fields()
                && kind.as_str() == "Stream"
            {
                addresses.extend(address.parse::<SocketAddr>());
            }
        }
        addresses
    }

    pub(super) fn has_job(&self) -> bool {
        match self.get("Job") {
            Some(Variant::Structure(job)) => job.fields().first() != Some(&Variant::U32(0)),
            _ => false,
        }
    }

    pub(super) fn can_propagate_stop(&self) -> bool {
        self.get("PropagatesStopTo").is_some()
    }

    /// Returns whether the unit has `RestartMode=direct`, which version 254 added.
    pub(super) fn restarts_directly(&self) -> bool {
        self.text("RestartMode") == "direct"
    }

    fn get(&self, name: &str) -> Option<&Variant<'static>> {
        self.0.get(name).map(|value| &**value)
    }
}

#[cfg(test)]
impl Properties {
    /// Parses pairs `Name=value` between commas. The first value of a name wins.
    pub(super) fn parse(pairs: &str) -> Self {
        const LISTS: &str =
            "Names ConsistsOf PartOf RequiredBy Requires BindsTo TriggeredBy Triggers Wants";

        let pairs = pairs.rsplit(',').filter_map(|pair| pair.split_once('='));
        let values = pairs.map(|(name, text)| {
            let value = match (text, text.parse::<u64>()) {
                _ if LISTS.split(' ').any(|list| list == name) => {
                    Vec::from_iter(text.split_whitespace()).into()
                }
                ("yes", _) => Variant::Bool(true),
                ("infinity", _) => Variant::U64(u64::MAX),
                (_, Ok(number)) => Variant::U64(number),
                (_, Err(_)) => text.into(),
            };
            (
                name.to_owned(),
                value.try_to_owned().expect("a plain value"),
            )
        });
        Self(values.collect())
    }
}
