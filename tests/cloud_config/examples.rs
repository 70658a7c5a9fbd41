//! The example documents in `cloud-config/` are valid.

use std::fs;
use std::path::Path;

use oxetcd_testing::process::isolated;

use crate::credentials::etcdctl;

#[test]
fn all_examples_are_valid() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("cloud-config");
    let readme = fs::read_to_string(folder.join("README.md")).expect("text");
    let filled = tempfile::tempdir().expect("a folder");
    let (secret, file) = (etcdctl(&["secret", "new"]), filled.path().join("secret"));
    fs::write(&file, &secret).expect("a file");
    let token = etcdctl(&[
        "token",
        "new",
        "--role",
        "a",
        "--secret-file",
        &file.to_string_lossy(),
    ]);
    let mut seen = 0;
    for entry in fs::read_dir(&folder).expect("a folder") {
        let path = entry.expect("an entry").path();
        let name = path
            .file_name()
            .expect("a name")
            .to_string_lossy()
            .into_owned();
        if !name.ends_with(".yaml") {
            continue;
        }
        seen += 1;
        assert!(
            readme.contains(&format!("`{name}`")),
            "README.md does not name {name}"
        );
        let line = readme
            .lines()
            .find_map(|line| line.strip_prefix("etcd-cloudinit --validate "));
        let documented = line.expect("a command").replace("one-machine.yaml", &name);
        let text = fs::read_to_string(&path).expect("text");
        let text = text.replace("@SECRET@", &secret).replace("@TOKEN@", &token);
        fs::write(filled.path().join(&name), &text).expect("a file");
        assert!(
            !text.contains("\ncoreos:"),
            "cloud-init's schema refuses {name}"
        );
        let needs_cloud_init = text.contains("\npackages:");
        let whole = (!needs_cloud_init).then(|| format!("--from-file {name}"));
        for options in whole.into_iter().chain([documented]) {
            let mut program = isolated(env!("CARGO_BIN_EXE_etcd-cloudinit"));
            program
                .current_dir(filled.path())
                .arg("--validate")
                .args(options.split(' '));
            let output = program.output().expect("the program runs");
            assert!(output.status.success(), "{output:?}");
        }
    }
    assert!(seen >= 7);
}
