//! Writes missing or externally edited output files again, without running the hook's command.

use super::Guard;
use crate::hook::reconcile::deploy::apply::ApplyError;

impl Guard {
    pub(super) async fn restore_files(&mut self) {
        let result = self.attempt.restore().await;
        self.end_repair(result.map(|()| true));
    }

    pub(super) async fn rewrite_files(&mut self) {
        let result = match self.prepared.clone() {
            Some(prepared) => self.attempt.rewrite(prepared).await,
            None => Ok(false),
        };
        self.end_repair(result);
    }

    fn end_repair(&mut self, is_written: Result<bool, ApplyError>) {
        if let Err(error) = &is_written {
            self.print(&format!("warning: {error}"));
        }
        self.deployer.restored(is_written.unwrap_or(false));
    }
}
