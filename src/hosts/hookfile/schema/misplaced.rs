//! Finds files that are meant as hooks, but that no hook service reads, because of their name or place.

use std::fs;
use std::path::{Path, PathBuf};

use oxetcd_base::util::user_file;

use super::file;
use super::locations::{SEPARATE_DIRECTORY, SHARED_DIRECTORY};

/// The only extension with which a file is read as a hook.
pub(super) const EXTENSION: &str = ".yaml";

/// The extensions with which people set a file aside. So does any extension after `.yaml`.
const SET_ASIDE: [&str; 7] = ["bak", "disabled", "example", "off", "old", "orig", "sample"];

/// Returns a warning for each such file in the hook directory, and in the directories directly below it.
pub fn list_inside(directory: &Path) -> Vec<String> {
    let mut warnings = Vec::new();
    for path in list_visible(directory) {
        if path.is_dir() {
            warnings.extend(warn_of_other_directory(&path, directory));
        } else if let Some(reason) = find_wrong_name(&path) {
            warnings.push(describe(&path, reason));
        }
    }
    warnings
}

/// Returns a warning for each hook in the parent of the hook directory, in a sibling such as `hooks`, and in
/// the usual directory if the separate one has taken its place.
pub fn list_beside(directory: &Path) -> Vec<String> {
    let Some(parent) = directory.parent() else {
        return Vec::new();
    };

    let mut warnings = warn_of_other_directory(parent, directory);
    if parent == Path::new(SEPARATE_DIRECTORY) {
        let usual = Path::new(SHARED_DIRECTORY).join("hooks.d");
        warnings.extend(warn_of_other_directory(&usual, directory));
    }

    for sibling in list_visible(parent) {
        let is_alias = sibling.canonicalize().ok() == directory.canonicalize().ok();
        if to_name(&sibling).starts_with("hook") && !is_alias {
            warnings.extend(warn_of_other_directory(&sibling, directory));
        }
    }
    warnings
}

/// Warns of the hooks in `other`, except those of which `directory` has a link or a copy.
fn warn_of_other_directory(other: &Path, directory: &Path) -> Vec<String> {
    let installed = Vec::from_iter(
        list_visible(directory)
            .into_iter()
            .filter_map(|path| open_text(&path)),
    );
    let reason = format!("it must be directly in {}", directory.display());

    let mut warnings = Vec::new();
    for path in list_visible(other) {
        if has_yaml_extension(&to_name(&path))
            && let Some(text) = open_text(&path)
            && file::parse(&text).is_ok()
            && !installed.contains(&text)
        {
            warnings.push(describe(&path, &reason));
        }
    }
    warnings
}

/// Returns why the file at `path` is not read, if it is meant as a hook and not, for example, as a template.
fn find_wrong_name(path: &Path) -> Option<&'static str> {
    let name = to_name(path);
    let has_right_name = path.to_string_lossy().ends_with(EXTENSION);
    if has_right_name || is_set_aside(&name) {
        return None;
    }

    let text = open_text(path)?;
    if name.ends_with(".toml") && text.contains("[template]") {
        return Some("it is a resource of confd; see etcdctl hook convert");
    }

    // A YAML file is meant as a hook even if it has errors, unless it is clearly something else.
    let may_be_hook = text.trim().is_empty() || text.lines().any(|line| line.starts_with("key:"));
    let is_hook = has_yaml_extension(&name) && may_be_hook || file::parse(&text).is_ok();
    is_hook.then_some("the name must end in .yaml")
}

pub(super) fn has_yaml_extension(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    name.ends_with(".yml") || name.ends_with(EXTENSION)
}

fn is_set_aside(name: &str) -> bool {
    let Some((stem, extension)) = name.rsplit_once('.') else {
        return name.ends_with('~');
    };

    // Editors on Windows append `.txt` without showing it.
    let follows_yaml = stem.contains(EXTENSION) || stem.contains(".yml");
    let is_appended = follows_yaml && !matches!(extension, "txt" | "yml");
    is_appended || SET_ASIDE.contains(&extension) || name.ends_with(['~', '#'])
}

fn open_text(path: &Path) -> Option<String> {
    // Check the file type first, because opening a named pipe would block.
    if !path.is_file() {
        return None;
    }

    let file = fs::File::open(path).ok()?;
    let bytes = user_file::read_bytes_from(file, user_file::SIZE_MAX);
    bytes.and_then(user_file::decode).ok()
}

fn describe(path: &Path, reason: &str) -> String {
    format!("{} is not read as a hook: {reason}", path.display())
}

fn list_visible(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let mut paths = Vec::from_iter(entries.map(|entry| entry.path()));
    paths.retain(|path| !to_name(path).starts_with('.'));
    paths.sort();
    paths
}

fn to_name(path: &Path) -> String {
    let name = path.file_name().unwrap_or_default();
    name.to_string_lossy().to_ascii_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_files_that_are_meant_as_hooks_are_named() {
        const HOOK: &str = "key: /a\nreload: a\n";
        const INSTALLED: &str = "key: /b\nreload: b\n";

        for (name, text, is_named) in [
            ("hooks.d/a.yml", HOOK, true),
            ("hooks.d/a.yml", "key: /a\nrelaod: a\n", true),
            ("hooks.d/a.YAML", HOOK, true),
            ("hooks.d/a", HOOK, true),
            ("hooks.d/a.conf", HOOK, true),
            ("hooks.d/a.yaml ", HOOK, true),
            ("hooks.d/a.yaml.txt", HOOK, true),
            ("hooks.d/a.json", r#"{"key": "/a", "reload": "a"}"#, true),
            ("hooks.d/a.toml", "[template]\nsrc = \"a\"\n", true),
            ("hooks.d/web/a.yaml", HOOK, true),
            ("hooks/a.yaml", HOOK, true),
            ("hook.d/a.yaml", HOOK, true),
            ("a.yaml", HOOK, true),
            ("hooks.d/a.yaml", HOOK, false),
            ("hooks.d/a.yaml.off", HOOK, false),
            ("hooks.d/a.yaml.dpkg-old", HOOK, false),
            ("hooks.d/a.yaml~", HOOK, false),
            ("hooks.d/a.disabled", HOOK, false),
            ("hooks.d/.a.yml", HOOK, false),
            ("hooks.d/prometheus.yml", "scrape_configs: []\n", false),
            ("hooks.d/templates/a.yaml", "port: 1\n", false),
            ("hooks-available/b.yaml", INSTALLED, false),
            ("backup/a.yaml", HOOK, false),
        ] {
            let parent = tempfile::tempdir().expect("a directory");
            for (name, text) in [("hooks.d/b.yaml", INSTALLED), (name, text)] {
                let path = parent.path().join(name);
                fs::create_dir_all(path.parent().expect("a parent")).expect("a directory");
                fs::write(path, text).expect("a file");
            }

            let directory = parent.path().join("hooks.d");
            let warnings = [list_inside(&directory), list_beside(&directory)].concat();
            assert_eq!(
                warnings.len(),
                usize::from(is_named),
                "{name}: {warnings:?}"
            );
        }
    }
}
