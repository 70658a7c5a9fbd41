//! Limits the renderings of a whole site. The sandbox limits only those of one service on one host.

use oxetcd_template::host::HostFacts;

use super::rendering::{HostRendering, Renderer};
use super::version::Fault;

/// The limit on the bytes by which the files of all hosts exceed their templates.
const GROWTH_BYTES_MAX: usize = 256 << 20;

#[derive(Default)]
pub(super) struct RenderBudget {
    growth_bytes: usize,
    is_spent: bool,
}

impl RenderBudget {
    /// Returns whether a limit has refused the site. Each further rendering could spend that limit again.
    pub(super) fn is_spent(&self) -> bool {
        self.is_spent
    }

    /// Does the same as [`Renderer::render`], and also fails if the site's files become too large.
    pub(super) fn render<'r>(
        &mut self,
        renderer: &Renderer<'r>,
        target: &str,
        host: HostFacts,
    ) -> Result<HostRendering<'r>, Vec<Fault>> {
        let rendered = renderer.render(target, host);
        self.is_spent |= renderer.has_runaway();
        let rendering = rendered?;

        self.growth_bytes += rendering.growth_bytes;
        if self.growth_bytes > GROWTH_BYTES_MAX {
            self.is_spent = true;
            let message = format!(
                "with this service, the site's templates expand beyond the limit of {} MiB for all hosts together; \
                 fetch large files with `prepare`",
                GROWTH_BYTES_MAX >> 20
            );
            return Err(vec![Fault::new(&renderer.service.hook_key(), &message)]);
        }
        Ok(rendering)
    }
}
