//! `tests/README.md` describes each folder of the tests.

use std::fs;

use crate::report;
use crate::source::{relative, root};

#[test]
fn each_folder_of_the_tests_has_a_row_in_their_readme() {
    let readme = fs::read_to_string(root().join("tests/README.md")).expect("a README");

    let mut complaints = Vec::new();
    for entry in fs::read_dir(root().join("tests")).expect("a folder") {
        let path = entry.expect("an entry").path();
        let folder = relative(&path);
        let name = folder.trim_start_matches("tests/");

        let is_cache = name.starts_with(['.', '_']);
        if path.is_dir() && !is_cache && !readme.contains(&format!("\n| `{name}/`")) {
            complaints.push(format!("tests/README.md has no row for {folder}"));
        }
    }
    report(&complaints);
}
