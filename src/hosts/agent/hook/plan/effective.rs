//! Completes a hook's definition with what only its host knows, for checks that read no local file.

use std::fs;

use oxetcd_hookfile::schema::file::Hook;
use oxetcd_hookfile::schema::template::TemplateText;

use super::state::StatePlan;

impl StatePlan {
    /// Returns the hook with its local templates inline.
    pub fn to_effective_hook(&self) -> Hook {
        let mut hook = Hook::clone(&self.hook);
        for template in &mut hook.templates {
            if let TemplateText::File(path) = &template.text
                && let Ok(text) = fs::read_to_string(self.directory.join(path))
            {
                template.text = TemplateText::Inline(text);
            }
        }
        hook
    }
}
