//! Explains a template's undefined variable, whose cause is often in another file.

use std::collections::BTreeSet;

use oxetcd_template::engine::NO_VALUE;

use super::Diagnostic;
use super::spelling::is_misspelling;
use crate::checks::Check;

/// The definition of a variable that no template or setting uses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct UnusedVariable {
    pub(crate) name: String,
    pub(crate) file: String,
    pub(crate) line: usize,
}

/// Returns the template's expression if `message` says only that it has no value, and perhaps on which host.
pub(crate) fn parse_expression(message: &str) -> Option<&str> {
    let quoted = message.strip_prefix(NO_VALUE)?;
    let (expression, rest) = quoted.strip_prefix(" `")?.split_once('`')?;
    (rest.is_empty() || rest.starts_with("; the host ")).then_some(expression)
}

/// Returns an error at each unused definition that resembles a name in the undefined `expression`.
pub(crate) fn find_similar(expression: &str, unused: &[UnusedVariable]) -> Vec<Diagnostic> {
    let mut errors = Vec::new();
    for UnusedVariable { name, file, line } in unused {
        let mut words = expression.split(|c: char| !c.is_alphanumeric() && c != '_');
        if let Some(meant) = words.find(|word| !word.is_empty() && is_misspelling(name, word)) {
            let message = format!("this defines {name}, but the failing template uses {meant}");
            errors.push(Diagnostic::new(
                Check::UndefinedVariable,
                file,
                *line,
                message,
            ));
        }
    }
    errors
}

/// Rewords `message` if its undefined expression reads an item of one of `secrets`. The result lists no
/// keys, because they are secret too.
pub(crate) fn explain_missing_item(message: &str, secrets: &BTreeSet<String>) -> Option<String> {
    let expression = parse_expression(message)?;
    let (name, _) = expression.split_once(['.', '['])?;
    let secret = secrets.get(name)?;
    Some(format!(
        "there is no value for `{expression}`; correct the expression, or add the missing key to the secret {secret} and supply it with --secrets"
    ))
}
