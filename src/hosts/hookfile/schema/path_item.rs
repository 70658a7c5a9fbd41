//! The schema of `files` in a hook's file: templates, copies, directories, links and absent paths.
//! This module does no I/O.

use std::path::{Path, PathBuf};

use oxetcd_base::api::is_clean;
use oxetcd_base::yaml::node::Node;
use oxetcd_template::watched::subject::Subject;

use super::field::{self, Expected, as_name, expected, require};
use super::keys::{TEMPLATE_ITEM_KEYS, names};
use super::template::{self, Check, Template, optional};
use crate::path_claims::{Nesting, PathClaims};

const TEMPLATE_SOURCES: [&str; 3] = ["source", "inline", "source-key"];

/// The description of a valid item, for error messages.
const ITEM: &str = "`dest` and one of `source`, `inline`, `source-key`, `copy`, `copy-dir`, `directory`, `link` and `absent`";

/// The longest target of a symbolic link that Linux accepts.
const LINK_BYTES_MAX: usize = 4095;

/// An item of `files` other than a template.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PathItem {
    pub kind: PathKind,
    pub dest: PathBuf,
    /// The permissions of the path. For `copy-dir`, those of each file.
    pub mode: Option<u32>,
    pub owner: Option<String>,
    pub check: Option<Check>,
    pub check_dir: Option<PathBuf>,
    pub creates_dirs: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PathKind {
    /// A file with the bytes of this watched key.
    Copy(String),
    /// A directory with one file for each key below this watched prefix.
    CopyDir(String),
    Directory,
    /// A symbolic link to this target.
    Link(PathBuf),
    Absent,
}

impl PathItem {
    /// Returns the key of a `copy`, or the prefix of a `copy-dir`.
    pub fn source(&self) -> Option<&str> {
        match &self.kind {
            PathKind::Copy(key) | PathKind::CopyDir(key) => Some(key),
            PathKind::Directory | PathKind::Link(_) | PathKind::Absent => None,
        }
    }
}

/// The syntax of one kind of item.
struct Form {
    /// The setting that selects the kind.
    name: &'static str,
    options: &'static [&'static str],
    /// The description of the valid settings, for error messages.
    what: &'static str,
    read: fn(&Node, &[Subject]) -> Result<PathKind, Expected>,
}

const FORMS: &[Form] = &[
    Form {
        name: "copy",
        options: &["mode", "owner", "check", "check-dir", "create-dirs"],
        what: "`copy` with `dest`, and perhaps `mode`, `owner`, `check`, `check-dir` and `create-dirs`",
        read: |node, subjects| watched_key(node, subjects).map(PathKind::Copy),
    },
    Form {
        name: "copy-dir",
        options: &["mode", "owner", "create-dirs"],
        what: "`copy-dir` with `dest`, and perhaps `mode`, `owner` and `create-dirs` (the hook's own `check` covers all files)",
        read: copied_prefix,
    },
    Form {
        name: "directory",
        options: &["mode", "owner", "create-dirs"],
        what: "`directory` with `dest`, and perhaps `mode`, `owner` and `create-dirs`",
        read: |node, _| require_true(node).map(|()| PathKind::Directory),
    },
    Form {
        name: "link",
        options: &["create-dirs"],
        what: "`link` with `dest`, and perhaps `create-dirs` (the mode and the owner of its target apply)",
        read: |node, _| link_target(node).map(PathKind::Link),
    },
    Form {
        name: "absent",
        options: &[],
        what: "`absent` with `dest` only",
        read: |node, _| require_true(node).map(|()| PathKind::Absent),
    },
];

/// Returns the YAML mappings of a hook's templates, in the order of `Hook::templates`.
pub(crate) fn list_template_nodes(hook: &Node) -> impl Iterator<Item = &Node> {
    list_item_nodes(hook).filter(|item| is_template(item))
}

/// Returns the YAML mapping of the item that has this position in `Hook::list_dests`.
pub fn find_item_node(hook: &Node, index: usize) -> Option<&Node> {
    let paths = list_item_nodes(hook).filter(|item| !is_template(item));
    list_template_nodes(hook).chain(paths).nth(index)
}

/// Returns the YAML mappings of all items in a hook's `templates` and `files`.
pub(super) fn list_item_nodes(hook: &Node) -> impl Iterator<Item = &Node> {
    let lists = hook.get("templates").into_iter().chain(hook.get("files"));
    lists.flat_map(Node::children)
}

