//! Completes a hook's definition with what only its host knows, for checks that read no local file.

use oxetcd_base::util::user_file;
use oxetcd_hookfile::schema::file::Hook;
use oxetcd_hookfile::schema::template::TemplateText;

use super::state::StatePlan;

impl StatePlan {
    /// Returns the hook with its local templates inline.
    pub fn to_effective_hook(&self) -> Hook {
        let mut hook = Hook::clone(&self.hook);
        for template in &mut hook.templates {
            if let TemplateText::File(path) = &template.text
                && let Ok(bytes) =
                    user_file::read_bytes(&self.directory.join(path), user_file::SIZE_MAX)
                && let Ok(text) = user_file::decode(bytes)
            {
                template.text = TemplateText::Inline(text);
            }
        }
        hook
    }
}
