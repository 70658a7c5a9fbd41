//! Refuses the constructs for which MiniJinja 3.1.0 gives another result than Jinja. This module does no I/O.
//!
//! They are refused and not corrected, because an upgrade must not change a host's files.
//!
//! - `statements` finds the defects of scopes and of loop controls in a template's source.
//! - `format` finds those of `%` and `str.format` at run time.

pub(crate) mod format;
pub(crate) mod statements;

use minijinja::Error;
use minijinja::value::Value;

use crate::text::invalid;

/// The name of the internal filter that reads `loop.last`.
pub(crate) const LOOP_LAST: &str = "__loop_last";

/// Returns `loop.last`. Fails for a loop whose length MiniJinja does not know, because it would never be true.
pub(crate) fn read_loop_last(subject: &Value) -> Result<Value, Error> {
    let has = |name| {
        subject
            .get_attr(name)
            .is_ok_and(|value| !value.is_undefined())
    };
    if has("index0") && !has("length") {
        return Err(invalid(
            "`loop.last` is not supported in a loop over a text; add `| list` to the loop's value",
        ));
    }
    subject.get_attr("last")
}
