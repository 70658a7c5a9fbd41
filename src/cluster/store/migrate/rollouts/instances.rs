//! The grouping of announced keys into services, as cluster version 5 did it. Keys have no leading slash.

/// The maximum number of announced keys tracked per host, and of watched keys per hook.
pub(super) const KEYS_MAX: usize = 64;

/// A function that takes a directory, and lists the keys below it that have a TTL or a lease. The
/// directory must end with a slash.
pub(super) type ListAnnounced<'a> = &'a dyn Fn(&str) -> Vec<String>;

/// A key pattern that matches all instances of one service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ServicePattern<'a> {
    pub(super) directory: &'a str,
    /// The part of the key after the instance's name, such as `/url` in `web/host1/url`. `None`
    /// matches any suffix.
    suffix: Option<&'a str>,
}

impl<'a> ServicePattern<'a> {
    /// Derives the pattern for all instances of a service from `key`, which `host` announces. For
    /// example, `services/web/host1` gives `services/web/*`.
    pub(super) fn of(key: &'a str, host: &str) -> Option<Self> {
        let segments = Vec::from_iter(key.split('/'));
        let is_instance = |at: &usize| {
            // Traefik's keys name the instance right after `loadbalancer/servers`.
            names_host(segments[*at], host)
                || segments[..*at].ends_with(&["loadbalancer", "servers"])
        };

        let is_standard = key.starts_with("services/");
        let at = if is_standard {
            // The pattern is `services/<name>/*`, where the wildcard matches the rest of the key.
            2
        } else {
            // Find the segment that names the instance, such as `host1` in `web/host1/url`. Fall
            // back to the last segment.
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
}

/// Returns whether a segment of a key is the name of `host`, in full, shortened or as a DNS label.
fn names_host(segment: &str, host: &str) -> bool {
    let segment = segment.to_ascii_lowercase();
    let host = host.to_ascii_lowercase();
    let has_same_short_name = segment.split('.').next() == host.split('.').next();
    has_same_short_name || segment == host.replace('.', "-")
}

/// Normalizes announced keys for storage, by stripping `v3:` and empty path segments. Returns at
/// most `KEYS_MAX` keys, sorted and without duplicates. Drops keys that are too long or contain
/// control characters.
pub(super) fn to_service_keys(keys: &[&[String]]) -> Vec<String> {
    let is_valid = |key: &&String| key.len() <= 255 && !key.contains(char::is_control);
    let valid = keys.iter().copied().flatten().filter(is_valid);
    let mut keys = Vec::from_iter(valid.map(|key| {
        let segments = key.trim_prefix("v3:").split('/');
        Vec::from_iter(segments.filter(|one| !one.is_empty())).join("/")
    }));

    keys.sort();
    keys.dedup();
    keys.truncate(KEYS_MAX);
    keys
}
