//! Normalized keys of the v2 tree.

use std::fmt;
use std::sync::Arc;

/// The longest key, in bytes after normalization; a longer one is [`PathError::TooLong`].
pub const PATH_BYTES_MAX: usize = 4096;

/// The maximum number of slash-separated components in a key. Exceeding it gives
/// [`PathError::TooDeep`].
pub(crate) const PATH_LEVELS_MAX: usize = 128;

/// A normalized, absolute key such as `/a/b`, or `/` for the root. It has no trailing slash, and no
/// empty, `.` or `..` components.
///
/// Paths sort by depth and then by text (`/a`, `/b`, `/a/x`), so that the children of a directory
/// are adjacent in a sorted map.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Path {
    depth: u16,
    text: Arc<str>,
}

/// The reason why a string is not a valid key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PathError {
    /// The key exceeds [`PATH_BYTES_MAX`] even after normalization, which removes redundant
    /// slashes.
    #[error("the key is longer than {PATH_BYTES_MAX} bytes")]
    TooLong,
    /// The key has more than [`PATH_LEVELS_MAX`] slash-separated components. For example, `/a/b`
    /// has two.
    #[error("the key has more than {PATH_LEVELS_MAX} levels")]
    TooDeep,
    /// The key contains a NUL byte. Such keys are rejected because a command-line argument cannot
    /// contain NUL.
    #[error("the key contains a NUL")]
    Nul,
    /// The argument of `Path::child` is not exactly one path component.
    #[error("the name is empty, \".\" or \"..\", or contains a slash")]
    NotAName,
}

impl Path {
    /// Returns `/`, the only path without a parent.
    pub fn root() -> Self {
        Self {
            depth: 0,
            text: Arc::from("/"),
        }
    }

    /// Parses a key, after [normalizing](Path::clean) the text.
    ///
    /// # Errors
    ///
    /// - [`PathError::TooLong`]: it is longer than [`PATH_BYTES_MAX`].
    /// - [`PathError::TooDeep`]: it has more than [`PATH_LEVELS_MAX`] levels.
    /// - [`PathError::Nul`]: it contains a NUL.
    pub fn parse(text: &str) -> Result<Self, PathError> {
        // Avoid a copy in the usual case, in which the text is already normalized.
        if let Some(levels) = count_levels(text) {
            return Self::checked(text, levels);
        }
        let clean = Self::clean(text);
        Self::checked(&clean, count_levels(&clean).unwrap_or_default())
    }

    /// Normalizes `text` to an absolute path without `//`, `.` or a trailing slash. `..` is resolved, and stops at the root.
    /// The result is not validated, so it may be too long for a key.
    pub fn clean(text: &str) -> String {
        let mut parts: Vec<&str> = Vec::new();
        for part in text.split('/') {
            match part {
                "" | "." => {}
                ".." => {
                    parts.pop();
                }
                name => parts.push(name),
            }
        }

        let mut clean = String::with_capacity(text.len() + 1);
        for part in &parts {
            clean.push('/');
            clean.push_str(part);
        }
        if clean.is_empty() {
            clean.push('/');
        }
        clean
    }

    /// Returns the key named `name` in this directory.
    ///
    /// # Errors
    ///
    /// [`PathError::NotAName`] if `name` is empty, `.` or `..`, or contains a slash. The errors of
    /// [`Path::parse`] apply too.
    pub fn child(&self, name: &str) -> Result<Self, PathError> {
        if matches!(name, "" | "." | "..") || name.contains('/') {
            return Err(PathError::NotAName);
        }

        let mut text = String::with_capacity(self.text.len() + 1 + name.len());
        text.push_str(self.prefix());
        text.push('/');
        text.push_str(name);
        Self::checked(&text, self.depth() + 1)
    }

    /// Returns the parent directory, or `None` for the root.
    pub fn parent(&self) -> Option<Self> {
        let depth = self.depth.checked_sub(1)?;
        let end = self.text.rfind('/')?;
        let text = if end == 0 { "/" } else { &self.text[..end] };
        Some(Self {
            depth,
            text: Arc::from(text),
        })
    }

