//! The symbolic links in a service's `files/`. With `keep-links`, hosts get them as links, and nothing reads their
//! targets. Without it, hosts get the content of their targets.

use std::path::{Component, Path};

use oxetcd_base::yaml::scalar::parse_bool;

use crate::checks::Check;
use crate::diagnostic::findings::Findings;
use crate::load::sources::{SourceLink, Sources};
use crate::settings::Kind;
use crate::settings::document::Document;

const SETTING: &str = "keep-links";

/// The remedy for a link that is meant for the host.
pub(crate) const ADVICE: &str =
    "to keep the links in files/ as links, set `keep-links: true` in service.yaml";

/// Returns the service whose `files/` contains the site's file `path`.
pub(crate) fn find_service(path: &str) -> Option<&str> {
    let (service, rest) = path.strip_prefix("services/")?.split_once('/')?;
    rest.starts_with("files/").then_some(service)
}

/// Returns whether a service keeps its links. It leaves the mistakes of service.yaml to the compiler.
pub(crate) fn are_kept(sources: &Sources, service: &str) -> bool {
    let file = format!("services/{service}/service.yaml");
    let document = Document::read_part(sources, &file, &[SETTING]);
    let value = document
        .as_ref()
        .and_then(|document| document.root.get(SETTING)?.scalar());
    value.and_then(parse_bool) == Some(true)
}

/// Refuses a variable in the setting, because the links are read before any variable is known.
pub(crate) fn check_setting(document: &Document, findings: &mut Findings) {
    if let Some(node) = document.root.get(SETTING)
        && document.is_template(node)
    {
        document.check_literal("`keep-links`", node, Kind::Boolean, findings);
    }
}

impl SourceLink {
    /// Checks the link that is the site's `file`, and has the path `name` below `files/`.
    pub(crate) fn check(&self, file: &str, name: &str, findings: &mut Findings) {
        if self.is_kept {
            if let Some(fault) = self.find_fault(name) {
                findings.error(file, 1, fault);
            }
            return;
        }

        let has_target_in_tree = !self.target.starts_with('/') && !self.leaves_tree(name);
        if has_target_in_tree && !self.is_for_template(name) {
            let message = format!("hosts get a copy of this link's target; {ADVICE}");
            findings.report(Check::CopiedLink, file, 1, message);
        }
    }

    /// Returns why the link would not work on a host.
    fn find_fault(&self, name: &str) -> Option<&'static str> {
        let dest = Path::new("/").join(name);

        if Kind::Link.normalize(&self.target, true).is_none() {
            Some(
                "the link's target has a variable, a control character or bytes that are not UTF-8; \
                 for a variable, use `link` below `files` in service.yaml",
            )
        } else if dest.with_file_name("").join(&self.target) == dest {
            Some("the link points to itself; correct its target")
        } else if self.is_for_template(name) {
            Some(
                "`keep-links` keeps this link, and hosts have no templates; remove .j2 from its name and its target, \
                 or replace it with a copy of the template",
            )
        } else if self.leaves_tree(name) {
            Some(
                "`keep-links` keeps this link, but its target is outside files/, which mirrors /; \
                 replace it with a copy of that file, or give it the absolute path on the host",
            )
        } else {
            None
        }
    }

    fn is_for_template(&self, name: &str) -> bool {
        name.ends_with(".j2") || self.target.ends_with(".j2")
    }

    /// Returns whether the target begins with enough `..` to lead out of `files/`.
    fn leaves_tree(&self, name: &str) -> bool {
        let steps = Path::new(&self.target).components();
        let steps_up = steps
            .skip_while(|step| *step == Component::CurDir)
            .take_while(|step| *step == Component::ParentDir);
        steps_up.count() > name.matches('/').count()
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use serde_json::{Value, json};

    use crate::{Compiled, Diagnostic, compile, load};

    const KEEP: &str = "keep-links: true\n";

    /// Compiles a service with the file /etc/app/real and one link beside it.
    fn compile_link(settings: &str, name: &str, target: &str) -> Result<Compiled, Vec<Diagnostic>> {
        let root = tempfile::tempdir().expect("a directory");
        let site = "name: a\nmembers: {h1: 10.0.0.1}\ngroups: {g: {hosts: [h2], services: [app]}}";
        let directory = root.path().join("services/app/files/etc/app");

        fs::create_dir_all(&directory).expect("created");
        for (file, text) in [
            ("site.yaml", site),
            ("private", "hunter2"),
            ("services/app/service.yaml", settings),
            ("services/app/files/etc/app/real", "text"),
        ] {
            fs::write(root.path().join(file), text).expect("written");
        }
        symlink(target, directory.join(name)).expect("linked");
        compile(&load(&root.path().join("site.yaml"))?)
    }

    #[test]
    fn a_kept_link_compiles_to_a_link_whatever_its_target_is() {
        for target in [
            "real",
            ".",
            "../../usr/lib/missing",
            "/etc/passwd",
            "/dev/null",
            "a b/",
            "yes",
        ] {
            let compiled = compile_link(KEEP, "link", target).expect(target);
            let hook: Value =
                serde_json::from_slice(&compiled.keys["/sites/a/hooks/app"]).expect("JSON");

            assert_eq!(
                hook["files"][0],
                json!({"dest": "/etc/app/link", "link": target, "create-dirs": true})
            );
            assert!(compiled.keys.keys().all(|key| !key.ends_with("link")));
            assert_eq!(compiled.warnings, []);
        }
    }

    #[test]
    fn a_link_that_cannot_work_gets_its_remedy() {
        let with_mode = "keep-links: true\nfiles: {/etc/app/link: {mode: '0600'}}";
        for (settings, name, target, part) in [
            ("", "link", "/etc/app/real", "`keep-links: true`"),
            ("keep-links: false", "link", "gone", "`keep-links: true`"),
            ("keep-links: '{{ 1 > 0 }}'", "link", "real", "true or false"),
            (with_mode, "link", "real", "no `mode`"),
            (KEEP, "link", "./link", "itself"),
            (KEEP, "link", "/etc/app/link", "itself"),
            (KEEP, "link", "{{ version }}", "use `link`"),
            (KEEP, "link", "real.j2", "remove .j2"),
            (KEEP, "link.j2", "real", "remove .j2"),
            (KEEP, "link", "../../../../../private", "outside files/"),
        ] {
            let errors = compile_link(settings, name, target).expect_err(part);
            let has_remedy = |error: &Diagnostic| error.is_error() && error.message.contains(part);
            assert!(errors.iter().any(has_remedy), "{errors:?}");
        }
    }

    #[test]
    fn a_followed_link_gets_a_warning_if_hosts_also_get_its_target() {
        for (target, content, warnings) in [
            ("real", "text", 1),
            ("../../../../../private", "hunter2", 0),
        ] {
            let compiled = compile_link("", "link", target).expect(target);
            let mut keys = compiled.keys.iter();
            let (_, value) = keys.find(|(key, _)| key.ends_with("link")).expect("a key");

            assert_eq!(String::from_utf8_lossy(value), content);
            assert_eq!(compiled.warnings.len(), warnings);
        }
    }
}
