//! `-` as a path, ignored arguments, and the tips for users of the v3 API.

use std::path::Path;

use oxetcd_testing::process::isolated;

use crate::cluster::Cluster;
use crate::etcdctl::expect;

/// Runs a script in the folder of `cluster`, and checks its exit status. Returns stdout and stderr.
#[track_caller]
fn run(cluster: &Cluster, script: &str, code: i32) -> (String, String) {
    let programs = Path::new(env!("CARGO_BIN_EXE_etcdctl")).with_file_name("");
    let output = isolated("bash")
        .args(["-eo", "pipefail", "-c", script])
        .current_dir(cluster.directory())
        .env("PATH", format!("{}:/usr/bin:/bin", programs.display()))
        .env("ETCDCTL_PEERS", cluster.members[0].client.to_string())
        .output()
        .expect("bash starts");

    let [stdout, stderr] =
        [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    assert_eq!(output.status.code(), Some(code), "{script}: {stderr}");
    assert!(!cluster.directory().join("-").exists(), "{script}");
    (stdout, stderr)
}

#[test]
fn a_backup_goes_through_pipes() {
    let cluster = Cluster::start(1);
    // The backup must be larger than the buffer of a pipe.
    cluster.members[0].set("/large", &"x".repeat(200_000));

    for (saver, reader, flags) in [
        ("etcdctl", "etcdctl", "--name default"),
        ("etcdctl -o json", "etcdctl v3", ""),
        ("etcdctl v3", "etcdutl", ""),
    ] {
        let save = format!("{saver} snapshot save -");
        let (piped, _) = run(
            &cluster,
            &format!("{save} | tee copy | {reader} snapshot status -"),
            0,
        );
        assert_eq!(
            piped,
            run(&cluster, &format!("{reader} snapshot status copy"), 0).0
        );

        let mut restored = Cluster::prepare(1, &["-name=default", "-enable-v2"]);
        let data = restored.directory().join("m0.etcd");
        let restore = format!(
            "{reader} snapshot restore - {flags} --data-dir {}",
            data.display()
        );
        run(&cluster, &format!("head -c 1000 copy | {restore}"), 1);
        run(&cluster, &format!("{save} | {restore}"), 0);
        restored.members[0].start();
        restored.wait_for(0, |member| member.has("/large"));

        for lost in ["| true", ">/dev/full"] {
            let (_, error) = run(&cluster, &format!("{save} {lost}"), 1);
            assert!(error.contains("cannot write to stdout"), "{error}");
        }
        let (shown, _) = run(&cluster, &format!("script -qec '{save}' /dev/null"), 1);
        assert!(shown.contains("it is a terminal"), "{shown}");
    }
}

#[test]
fn a_dash_is_a_stream_or_an_error() {
    let cluster = Cluster::start(1);
    for (script, part) in [
        ("etcdctl debug -", "==> etcdctl doctor <=="),
        ("etcdctl set /dash -", "-"),
        (
            "etcdctl export - >dump; etcdctl rm /dash; etcdctl rm /formed; etcdctl import - <dump; etcdctl ls",
            "/dash",
        ),
        (
            r#"echo '{"then": [{"action": "get", "key": "/formed"}]}' | etcdctl txn -"#,
            "yes",
        ),
    ] {
        let (stdout, _) = run(&cluster, script, 0);
        assert!(stdout.contains(part), "{script}: {stdout}");
    }

    for script in [
        "etcdctl --config - ls",
        "etcdctl ls -u root --password-file -",
        "ETCDCTL_CA_FILE=- etcdctl ls",
        "etcdctl export --data-dir -",
        "etcdctl snapshot restore dump --data-dir=-",
        "etcdctl token new --role web --secret-file -",
        "etcdctl man -",
        "etcdctl plan -",
        "etcdutl defrag --data-dir -",
        "etcdutl snapshot restore dump --wal-dir -",
    ] {
        let (_, error) = run(&cluster, script, 1);
        assert!(
            error.contains("cannot stand for stdin"),
            "{script}: {error}"
        );
    }
}

#[test]
fn ignored_arguments_are_named_on_stderr() {
    let cluster = Cluster::start(1);
    for (script, stdout, warning) in [
        (
            "etcdctl set /m hello big world",
            "hello\n",
            r#"surplus arguments ignored: "big" "world""#,
        ),
        (
            "etcdctl rm /m /formed",
            "\n",
            r#"surplus arguments ignored: "/formed""#,
        ),
        (
            "etcdctl -o json ls / /b >/dev/null",
            "",
            r#"surplus arguments ignored: "/b""#,
        ),
        (
            "ETCDCTL_DEFAULT_API=3 etcdctl --endpoints $ETCDCTL_PEERS put a b c",
            "OK\n",
            r#"surplus arguments ignored: "c""#,
        ),
        (
            "etcdctl set /m 1 --swap-with-value ''",
            "1\n",
            "the condition --swap-with-value is ignored, because it is empty",
        ),
        (
            "etcdctl rm /m --with-index 0",
            "\n",
            "the condition --with-index is ignored, because it is 0",
        ),
        (
            "etcdctl set /m 2 --ttl 50 -ttl=60",
            "2\n",
            "--ttl takes one value, so all but the last are ignored",
        ),
    ] {
        let expected = (stdout.to_owned(), format!("warning: {warning}\n"));
        assert_eq!(run(&cluster, script, 0), expected, "{script}");
    }

    let (_, quiet) = run(
        &cluster,
        "etcdctl -o json -o simple set --ttl 5 --ttl 5 -- /m --ttl=6",
        0,
    );
    assert_eq!(quiet, "");
    let (_, error) = run(&cluster, "etcdctl -o json get /missing surplus", 4);
    serde_json::from_str::<serde_json::Value>(&error).expect("only JSON");
}

#[test]
fn no_tip_sends_a_user_of_v3_to_the_v2_keys() {
    for (variable, line, tip) in [
        ("ETCDCTL_API", "put a b", "tip: use 'etcdctl v3 put'"),
        ("ETCDCTL_API", "delete a", "'etcdctl v3 del'"),
        (
            "ETCDCTL_API",
            "list",
            "'etcdctl v3 get --prefix --keys-only'",
        ),
        ("ETCDCTL_API", "gett a", "'v3 get'"),
        ("ETCDCTL_API", "sett a b", "'v3 put'"),
        ("ETCDCTL_DEFAULT_API", "write a b", "'etcdctl put'"),
    ] {
        let text = expect(&[(variable, "3")], line, 1, tip).replace("'etcdctl ", "'");
        for command in ["'set'", "'setdir'", "'get'", "'rm'", "'ls'"] {
            assert!(!text.contains(command), "{line}: {text}");
        }
    }
}
