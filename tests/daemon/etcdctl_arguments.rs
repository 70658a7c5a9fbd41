//! `-` as a path, input that would have no effect, endless input, and the tips for users of the v3 API.

use std::path::Path;

use oxetcd_testing::process::isolated;

use crate::cluster::Cluster;
use crate::etcdctl::expect;

/// Runs a script in the folder of `cluster`, and checks its exit status. Returns stdout and stderr.
#[track_caller]
pub fn run(cluster: &Cluster, script: &str, code: i32) -> (String, String) {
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
fn input_that_would_have_no_effect_is_refused() {
    let cluster = Cluster::start(1);
    run(&cluster, "etcdctl set /m old; etcdctl v3 put m old", 0);

    let as_etcd = "ETCDCTL_DEFAULT_API=3 etcdctl --endpoints $ETCDCTL_PEERS";
    let two_conditions = r#"printf 'value("m") = "old" && value("n") = "1"\n\nput m new\n\n\n'"#;
    for (script, code, part) in [
        ("etcdctl set /m Maintenance at noon", 1, "put quotes around"),
        ("etcdctl update /m new er", 1, "'er'"),
        ("etcdctl rm /m /formed", 1, "'/formed'"),
        ("etcdctl ls / /b", 1, "'/b'"),
        ("etcdctl config set syncInterval 1 2", 1, "'2'"),
        (&format!("{as_etcd} put m new er"), 128, "'er'"),
        (
            "etcdctl set /m new --swap-with-value ''",
            1,
            "must not be empty",
        ),
        (
            "etcdctl set /m new --swap-with-index 0x0",
            1,
            "must not be 0",
        ),
        ("etcdctl rm /m --with-value=", 1, "must not be empty"),
        ("etcdctl rm /m --with-index 0", 1, "must not be 0"),
        (
            "etcdctl rm /m --with-value other --with-value old",
            1,
            "multiple times",
        ),
        (
            &format!("{two_conditions} | etcdctl v3 txn"),
            1,
            "invalid comparison",
        ),
    ] {
        let (stdout, error) = run(&cluster, script, code);
        assert!(
            stdout.is_empty() && error.contains(part),
            "{script}: {error}"
        );
    }
    let (values, _) = run(&cluster, "etcdctl get /m; etcdctl v3 get m", 0);
    assert_eq!(values, "old\nm\nold\n");

    let repeated = "etcdctl -o json -o simple set --ttl 50 --ttl 50 -- /m --ttl=6";
    assert_eq!(
        run(&cluster, repeated, 0),
        ("--ttl=6\n".into(), String::new())
    );
    let (_, error) = run(&cluster, "etcdctl -o json get /m surplus", 1);
    serde_json::from_str::<serde_json::Value>(&error).expect("only JSON");
}

#[test]
fn a_value_with_a_dash_is_refused_with_a_tip_that_works() {
    let cluster = Cluster::start(1);
    for (write, read) in [("set", "get"), ("v3 put", "v3 get --print-value-only")] {
        for value in ["-1", "-march=native", "-O2", "-update", "-h00000000"] {
            let (_, error) = run(
                &cluster,
                &format!("etcdctl {write} /k {value} -m why <<<input"),
                1,
            );
            assert!(
                error.contains("and move all options before the '--'"),
                "{error}"
            );

            let (_, error) = run(
                &cluster,
                &format!("etcdctl {write} /k -- {value} -m why"),
                1,
            );
            assert!(
                error.contains("tip: move all options before the '--'"),
                "{error}"
            );

            run(
                &cluster,
                &format!("etcdctl {write} /k -m why -- {value}"),
                0,
            );
            let (stored, _) = run(&cluster, &format!("etcdctl {read} /k"), 0);
            assert_eq!(stored, format!("{value}\n"));
        }
        run(&cluster, &format!("etcdctl {write} /k value -mwhy"), 1);
    }
}

#[test]
fn endless_input_is_refused_with_its_limit() {
    let cluster = Cluster::start(1);
    for (script, limit) in [
        ("etcdctl set /k </dev/zero", "64 MiB"),
        ("etcdctl mk --secret /k </dev/zero", "64 MiB"),
        ("etcdctl v3 put k </dev/zero", "64 MiB"),
        ("etcdctl v3 txn </dev/zero", "64 MiB"),
        (
            r#"etcdctl v3 txn < <(yes 'mod("k") = "1"')"#,
            "100000 lines",
        ),
        (
            "etcdctl v3 user add u --interactive=false </dev/zero",
            "16384 bytes",
        ),
        ("etcdctl snapshot status - </dev/zero", "500 MiB"),
        ("etcdutl snapshot restore /dev/zero", "500 MiB"),
        ("etcdctl import </dev/zero", "500 MiB"),
    ] {
        let (_, error) = run(&cluster, &format!("ulimit -v 1000000; {script}"), 1);
        assert!(
            error.contains(&format!("the limit of {limit}")),
            "{script}: {error}"
        );
    }
}

#[test]
fn no_tip_sends_a_user_of_v3_to_the_v2_keys() {
    for (variable, line, tip) in [
        ("ETCDCTL_API", "delete a", "'etcdctl del'"),
        ("ETCDCTL_API", "list", "'etcdctl get --prefix --keys-only'"),
        ("ETCDCTL_API", "gett a", "'get'"),
        ("ETCDCTL_API", "sett a b", "'put'"),
        ("ETCDCTL_DEFAULT_API", "write a b", "'etcdctl put'"),
    ] {
        let text = expect(&[(variable, "3")], line, 1, tip).replace("'etcdctl ", "'");
        for command in ["'set'", "'setdir'", "'rm'", "'ls'", "'ge'"] {
            assert!(!text.contains(command), "{line}: {text}");
        }
    }
}
