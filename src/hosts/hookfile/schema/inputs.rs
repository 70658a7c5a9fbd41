//! Extracts the hook settings that a host reports to the cluster for `etcdctl diff` and `etcdctl
//! apply`. Those commands need the settings to render a template whose text is stored in a key.
//!
//! This module does no I/O.

use oxetcd_fleet::report::inputs::{CopySource, StoredTemplate, TemplateInputs};

use super::file::Hook;
use super::path_item::{PathItem, PathKind};
use super::template::{Syntax, TemplateText};

impl Hook {
    /// Returns the settings that a client such as `etcdctl diff` needs to render the hook's
    /// templates, or `None` if the hook has neither templates nor copies.
    pub fn to_template_inputs(&self) -> Option<TemplateInputs> {
        let copies = Vec::from_iter(self.paths.iter().filter_map(PathItem::to_copy_source));
        if self.templates.is_empty() && copies.is_empty() {
            return None;
        }

        let mut templates = Vec::new();
        for template in &self.templates {
            if let TemplateText::Key(key) = &template.text {
                templates.push(StoredTemplate {
                    key: key.clone(),
                    is_ansible: template.syntax == Syntax::Ansible,
                });
            }
        }

        let keys = [&self.key].into_iter().chain(&self.more_keys);
        let vars = self.files.vars.iter().map(|key| key.as_str().to_owned());
        Some(TemplateInputs {
            api: self.api,
            keys: keys.cloned().collect(),
            is_recursive: self.recursive,
            vars: vars.collect(),
            is_strict: self.is_strict(),
            templates,
            has_environment: !self.environment.is_empty(),
            copies,
        })
    }
}

impl PathItem {
    pub fn to_copy_source(&self) -> Option<CopySource> {
        Some(CopySource {
            key: self.source()?.to_owned(),
            is_directory: matches!(self.kind, PathKind::CopyDir(_)),
        })
    }
}