fn is_template(item: &Node) -> bool {
    TEMPLATE_SOURCES.iter().any(|name| item.get(name).is_some())
}

/// Parses a hook's `files` setting. Appends its templates to `templates`, and returns the other items.
pub(super) fn files(
    node: &Node,
    subjects: &[Subject],
    templates: &mut Vec<Template>,
) -> Result<Vec<PathItem>, Expected> {
    let nodes = field::list(node, "a list of files")?;

    let mut places = PathClaims::default();
    for template in &*templates {
        places.add(&template.dest, Nesting::Nothing, ());
    }

    let mut items: Vec<PathItem> = Vec::new();
    for node in nodes {
        if let Some(form) = find_form(node)? {
            let item = path_item(node, form, subjects)?;
            add_place(&mut places, node, &item.dest, to_nesting(&item.kind))?;
            items.push(item);
        } else {
            let mut template = template::template(node)?;
            template::resolve_key(&mut template, node, subjects)?;
            add_place(&mut places, node, &template.dest, Nesting::Nothing)?;
            templates.push(template);
        }
    }
    Ok(items)
}

/// Returns the syntax of an item, or `None` for a template.
fn find_form(node: &Node) -> Result<Option<&'static Form>, Expected> {
    if !node.is_map() {
        return expected(ITEM, node);
    }

    let mut forms = FORMS.iter().filter(|form| node.get(form.name).is_some());
    match (forms.next(), is_template(node) || forms.next().is_some()) {
        (Some(form), true) => Err(Expected::inside(form.name, node, ITEM, "more than one")),
        (None, false) => {
            // Name a misspelled setting such as `copy_dir`, if there is one.
            template::check_names(node, &names(TEMPLATE_ITEM_KEYS), ITEM)?;
            Err(Expected::inside("dest", node, ITEM, "none of them"))
        }
        (form, _) => Ok(form),
    }
}

fn path_item(node: &Node, form: &Form, subjects: &[Subject]) -> Result<PathItem, Expected> {
    let mut known = vec!["dest", form.name];
    known.extend(form.options);
    template::check_names(node, &known, form.what)?;

    let value = node.get(form.name).unwrap_or(node);
    let kind = (form.read)(value, subjects).map_err(|error| Expected {
        below: Some(form.name.to_owned()),
        ..error
    })?;

    let dest = match kind {
        PathKind::CopyDir(_) | PathKind::Directory => optional(node, "dest", template::check_dir)?,
        PathKind::Copy(_) | PathKind::Link(_) | PathKind::Absent => {
            optional(node, "dest", template::dest_path)?
        }
    };
    let dest = dest.ok_or_else(|| Expected::inside("dest", node, form.what, "no `dest`"))?;

    if let PathKind::Link(target) = &kind
        && dest
            .parent()
            .is_some_and(|parent| parent.join(target) == dest)
    {
        let what = "the path to which the link at `dest` points";
        return Err(Expected::inside("link", value, what, "the link itself"));
    }

    Ok(PathItem {
        kind,
        dest: dest.components().collect(),
        mode: optional(node, "mode", template::mode)?,
        owner: optional(node, "owner", template::owner)?,
        check: optional(node, "check", template::check)?,
        check_dir: optional(node, "check-dir", template::check_dir)?,
        creates_dirs: optional(node, "create-dirs", field::boolean)?.unwrap_or(false),
    })
}

pub fn to_nesting(kind: &PathKind) -> Nesting {
    match kind {
        PathKind::Directory | PathKind::CopyDir(_) => Nesting::Anything,
        PathKind::Absent => Nesting::Absence,
        PathKind::Copy(_) | PathKind::Link(_) => Nesting::Nothing,
    }
}

/// Adds the destination of the item at `node` to `places`, unless it contradicts one of those.
fn add_place(
    places: &mut PathClaims<()>,
    node: &Node,
    dest: &Path,
    nesting: Nesting,
) -> Result<(), Expected> {
    let Some(conflict) = places.add(dest, nesting, ()).into_iter().next() else {
        return Ok(());
    };

    let node = node.get("dest").unwrap_or(node);
    let ((outer, ()), (inner, ())) = (conflict.outer, conflict.inner);
    if outer == inner {
        let what = "a path of its own for each item";
        let found = format!("{} twice", dest.display());
        return Err(Expected::inside("dest", node, what, &found));
    }

    let what = "no path below one of the hook's files, links or absent paths";
    let found = format!("{} below {}", inner.display(), outer.display());
    Err(Expected::inside("dest", node, what, &found))
}

