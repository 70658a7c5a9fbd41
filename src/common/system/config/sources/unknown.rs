//! Names that are not those of options.

use crate::config::table::etcd2;

/// A variable or a key that is not an option.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Unknown {
    /// The warning.
    pub message: String,
    /// Whether it was probably meant to be an option that decides where the member is or which cluster it joins.
    pub is_misspelled: bool,
}

impl Unknown {
    /// Describe the unknown `name`: a variable of etcd 2, or misspelled if it resembles the option `near`.
    pub(crate) fn new(name: &str, short: &str, near: Option<&str>) -> Self {
        if let Some(option) = etcd2::find(&short.to_ascii_lowercase()) {
            return Self {
                message: format!(
                    "{name} is an option of etcd 2, ignored; {}",
                    option.use_instead()
                ),
                is_misspelled: option.is_decisive,
            };
        }
        Self {
            message: match near {
                Some(near) => format!("{name}: unknown option, ignored; did you mean {near}?"),
                None => format!("{name}: unknown option, ignored"),
            },
            is_misspelled: near.is_some(),
        }
    }
}
