//! Finds the paths that cannot exist together, within a hook or among the hooks of a host.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The claims so far, by path. `T` identifies the owner of a claim.
pub struct PathClaims<T>(BTreeMap<PathBuf, Vec<(Nesting, T)>>);

/// The paths that may lie below a claimed path.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Nesting {
    Nothing,
    /// The path is absent, so the paths below it can only be absent too.
    Absence,
    Anything,
}

/// Two contradictory claims, each as its path and its owner. For one path, `outer` is the earlier claim.
pub struct Conflict<T> {
    pub outer: (PathBuf, T),
    pub inner: (PathBuf, T),
}

impl<T> Default for PathClaims<T> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<T: Copy> PathClaims<T> {
    /// Adds a claim, and returns its conflicts with the earlier claims.
    pub fn add(&mut self, path: &Path, nesting: Nesting, owner: T) -> Vec<Conflict<T>> {
        let mut conflicts = Vec::new();
        for above in path.ancestors() {
            for &(outer, other) in self.0.get(above).into_iter().flatten() {
                if above == path || !outer.allows(nesting) {
                    conflicts.push(Conflict {
                        outer: (above.to_owned(), other),
                        inner: (path.to_owned(), owner),
                    });
                }
            }
        }

        // Paths are ordered by their components, so those below `path` follow it directly.
        let following = self.0.range(path.to_owned()..);
        for (below, claims) in following.take_while(|(below, _)| below.starts_with(path)) {
            for &(inner, other) in claims {
                if below != path && !nesting.allows(inner) {
                    conflicts.push(Conflict {
                        outer: (path.to_owned(), owner),
                        inner: (below.clone(), other),
                    });
                }
            }
        }

        let claims = self.0.entry(path.to_owned()).or_default();
        claims.push((nesting, owner));
        conflicts
    }
}

impl Nesting {
    fn allows(self, inner: Self) -> bool {
        self == Self::Anything || self == Self::Absence && inner == Self::Absence
    }
}

#[cfg(test)]
mod tests {
    use super::Nesting::{Absence, Anything, Nothing};
    use super::*;

    #[test]
    fn a_conflict_does_not_depend_on_the_order_of_the_claims() {
        for (left, right, expected) in [
            (("/a", Anything), ("/a", Anything), 1),
            (("/a", Nothing), ("/a/b/c", Absence), 1),
            (("/a", Absence), ("/a/b", Nothing), 1),
            (("/a", Absence), ("/a/b", Absence), 0),
            (("/a", Anything), ("/a/b", Nothing), 0),
            (("/a", Nothing), ("/ab", Nothing), 0),
        ] {
            for (first, second) in [(left, right), (right, left)] {
                let mut claims = PathClaims::default();
                claims.add(Path::new("/a.d"), Nothing, ());
                claims.add(Path::new(first.0), first.1, ());

                let conflicts = claims.add(Path::new(second.0), second.1, ());
                assert_eq!(conflicts.len(), expected, "{} {}", first.0, second.0);
            }
        }
    }
}
