//! The variables of a site's service, as the compiler stores them and templates read them.
//!
//! - `value` has the unevaluated values, and reads them from variable files.
//! - `vars` has all variables of a service, with their precedence.
//! - `queries` lets the compiler scan templates and evaluate settings in the sandbox.

mod queries;
mod value;
mod vars;

#[cfg(test)]
mod tests;

pub use queries::{evaluate, scan, scan_all};
pub use value::{Layer, VarValue, read_layer};
pub(crate) use vars::EvaluateError;
pub use vars::{Backend, SiteInput, SiteVars, TargetVars, Uses, is_reserved, to_backend};
