//! Completes a hook's definition with what only its host knows, for checks that read no local file.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use oxetcd_hookfile::schema::file::Hook;
use oxetcd_hookfile::schema::template::TemplateText;

use super::state::StatePlan;

impl StatePlan {
    /// Returns the hook with its local templates inline, and with the modes that existing files keep.
    pub fn to_effective_hook(&self) -> Hook {
        let mut hook = Hook::clone(&self.hook);
        for template in &mut hook.templates {
            template.mode = template.mode.or_else(|| read_mode(&template.dest));
            if let TemplateText::File(path) = &template.text
                && let Ok(text) = fs::read_to_string(self.directory.join(path))
            {
                template.text = TemplateText::Inline(text);
            }
        }

        for item in &mut hook.paths {
            item.mode = item.mode.or_else(|| read_mode(&item.dest));
        }
        hook
    }
}

fn read_mode(path: &Path) -> Option<u32> {
    Some(path.metadata().ok()?.mode())
}