    /// Returns the key as text, such as `/a/b`.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Returns the last component; empty for the root.
    pub fn name(&self) -> &str {
        let slash = memchr::memrchr(b'/', self.text.as_bytes());
        &self.text[slash.map_or(0, |at| at + 1)..]
    }

    /// Returns the path's components from left to right. The root has none.
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.text[1..].split('/').take(self.depth())
    }

    /// Returns the number of components; 0 for the root.
    pub fn depth(&self) -> usize {
        usize::from(self.depth)
    }

    /// Returns whether this path is `/`, which cannot be replaced or deleted.
    pub fn is_root(&self) -> bool {
        self.depth == 0
    }

    /// Returns whether the key's name starts with `_`, which hides it from listings.
    pub fn is_hidden(&self) -> bool {
        self.name().starts_with('_')
    }

    /// Returns whether this is `directory` or a key below it.
    pub fn starts_with(&self, directory: &Self) -> bool {
        self == directory || self.is_below(directory)
    }

    /// Returns whether this is a key below `directory`, at any depth.
    pub fn is_below(&self, directory: &Self) -> bool {
        self.depth > directory.depth && self.below(directory).is_some()
    }

    /// Returns whether this key is a hidden descendant of `directory`. It is hidden if any path
    /// component after `directory` starts with `_`.
    pub(crate) fn is_hidden_from(&self, directory: &Self) -> bool {
        self.below(directory)
            .is_some_and(|rest| rest.contains("/_"))
    }

    /// Returns `/a`, `/a/b` and `/a/b/c` for the key `/a/b/c`. The root is not included.
    pub(crate) fn ancestors_and_self(&self) -> impl Iterator<Item = Self> {
        let ends = self.text.match_indices('/').map(|(at, _)| at).skip(1);
        let whole = (!self.is_root()).then_some(self.text.len());
        (1..).zip(ends.chain(whole)).map(|(depth, end)| Self {
            depth,
            text: Arc::from(&self.text[..end]),
        })
    }

    pub(crate) fn shared_text(&self) -> Arc<str> {
        Arc::clone(&self.text)
    }

    /// Returns the path as a prefix to which `/name` can be appended. For the root, this is the
    /// empty string.
    pub(crate) fn prefix(&self) -> &str {
        if self.is_root() { "" } else { &self.text }
    }

    /// Returns the lower bound for a range scan of the keys exactly `levels` levels below this key. `levels` must be at
    /// least 1.
    pub(crate) fn lower_bound_below(&self, levels: u16) -> Self {
        Self {
            depth: self.depth.saturating_add(levels),
            text: Arc::from(format!("{}/", self.prefix())),
        }
    }

    /// Returns the part of this key after `directory`, with its leading slash, or `None` if the key is not below it.
    fn below(&self, directory: &Self) -> Option<&str> {
        let rest = self.text.strip_prefix(directory.prefix())?;
        (rest.len() > 1 && rest.starts_with('/')).then_some(rest)
    }

    /// Validates and creates a key. `text` must already be normalized, with `levels` components.
    fn checked(text: &str, levels: usize) -> Result<Self, PathError> {
        if text.len() > PATH_BYTES_MAX {
            return Err(PathError::TooLong);
        }
        if memchr::memchr(0, text.as_bytes()).is_some() {
            return Err(PathError::Nul);
        }

        match u16::try_from(levels) {
            Ok(depth) if levels <= PATH_LEVELS_MAX => Ok(Self {
                depth,
                text: Arc::from(text),
            }),
            Ok(_) | Err(_) => Err(PathError::TooDeep),
        }
    }
}

impl fmt::Display for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// Counts the components of the path `text`. Returns `None` if the path is not normalized.
fn count_levels(text: &str) -> Option<usize> {
    match text.strip_prefix('/')? {
        "" => Some(0),
        names => count_names(names),
    }
}

