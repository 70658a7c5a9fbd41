//! The values that `etcdctl` prints, and the keys that the first `apply` of a file may remove.

use crate::cluster::{Cluster, QUICK_ELECTIONS};
use crate::etcdctl_arguments::run;

#[test]
fn get_prints_an_old_value_only_on_request() {
    let mut cluster = Cluster::start_with(3, &[QUICK_ELECTIONS]);
    cluster.wait_for(0, |member| member.try_set("/primary", "n1"));
    cluster.wait_for(0, |member| member.has("/primary"));
    cluster.members[1].kill();
    cluster.members[2].kill();

    assert_eq!(run(&cluster, "etcdctl get --local /primary", 0).0, "n1\n");
    let (stdout, error) = run(&cluster, "etcdctl get /primary", 4);
    assert!(
        stdout.is_empty() && error.contains("get --local"),
        "{stdout}{error}"
    );
}

#[test]
fn bytes_that_are_not_utf_8_are_kept() {
    let cluster = Cluster::start(1);
    let first = "$(etcdctl -o extended get /formed | sed -n 's/^Modified-Index: //p')";
    for (script, expected) in [
        (r"printf 'caf\xe9' | etcdctl set /d/k", r"caf\351$"),
        ("etcdctl get /d/k", r"caf\351$"),
        ("etcdctl get --local /d/k", r"caf\351$"),
        ("etcdctl ls --values /d", r"/d/k\tcaf\351$"),
        (
            &format!("etcdctl watch /d/k --after-index {first}"),
            r"caf\351$",
        ),
        (
            r#"echo '{"then": [{"action": "get", "key": "/d/k"}]}' | etcdctl txn"#,
            r"caf\351$",
        ),
        (
            r#"etcdctl -o json get /d/k | grep -o '"value[^,]*'"#,
            r#""valueBase64":"Y2Fm6Q=="$"#,
        ),
        (
            r"etcdctl -o extended set /d/k $'\xff' | grep -a PrevNode",
            r"PrevNode.Value: caf\351$",
        ),
        (
            &format!("etcdctl watch /d/k --after-index {first} --exit-after 2"),
            "caf\\351$\n\\377$",
        ),
    ] {
        let (stdout, _) = run(&cluster, &format!("{script} | LC_ALL=C sed -n l"), 0);
        assert_eq!(stdout.trim_end(), expected, "{script}");
    }
}

#[test]
fn a_listing_or_a_write_does_not_print_a_secret() {
    let cluster = Cluster::start(1);
    let setup = "echo '{secret: true, keys: {/tls: {key: hunter2}}}' | etcdctl apply -
                 echo hunter2 | etcdctl set --secret app/password
                 etcdctl set /tlsx public";
    run(&cluster, setup, 0);

    let transaction =
        r#"echo '{"then": [{"action": "set", "key": "/tls/key", "value": "hunter2"}]}'"#;
    for flags in ["", "-o extended", "-o json", "--debug"] {
        for (script, code) in [
            ("etcdctl $flags ls --recursive --values /", 0),
            ("etcdctl $flags ls --values /app/password", 0),
            ("printf hunter2 | etcdctl $flags set tls//key", 0),
            ("etcdctl $flags update /app/password hunter2", 0),
            ("etcdctl $flags mk /tls/new hunter2", 0),
            ("etcdctl $flags rm /tls/new", 0),
            (
                "etcdctl mk /tls/new hunter2; etcdctl $flags rmdir /tls/new",
                0,
            ),
            ("etcdctl $flags set /tls/key x --swap-with-value wrong", 4),
            (&format!("{transaction} | etcdctl $flags txn"), 0),
        ] {
            let (stdout, stderr) = run(&cluster, &format!("flags='{flags}'; {script}"), code);
            let printed = stdout + &stderr;
            assert!(!printed.contains("hunter2"), "{flags}: {script}: {printed}");
        }
    }

    let (listing, _) = run(&cluster, "etcdctl ls --recursive --values /", 0);
    assert!(
        listing.contains("/tls/key\t***\n/tlsx\tpublic\n"),
        "{listing}"
    );
    for script in [
        "etcdctl get /tls/key",
        "etcdctl watch /tls/key --after-index 1",
        "etcdctl export",
        r#"echo '{"then": [{"action": "get", "key": "/tls/key"}]}' | etcdctl txn"#,
    ] {
        assert!(run(&cluster, script, 0).0.contains("hunter2"), "{script}");
    }
}

#[test]
fn a_user_who_may_only_write_a_secret_is_not_shown_it() {
    let cluster = Cluster::start(1);
    let setup = "echo '{secret: true, keys: {/sec: {db: old}}}' | etcdctl apply -
                 etcdctl role add writer
                 etcdctl role grant writer --path /sec/db --write
                 etcdctl user add writer:pw
                 etcdctl user grant writer --roles writer
                 etcdctl user add root:pw
                 etcdctl auth enable";
    run(&cluster, setup, 0);

    let (stdout, _) = run(
        &cluster,
        "printf hunter2 | etcdctl -u writer:pw set /sec/db",
        0,
    );
    assert!(!stdout.contains("hunter2"), "{stdout}");
    let (stored, _) = run(&cluster, "etcdctl -u root:pw get /sec/db", 0);
    assert_eq!(stored, "hunter2\n");
}

#[test]
fn a_secret_that_the_history_would_show_is_not_written() {
    let cluster = Cluster::start(1);
    // A key with other keys below it cannot be marked.
    run(
        &cluster,
        "echo '{api: v3, keys: {/c: {db/host: h}}}' | etcdctl apply -",
        0,
    );

    let (_, error) = run(&cluster, "echo hunter2 | etcdctl v3 put --secret /c/db", 4);
    assert!(error.contains("cannot be marked as secret"), "{error}");
    assert_eq!(run(&cluster, "etcdctl v3 get /c/db", 0).0, "");
}

#[test]
fn the_first_apply_of_a_file_removes_no_key() {
    let cluster = Cluster::start(1);
    for (api, put, get) in [
        ("v2", "set", "get"),
        ("v3", "v3 put", "v3 get --print-value-only"),
    ] {
        let apply = |file: &str, keys: &str, flags: &str, code| {
            let script = format!(
                "echo '{{api: {api}, keys: {keys}}}' >{file}; etcdctl apply {file} {flags}"
            );
            run(&cluster, &script, code).1
        };
        let read = |key: &str| run(&cluster, &format!("etcdctl {get} {key} || true"), 0).0;

        run(&cluster, &format!("etcdctl {put} /c/theirs 1"), 0);
        let error = apply("a.yaml", "{/c: {mine: 2}}", "", 4);
        assert!(
            error.contains("/c/theirs") && error.contains("--take-over"),
            "{error}"
        );
        assert_eq!([read("/c/theirs"), read("/c/mine")], ["1\n", ""]);

        // An apply that changes nothing makes the file the owner too.
        apply("a.yaml", "{/c: {theirs: 1}}", "", 0);
        apply("a.yaml", "{/c: {mine: 2}}", "", 0);
        assert_eq!([read("/c/theirs"), read("/c/mine")], ["", "2\n"]);

        apply("b.yaml", "{/c: {other: 3}}", "", 4);
        assert_eq!(read("/c/mine"), "2\n");
        apply("b.yaml", "{/c: {other: 3}}", "--take-over", 0);
        assert_eq!([read("/c/mine"), read("/c/other")], ["", "3\n"]);
    }
}
