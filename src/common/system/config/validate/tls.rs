//! The files of TLS, and which of them require each other.

use std::path::PathBuf;

use super::Merged;
use crate::config::errors::ConfigError;
use crate::config::table::OptionId;
use crate::config::values::{self, InvalidValue, TlsFiles, invalid};

impl Merged {
    /// The files of one port; none if none is set.
    pub(crate) fn tls(
        &self,
        cert: OptionId,
        key: OptionId,
        ca: OptionId,
    ) -> Result<Option<TlsFiles>, ConfigError> {
        match (self.identity(cert, key)?, self.file(ca)?) {
            (Some(files), ca) => Ok(Some(TlsFiles { ca, ..files })),
            (None, Some(_)) => self.require_other(ca, cert),
            (None, None) => Ok(None),
        }
    }

    /// A certificate and its key, without a CA certificate; none if none is set.
    pub(crate) fn identity(
        &self,
        cert: OptionId,
        key: OptionId,
    ) -> Result<Option<TlsFiles>, ConfigError> {
        let ca = None;
        match (self.file(cert)?, self.file(key)?) {
            (Some(cert), Some(key)) => Ok(Some(TlsFiles { cert, key, ca })),
            (Some(_), None) => self.require_other(cert, key),
            (None, Some(_)) => self.require_other(key, cert),
            (None, None) => Ok(None),
        }
    }

    /// The path of a file; none if it is not set.
    pub(crate) fn file(&self, key: OptionId) -> Result<Option<PathBuf>, ConfigError> {
        Ok(self.get(key, parse_file)?.flatten())
    }

    /// The error that `given` requires `missing`, with the source of `given`.
    fn require_other<T>(
        &self,
        given: OptionId,
        missing: OptionId,
    ) -> Result<Option<T>, ConfigError> {
        let what = format!("requires {}", missing.spec().flag());
        let error = || invalid(what, "both a certificate and its key");
        self.get(given, |_| error()).map(|_: Option<()>| None)
    }
}

/// Parse the path of a file; an empty one counts as not set.
fn parse_file(text: &str) -> Result<Option<PathBuf>, InvalidValue> {
    match text {
        "" => Ok(None),
        _ => values::parse_path(text).map(Some),
    }
}
