//! Renders a hook's templates in memory, without changing any file.
//!
//! - `render` reads the templates and passes them to the sandbox.
//! - `prepare` renders all of them from one snapshot of the keys.
//! - `copies` adds the copies, directories, links and absent paths.
//! - `latest` cancels a rendering when newer keys arrive.
//! - `secrecy` keeps the text of secret templates out of messages.
//! - `site` finds the variables and secrets of a site's service.
//! - `resolver` looks up the host names of backends.
//! - `empty_source` waits while a template file is empty because it is being overwritten.

pub(crate) mod empty_source;
pub(crate) mod installed;
pub(crate) mod latest;
pub(crate) mod prepare;
pub(crate) mod resolver;
pub(crate) mod secrecy;
