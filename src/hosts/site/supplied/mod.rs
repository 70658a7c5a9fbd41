//! Reads the secrets of `--secrets`. No message quotes them.
//!
//! `spelling` compares each value with its source, because no plan would show that YAML has altered it.

mod spelling;

#[cfg(test)]
mod tests;

use oxetcd_base::util::ciphertext::find_ciphertext;
use oxetcd_base::yaml::strict::find_slip;
use oxetcd_template::site::{Layer, read_layer};

use super::Diagnostic;

#[derive(Debug, Default)]
pub struct SuppliedSecrets {
    /// The name of the input in messages.
    pub(super) file: String,
    pub(super) values: Layer,
    pub(super) misreadings: Vec<Misreading>,
}

/// A place in a secret that YAML may not read as it was meant.
#[derive(Debug)]
pub(super) struct Misreading {
    pub(super) secret: String,
    pub(super) line: usize,
    /// A description of how YAML alters the value, with the remedy.
    pub(super) cause: &'static str,
    /// The printed form of a boolean or a collection. Such a value is misread only if a file has that form.
    pub(super) printed: Option<String>,
}

impl Misreading {
    pub(super) fn describe(&self) -> String {
        format!(
            "the secret {} would not arrive as typed: {}",
            self.secret, self.cause
        )
    }
}

impl SuppliedSecrets {
    /// Parses a YAML or JSON mapping of secrets.
    ///
    /// # Errors
    ///
    /// The text is encrypted, empty or no such mapping.
    pub fn parse(file: &str, text: &str) -> Result<Self, Diagnostic> {
        if let Some((line, tool)) = find_ciphertext(text.as_bytes()) {
            let message = format!(
                "the secrets are still encrypted; decrypt them with {tool}, and pipe them to --secrets -"
            );
            return Err(Diagnostic::error(file, line, message));
        }

        let entries = read_layer(text, true).map_err(|(line, _)| match find_slip(text, line) {
            Some(slip) => Diagnostic::error(file, slip.position.line, slip.cause),
            None => Diagnostic::error(
                file,
                line,
                "expected a YAML or JSON mapping with each secret's name once; put a value with special characters in quotes",
            ),
        })?;
        if entries.is_empty() {
            let message =
                "the secrets are empty; check the command that decrypts them, or omit --secrets";
            return Err(Diagnostic::error(file, 1, message));
        }

        let values = Vec::from_iter(entries.into_iter().map(|(name, _, value)| (name, value)));
        Ok(Self {
            file: file.to_owned(),
            misreadings: spelling::find_misreadings(text, &values),
            values: values.into_iter().collect(),
        })
    }
}
