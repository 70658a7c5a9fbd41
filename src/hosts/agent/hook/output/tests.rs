//! Tests of replacing files.

use std::os::unix::fs::PermissionsExt;

use super::*;

fn rendered(dest: &Path, content: &str) -> Rendered {
    Rendered::new(dest.to_owned(), Content::File(String::from(content).into()))
}

fn names(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).expect("a directory");
    let name = |entry: io::Result<fs::DirEntry>| entry.expect("an entry").file_name();
    let mut names: Vec<String> = entries
        .map(|entry| name(entry).to_string_lossy().into())
        .collect();
    names.sort();
    names
}

#[test]
fn a_file_is_replaced_and_keeps_its_permissions() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("app.conf");
    fs::write(&path, "old").expect("written");
    fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).expect("set");
    let file = rendered(&path, "new");
    assert_eq!(
        find_difference(&file).expect("readable"),
        Some(Difference::Content)
    );
    let new = write_new(&file).expect("written");
    assert_eq!(fs::read_to_string(&path).expect("text"), "old");
    new.install().expect("replaced");
    assert_eq!(fs::read_to_string(&path).expect("text"), "new");
    assert_eq!(
        fs::metadata(&path).expect("it exists").mode() & 0o777,
        0o640
    );
    assert_eq!(find_difference(&file).expect("readable"), None);
    assert_eq!(names(directory.path()), ["app.conf"]);
    let other = Rendered {
        mode: Some(0o600),
        ..file
    };
    assert_eq!(
        find_difference(&other).expect("readable"),
        Some(Difference::Attributes)
    );
}

#[test]
fn a_link_is_replaced_and_not_followed() {
    let directory = tempfile::tempdir().expect("a directory");
    let [link, target] = ["link", "target"].map(|name| directory.path().join(name));
    fs::write(&target, "x").expect("written");
    symlink(&target, &link).expect("linked");
    let file = rendered(&link, "x");
    assert_eq!(
        find_difference(&file).expect("readable"),
        Some(Difference::Content)
    );
    write_new(&file)
        .expect("written")
        .install()
        .expect("replaced");
    assert!(fs::symlink_metadata(&link).expect("it exists").is_file());
}

#[test]
fn a_directory_that_another_user_can_exchange_is_refused() {
    let directory = tempfile::tempdir().expect("a directory");
    let [shared, etc] = ["shared", "etc"].map(|name| directory.path().join(name));
    fs::create_dir(&shared).expect("made");
    fs::create_dir(&etc).expect("made");
    symlink(&etc, shared.join("link")).expect("linked");
    let file = rendered(&shared.join("link/x"), "x");
    drop(write_new(&file).expect("nobody else can change the link"));
    fs::set_permissions(&shared, fs::Permissions::from_mode(0o777)).expect("set");
    let error = write_new(&file).expect_err("anyone can change the link");
    assert!(error.to_string().contains("other than root"), "{error}");
    assert!(find_difference(&file).is_err() && names(&etc).is_empty());
}

#[test]
fn a_copy_has_the_permissions_and_replaces_nothing() {
    let directory = tempfile::tempdir().expect("a directory");
    let [from, to] = ["from", "to"].map(|name| directory.path().join(name));
    fs::write(&from, "x").expect("written");
    fs::set_permissions(&from, fs::Permissions::from_mode(0o640)).expect("set");
    copy(&from, &to).expect("copied");
    assert_eq!(fs::metadata(&to).expect("it exists").mode() & 0o777, 0o640);
    assert!(copy(&from, &to).is_err());
    let [link, other] = ["link", "other"].map(|name| directory.path().join(name));
    symlink(&from, &link).expect("linked");
    assert!(open_file(&link).is_err());
    copy(&link, &other).expect("copied");
    assert_eq!(fs::read_link(&other).expect("a link"), from);
}

#[test]
fn the_signature_changes_with_the_file() {
    let directory = tempfile::tempdir().expect("a directory");
    let paths = [directory.path().join("a")];
    let none = signature(&paths);
    fs::write(&paths[0], "x").expect("written");
    let one = signature(&paths);
    assert_ne!(none, one);
    assert_eq!(one, signature(&paths));
}