fn watched_key(node: &Node, subjects: &[Subject]) -> Result<String, Expected> {
    const WHAT: &str =
        "a key such as /config/app/logo.png, without //, . or .. in it and without a placeholder";

    let key = as_name(node)
        .map(|key| key.trim_end_matches('/'))
        .filter(|key| {
            let has_placeholder = key.contains("{{") || key.contains("${");
            is_clean(key) && !key.contains(char::is_control) && !has_placeholder
        });
    let key = require(key, WHAT, node)?;
    require(
        template::find_watched(key, subjects),
        template::WATCHED,
        node,
    )
}

fn copied_prefix(node: &Node, subjects: &[Subject]) -> Result<PathKind, Expected> {
    if subjects.iter().any(|subject| !subject.recursive) {
        return expected(
            "a prefix that the hook watches, so no `recursive: false`",
            node,
        );
    }
    watched_key(node, subjects).map(PathKind::CopyDir)
}

fn require_true(node: &Node) -> Result<(), Expected> {
    if field::boolean(node) == Ok(true) {
        return Ok(());
    }
    expected("true (the path belongs in `dest`)", node)
}

fn link_target(node: &Node) -> Result<PathBuf, Expected> {
    const WHAT: &str = "the path to which the link points, without a template";
    let target = as_name(node).filter(|target| {
        target.len() <= LINK_BYTES_MAX
            && !target.contains(char::is_control)
            && !template::has_template(target)
    });
    require(target, WHAT, node).map(PathBuf::from)
}

#[cfg(test)]
mod tests {
    use crate::schema::file::parse;

    #[test]
    fn renaming_templates_to_files_is_no_edit() {
        let [old, new] = ["templates", "files"].map(|name| {
            let text = format!("key: /c\n{name}: [{{dest: /a, source-key: c/a}}]");
            parse(&text).expect("a hook").to_identity()
        });
        assert_eq!(old, new);
    }

    #[test]
    fn senseless_settings_are_refused() {
        for (settings, words) in [
            ("files: []", "`prune: true`"),
            ("files: [{dest: /a}]", "none of them"),
            ("files: [{dest: /a, copy_dir: /c}]", "`files.copy_dir`"),
            (
                "files: [{dest: /a, copy: /c/a, inline: x}]",
                "more than one",
            ),
            ("files: [{dest: /a, copy: /d}]", "that the hook watches"),
            ("files: [{dest: /a, copy: /c/_a}]", "begins with _"),
            ("files: [{dest: /a, copy: '/c/${host}'}]", "placeholder"),
            (
                "files: [{dest: /a, link: b, mode: '0600'}]",
                "the key `mode`",
            ),
            ("files: [{dest: /a, link: a}]", "the link itself"),
            ("files: [{dest: /a, absent: false}]", "expected true"),
            (
                "files: [{dest: /a/, directory: true}, {dest: /a, inline: x}]",
                "twice",
            ),
            (
                "files: [{dest: /a/b, inline: x}, {dest: /a, link: /e}]",
                "/a/b below /a",
            ),
            (
                "files: [{dest: /a, link: /e}, {dest: /a.b, inline: x}, {dest: /a/b/c, inline: x}]",
                "/a/b/c below /a",
            ),
            (
                "files: [{dest: /a/b, absent: true}, {dest: /a/c, inline: x}, {dest: /a.b, inline: x}, {dest: /a, absent: true}]",
                "/a/c below /a",
            ),
            (
                "recursive: false, files: [{dest: /a, copy-dir: /c}]",
                "recursive",
            ),
            (
                "templates: [{dest: /a, copy: /c}]",
                "rename `templates` to `files`",
            ),
            ("once: true, command: x, prune: true", "`files`"),
            ("once: true, command: x, min-healthy: 2", "`rollout`"),
        ] {
            let problems = parse(&format!("{{key: /c, {settings}}}")).expect_err(settings);
            assert!(problems[0].to_string().contains(words), "{}", problems[0]);
        }
    }
}
