//! The console: a page for browsers that shows both keyspaces, the cluster and its hosts.
//!
//! The page is in the program and loads nothing from elsewhere. It uses the API of the member that served it, like
//! any other client, and has no rights of its own. Values of the tree are text to it, never markup: the policy below
//! refuses scripts and styles that are not among these files, and the browser functions that parse markup.

use std::hash::{DefaultHasher, Hash, Hasher};

/// The content security policy of the page.
pub(crate) const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; \
     img-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
     require-trusted-types-for 'script'; trusted-types 'none'";

/// A file of the console.
#[derive(Debug)]
pub(crate) struct File {
    name: &'static str,
    /// Its content type.
    pub content_type: &'static str,
    /// Its content.
    pub text: &'static str,
}

const HTML: &str = "text/html; charset=utf-8";
const CSS: &str = "text/css; charset=utf-8";
const JAVASCRIPT: &str = "text/javascript; charset=utf-8";
const SVG: &str = "image/svg+xml";

/// A row of [`FILES`].
macro_rules! file {
    ($name:literal, $content_type:expr) => {
        File {
            name: $name,
            content_type: $content_type,
            text: include_str!($name),
        }
    };
}

static FILES: &[File] = &[
    file!("index.html", HTML),
    file!("style.css", CSS),
    file!("icon.svg", SVG),
    file!("main.js", JAVASCRIPT),
    file!("api.js", JAVASCRIPT),
    file!("changes.js", JAVASCRIPT),
    file!("cluster.js", JAVASCRIPT),
    file!("connection.js", JAVASCRIPT),
    file!("dialogs.js", JAVASCRIPT),
    file!("outcome.js", JAVASCRIPT),
    file!("dom.js", JAVASCRIPT),
    file!("drafts.js", JAVASCRIPT),
    file!("edit.js", JAVASCRIPT),
    file!("history.js", JAVASCRIPT),
    file!("key.js", JAVASCRIPT),
    file!("listing.js", JAVASCRIPT),
    file!("live.js", JAVASCRIPT),
    file!("paths.js", JAVASCRIPT),
    file!("plot.js", JAVASCRIPT),
    file!("problems.js", JAVASCRIPT),
    file!("recorded.js", JAVASCRIPT),
    file!("relay.js", JAVASCRIPT),
    file!("rows.js", JAVASCRIPT),
    file!("secrets.js", JAVASCRIPT),
    file!("value.js", JAVASCRIPT),
    file!("change/api.js", JAVASCRIPT),
    file!("change/events.js", JAVASCRIPT),
    file!("change/hooks.js", JAVASCRIPT),
    file!("change/page.js", JAVASCRIPT),
    file!("change/progress.js", JAVASCRIPT),
    file!("change/values.js", JAVASCRIPT),
    file!("hosts/api.js", JAVASCRIPT),
    file!("hosts/changes.js", JAVASCRIPT),
    file!("hosts/elements.js", JAVASCRIPT),
    file!("hosts/lists.js", JAVASCRIPT),
    file!("hosts/log.js", JAVASCRIPT),
    file!("hosts/names.js", JAVASCRIPT),
    file!("hosts/panel.js", JAVASCRIPT),
    file!("hosts/rollouts.js", JAVASCRIPT),
    file!("hosts/services.js", JAVASCRIPT),
    file!("hosts/steps.js", JAVASCRIPT),
    file!("hosts/view.js", JAVASCRIPT),
    file!("hosts/waits.js", JAVASCRIPT),
    file!("v3/api.js", JAVASCRIPT),
    file!("v3/bytes.js", JAVASCRIPT),
    file!("v3/edit.js", JAVASCRIPT),
    file!("v3/elements.js", JAVASCRIPT),
    file!("v3/history.js", JAVASCRIPT),
    file!("v3/keys.js", JAVASCRIPT),
    file!("v3/listing.js", JAVASCRIPT),
    file!("v3/live.js", JAVASCRIPT),
    file!("v3/panel.js", JAVASCRIPT),
    file!("v3/place.js", JAVASCRIPT),
    file!("v3/view.js", JAVASCRIPT),
];

impl File {
    /// The file with this name; the empty name is the page itself.
    pub(crate) fn find(name: &str) -> Option<&'static Self> {
        let name = if name.is_empty() { "index.html" } else { name };
        FILES.iter().find(|file| file.name == name)
    }

    /// The entity tag of its content, with its quotes.
    pub(crate) fn entity_tag(&self) -> String {
        let mut hasher = DefaultHasher::new();
        self.text.hash(&mut hasher);
        format!("\"{:016x}\"", hasher.finish())
    }
}

/// Whether a client with this `Accept` header prefers a page for people: it names `text/html`, and no other type
/// with a higher weight. `*/*` alone, which most programs send, does not name it.
pub(crate) fn prefers_html(accept: &str) -> bool {
    let (mut html, mut other) = (0.0, 0.0_f32);
    for range in accept.split(',') {
        let mut parts = range.split(';').map(str::trim);
        let name = parts.next().unwrap_or_default();
        let weight = parts
            .find_map(|part| part.strip_prefix("q="))
            .map_or(1.0, |weight| weight.parse().unwrap_or(0.0));
        if name.eq_ignore_ascii_case("text/html") {
            html = weight;
        } else {
            other = other.max(weight);
        }
    }
    html > 0.0 && html >= other
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn browsers_prefer_html_and_programs_do_not() {
        for (accept, html) in [
            (
                "text/html,application/xhtml+xml,application/xml;q=0.9,image/webp,*/*;q=0.8",
                true,
            ),
            ("text/html", true),
            ("Text/HTML; q=0.5, */*;q=0.1", true),
            ("*/*", false),
            ("", false),
            ("application/json", false),
            ("application/json, text/html;q=0.9", false),
            ("text/html;q=0", false),
            ("text/html;q=many", false),
        ] {
            assert_eq!(prefers_html(accept), html, "{accept}");
        }
    }

    #[test]
    fn every_file_is_served_and_loads_only_its_own() {
        let page = File::find("").expect("the page");
        assert_eq!(page.content_type, HTML);
        assert_eq!(File::find("mod.rs").map(|file| file.name), None);
        for file in FILES {
            // `src="x.js"`, `href="x.css"`, `from './x.js'`: each names a file of the table.
            let folder = file.name.trim_end_matches(|character| character != '/');
            for (before, after, folder) in [
                ("src=\"", '"', ""),
                ("href=\"", '"', ""),
                ("from './", '\'', folder),
                ("from '../", '\'', ""),
            ] {
                for rest in file.text.split(before).skip(1) {
                    let name = rest.split(after).next().unwrap_or_default();
                    let found =
                        name.starts_with('#') || File::find(&format!("{folder}{name}")).is_some();
                    assert!(found, "{}: {name}", file.name);
                }
            }
            for foreign in [
                "innerHTML",
                "outerHTML",
                "insertAdjacentHTML",
                " style=",
                "eval(",
            ] {
                assert!(!file.text.contains(foreign), "{}: {foreign}", file.name);
            }
        }
    }

    #[test]
    fn entity_tags_follow_the_content() {
        let tags: Vec<String> = FILES.iter().map(File::entity_tag).collect();
        let mut different = tags.clone();
        different.sort();
        different.dedup();
        assert_eq!(different.len(), tags.len());
        assert!(tags.iter().all(|tag| tag.len() == 18), "{tags:?}");
    }
}
