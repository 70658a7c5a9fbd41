//! A problem of a change, and the place that causes it.

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Severity {
    /// A mistake for which the change is refused.
    Error,
    /// A mistake for which `--strict` refuses the change.
    Warning,
    /// A problem that exists without the change. It never blocks, because the change may repair it.
    /// Advice that `--strict` must not enforce has this severity too.
    Existing,
    /// A part of the change that could not be checked.
    Note,
}

#[derive(Debug)]
pub(crate) struct Finding {
    pub(crate) severity: Severity,
    pub(crate) text: String,
    /// The hook and the host for which the problem was found.
    pub(crate) origin: Option<String>,
    /// The keys that are involved, with the most relevant first.
    pub(crate) places: Vec<Place>,
}

/// A key, and perhaps a line of its value.
#[derive(Clone, Debug)]
pub(crate) struct Place {
    pub(crate) key: String,
    pub(crate) line: Option<usize>,
}

impl Severity {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Error => "error",
            Self::Warning | Self::Existing => "warning",
            Self::Note => "note",
        }
    }
}

impl Finding {
    pub(super) fn new(severity: Severity, text: String) -> Self {
        Self {
            severity,
            text,
            origin: None,
            places: Vec::new(),
        }
    }

    pub(super) fn warning(text: String) -> Self {
        Self::new(Severity::Warning, text)
    }

    pub(super) fn at(mut self, place: impl Into<Option<Place>>) -> Self {
        let place: Option<Place> = place.into();
        self.places.extend(place);
        self
    }

    pub(super) fn with_origin(mut self, origin: &str) -> Self {
        self.origin = Some(origin.to_owned());
        self
    }
}

impl Place {
    pub(super) fn new(key: &str, line: Option<usize>) -> Self {
        Self {
            key: key.to_owned(),
            line,
        }
    }
}

/// Returns the line of a message that begins with `start`, a number and a colon.
pub(super) fn parse_line(message: &str, start: &str) -> Option<usize> {
    let (number, _) = message.strip_prefix(start)?.split_once(':')?;
    number.parse().ok()
}
