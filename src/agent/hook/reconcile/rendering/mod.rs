//! Renders a hook's templates in memory, without changing any file.
//!
//! `render` reads the templates, and `prepare` renders them from one snapshot of the keys. `latest`
//! cancels a rendering when newer keys arrive, and `empty_source` waits for a template that is
//! being copied.

pub(crate) mod empty_source;
pub(crate) mod latest;
pub(crate) mod prepare;
pub(crate) mod render;
