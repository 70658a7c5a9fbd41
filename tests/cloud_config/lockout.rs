//! SSH keys for an account that shares its home with another.

use std::fs;
use std::os::unix::fs::MetadataExt;

use crate::case::Host;
use crate::command_line::{case, run, stderr_of};
use crate::edits::{read, write};

const KEYS: &str = "/root/.ssh/authorized_keys";

/// Returns a host on which the user who runs the tests is `admin`, and owns the home `/root`.
fn share_home() -> Host {
    let host = Host::new(&case(""));
    write(&host, KEYS, "ssh-ed25519 OLD\n");

    let own = fs::metadata(host.path(KEYS)).expect("a file").uid();
    let other = own + 11;
    let accounts = format!(
        "admin:x:{own}:0::/root:/bin/sh\ntoor:x:{own}:0::/root:/bin/sh\n\
         operator:x:{other}:0::/root/:/bin/sh\ncore:x:{other}:0::/home/core:/bin/sh\n"
    );
    write(&host, "/etc/passwd", &accounts);
    host
}

fn to_document(user: &str) -> String {
    format!("#cloud-config\nusers: [{{{user}, ssh_authorized_keys: [ssh-ed25519 NEW]}}]\n")
}

#[test]
fn keys_for_the_home_of_another_account_are_refused() {
    for user in ["name: operator", "name: new, homedir: /root"] {
        for options in [&[][..], &["--dry-run"]] {
            let host = share_home();
            let output = run(&host, &to_document(user), options);

            let said = stderr_of(&output);
            assert_eq!(output.status.code(), Some(1), "{said}");
            assert!(said.contains("is the home of admin"), "{said}");
            assert_eq!(output.stdout, b"");
            assert_eq!(read(&host, KEYS), "ssh-ed25519 OLD\n");
        }
    }
}

#[test]
fn a_boot_applies_the_rest_of_such_a_document() {
    let host = share_home();
    let document = to_document("name: operator") + "write_files: [{path: /etc/note, content: x}]\n";
    write(&host, "/var/lib/cloud/instance/user-data.txt", &document);

    let output = host.run(&case(""), &[], &["--from-cloud-init"]);
    assert_eq!(output.status.code(), Some(3), "{output:?}");
    assert_eq!(read(&host, "/etc/note"), "x");
    assert_eq!(read(&host, KEYS), "ssh-ed25519 OLD\n");
}

#[test]
fn keys_that_lock_nobody_out_are_added() {
    // `admin` owns the directory `/home/core` too, which is not its home.
    for (user, file) in [
        ("name: admin", KEYS),
        ("name: toor", KEYS),
        ("name: core", "/home/core/.ssh/authorized_keys"),
    ] {
        let host = share_home();
        let output = run(&host, &to_document(user), &[]);
        assert!(output.status.success(), "{output:?}");
        assert!(read(&host, file).ends_with("ssh-ed25519 NEW\n"));
    }
}
