//! The oldest release that works beside this one, and the remedy for a program that is older.

/// The oldest supported release, as its major and minor number.
const OLDEST: [u32; 2] = [0, 9];

/// Returns the major and the minor number of a release such as `0.8.0`.
pub fn parse_number(release: &str) -> Option<[u32; 2]> {
    let mut numbers = release.split('.');
    Some([numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?])
}

/// Returns whether `release` is too old. Text that is no release is not.
pub fn is_too_old(release: &str) -> bool {
    parse_number(release).is_some_and(|number| number < OLDEST)
}

/// Describes a host that runs `release`, with the remedy, if that release is too old.
pub fn describe_old_host(release: &str) -> Option<String> {
    let [major, minor] = OLDEST;
    is_too_old(release).then(|| {
        format!(
            "runs oxetcd {release}, but releases before {major}.{minor}.0 are not supported: install the current package there"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_releases_before_0_9_are_too_old() {
        for release in ["0.1.0", "0.8.0", "0.8.12"] {
            assert!(is_too_old(release), "{release}");
        }
        for release in ["0.9.0", "0.10.0", "1.0.0", "", "1", "unknown"] {
            assert!(!is_too_old(release), "{release}");
        }
    }
}
