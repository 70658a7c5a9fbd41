//! Explains a template's undefined variable, whose cause is often in another file.

use super::diagnostic::Diagnostic;
use super::spelling::is_misspelling;
use crate::template::engine::NO_VALUE;

/// The definition of a variable that no template or setting uses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct UnusedVariable {
    pub(super) name: String,
    pub(super) file: String,
    pub(super) line: usize,
}

/// Returns the variable's name if `message` says only that one has no value.
pub(super) fn parse_name(message: &str) -> Option<&str> {
    let quoted = message.strip_prefix(NO_VALUE)?;
    let name = quoted.strip_prefix(" `")?.strip_suffix('`')?;

    let is_variable = name.chars().all(|c| c.is_alphanumeric() || c == '_');
    is_variable.then_some(name)
}

/// Returns an error at each unused definition that resembles the undefined `name`.
pub(super) fn find_similar(name: &str, unused: &[UnusedVariable]) -> Vec<Diagnostic> {
    let mut errors = Vec::new();
    for variable in unused {
        if is_misspelling(&variable.name, name) {
            let message = format!(
                "this defines {}, but a template uses {name}; correct one of the two",
                variable.name
            );
            errors.push(Diagnostic::error(&variable.file, variable.line, message));
        }
    }
    errors
}