/// Counts the slash-separated components of `text`. Returns `None` if any is empty, `.` or `..`.
pub fn count_names(text: &str) -> Option<usize> {
    let bytes = text.as_bytes();
    let is_name = |part: &[u8]| !matches!(part, b"" | b"." | b"..");

    let mut count = 1;
    let mut start = 0;
    for (at, byte) in bytes.iter().enumerate() {
        if *byte == b'/' {
            if !is_name(&bytes[start..at]) {
                return None;
            }
            count += 1;
            start = at + 1;
        }
    }
    is_name(&bytes[start..]).then_some(count)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn path(text: &str) -> Path {
        Path::parse(text).expect(text)
    }

    #[test]
    fn texts_are_normalized() {
        for (given, clean) in [
            ("", "/"),
            ("/", "/"),
            ("a", "/a"),
            ("/a/", "/a"),
            ("//a///b", "/a/b"),
            ("/a/./b/.", "/a/b"),
            ("/a/../b", "/b"),
            ("/../../x", "/x"),
            ("/a/b/../..", "/"),
            ("/a/..b/...", "/a/..b/..."),
        ] {
            assert_eq!(path(given).text(), clean, "{given:?}");
            assert_eq!(Path::clean(given), clean, "{given:?}");
        }
    }

    #[test]
    fn keys_beyond_the_limits_are_refused() {
        let long = format!("/{}", "x".repeat(PATH_BYTES_MAX - 1));
        assert_eq!(path(&long).text().len(), PATH_BYTES_MAX);
        assert_eq!(Path::parse(&format!("{long}x")), Err(PathError::TooLong));
        let deep = "/d".repeat(PATH_LEVELS_MAX);
        assert_eq!(path(&deep).depth(), PATH_LEVELS_MAX);
        assert_eq!(Path::parse(&format!("{deep}/d")), Err(PathError::TooDeep));
        assert_eq!(path(&deep).child("e"), Err(PathError::TooDeep));
        assert_eq!(Path::parse("/a\0b"), Err(PathError::Nul));
    }

    #[test]
    fn parents_children_and_names() {
        assert_eq!(path("/a/b").parent(), Some(path("/a")));
        assert_eq!(path("/a").parent(), Some(Path::root()));
        assert_eq!(Path::root().parent(), None);
        assert_eq!(Path::root().child("a"), Ok(path("/a")));
        assert_eq!(path("/a").child("b"), Ok(path("/a/b")));
        for name in ["", ".", "..", "b/c"] {
            assert_eq!(path("/a").child(name), Err(PathError::NotAName));
        }
        assert_eq!((path("/a/b").name(), Path::root().name()), ("b", ""));
        assert!(path("/a/_b").is_hidden() && !path("/_a/b").is_hidden());
        let way: Vec<_> = path("/a/b/c").ancestors_and_self().collect();
        assert_eq!(way, [path("/a"), path("/a/b"), path("/a/b/c")]);
        assert_eq!(Path::root().ancestors_and_self().count(), 0);
    }

    #[test]
    fn below_compares_components() {
        assert!(path("/a/b").is_below(&path("/a")) && path("/a").is_below(&Path::root()));
        assert!(!path("/ab").is_below(&path("/a")) && !path("/a").is_below(&path("/a")));
        assert!(!Path::root().is_below(&Path::root()) && Path::root().starts_with(&Path::root()));
        assert!(path("/a/_h/x").is_hidden_from(&path("/a")));
        assert!(path("/_h").is_hidden_from(&Path::root()));
        assert!(
            !path("/_h/x").is_hidden_from(&path("/_h"))
                && !path("/a_b").is_hidden_from(&Path::root())
        );
    }

    #[test]
    fn children_are_adjacent() {
        let mut all: Vec<_> = ["/b", "/a/y", "/a0/x", "/a", "/", "/a/x", "/a-/x"]
            .map(path)
            .into();
        all.sort();
        let texts: Vec<_> = all.iter().map(Path::text).collect();
        assert_eq!(texts, ["/", "/a", "/b", "/a-/x", "/a/x", "/a/y", "/a0/x"]);
    }
}
