//! The instances of a service, told by their keys. Keys have no leading slash here, and are of either keyspace.

/// The largest number of announced keys of one host that count, and of keys of one hook.
pub(super) const KEYS_MAX: usize = 64;

/// A function that lists the keys with a TTL or a lease below a directory, which is given with its final slash.
pub(crate) type ListAnnounced<'a> = &'a dyn Fn(&str) -> Vec<String>;

/// The keys of all instances of one service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ServicePattern<'a> {
    pub(super) directory: &'a str,
    /// The text after the segment that names the instance; none if any may follow.
    suffix: Option<&'a str>,
}

impl<'a> ServicePattern<'a> {
    /// Returns the service of a host's key. The instance is all that follows `services/NAME`, else the segment with the
    /// host's name or after Traefik's `servers`, else the last one.
    pub(super) fn of(key: &'a str, host: &str) -> Option<Self> {
        let segments = Vec::from_iter(key.split('/'));
        let is_host = |segment: &str| {
            let (own, name) = (segment.to_ascii_lowercase(), host.to_ascii_lowercase());
            own.split('.').next() == name.split('.').next() || own == name.replace('.', "-")
        };
        let is_instance = |at: &usize| {
            is_host(segments[*at]) || segments[..*at].ends_with(&["loadbalancer", "servers"])
        };
        let is_standard = key.starts_with("services/");
        let at = if is_standard {
            2
        } else {
            let mut inner = 1..segments.len();
            inner.clone().rfind(is_instance).or(inner.next_back())?
        };
        let length = segments.get(at)?.len();
        let start: usize = segments[..at].iter().map(|one| one.len() + 1).sum();
        Some(Self {
            directory: &key[..start],
            suffix: (!is_standard).then(|| &key[start + length..]),
        })
    }

    pub(super) fn has_instance(&self, key: &str) -> bool {
        key.strip_prefix(self.directory).is_some_and(|rest| {
            let after = rest.find('/').map_or("", |at| &rest[at..]);
            self.suffix.is_none_or(|suffix| suffix == after)
        })
    }

    pub(super) fn name(&self) -> String {
        match self.suffix {
            None | Some("") => format!("/{}", self.directory.trim_end_matches('/')),
            Some(suffix) => format!("/{}*{suffix}", self.directory),
        }
    }
}

/// Returns whether another key belongs to the same service as a host's key.
pub(crate) fn is_same_service(key: &str, host: &str, other_key: &str) -> bool {
    ServicePattern::of(key, host).is_some_and(|service| service.has_instance(other_key))
}

/// Returns whether a name in a hook's `services` selects an announcement: by the unit that its announcer is bound to, or by
/// a key below `/services/NAME`.
pub(crate) fn matches_service_name(name: &str, key: &str, unit: Option<&str>) -> bool {
    fn without_suffix(name: &str) -> &str {
        name.strip_suffix(".service").unwrap_or(name)
    }
    let name = without_suffix(name);

    let mut segments = key.split('/').filter(|segment| !segment.is_empty());
    let is_below_name = segments.next() == Some("services") && segments.next() == Some(name);
    is_below_name || unit.map(without_suffix) == Some(name)
}

/// Returns announced keys as the records have them: sorted, bounded, and without empty segments.
pub(crate) fn to_service_keys(keys: &[&[String]]) -> Vec<String> {
    let is_valid = |key: &&String| key.len() <= 255 && !key.contains(char::is_control);
    let valid = keys.iter().copied().flatten().filter(is_valid);
    let mut keys = Vec::from_iter(valid.map(|key| {
        let segments = key.strip_prefix("v3:").unwrap_or(key).split('/');
        Vec::from_iter(segments.filter(|one| !one.is_empty())).join("/")
    }));
    keys.sort();
    keys.dedup();
    keys.truncate(KEYS_MAX);
    keys
}
