//! Files as users save them, and files that are too large.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use oxetcd_testing::process::isolated;

use crate::cluster::Cluster;

pub const ETCD: &str = env!("CARGO_BIN_EXE_etcd");
pub const ETCDCTL: &str = env!("CARGO_BIN_EXE_etcdctl");

/// Runs a command. Returns its exit status, and stdout followed by stderr.
pub fn run(command: &mut Command) -> (i32, String) {
    let output = command.output().expect("the program is installed");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    (output.status.code().unwrap_or(-1), text)
}

/// Runs a program with 256 MB of memory and 10 s of CPU time, in a directory with the private file `f`.
/// The limit ends a runaway. On a slow processor, the unoptimized programs need about 2 s for the largest files.
fn run_with_file(program: &str, arguments: &str, content: impl AsRef<[u8]>) -> (i32, String) {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("f");
    fs::write(&path, content).expect("written");
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).expect("private");
    let script = format!("ulimit -d 250000 && ulimit -t 10 && exec \"$0\" {arguments}");
    run(isolated("sh")
        .args(["-c", &script, program])
        .current_dir(&directory))
}

fn print_config(content: impl AsRef<[u8]>) -> (i32, String) {
    run_with_file(ETCD, "-config f -print-config", content)
}

/// Returns the ways in which editors save `text`.
pub fn variants(text: &str) -> [Vec<u8>; 5] {
    let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    [
        text.trim_end().into(),
        format!("\u{feff}{text}").into(),
        windows.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        windows.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        windows.into(),
    ]
}

#[test]
fn a_configuration_reads_the_same_however_it_is_saved() {
    let clean = print_config("peers = ['10.0.0.1:7001']\ndata_dir = '/srv/é#$x'\nname = 'a'\n");
    assert_eq!(clean.0, 0, "{clean:?}");
    for text in [
        "peers = '10.0.0.1:7001' # one\ndata_dir = '/srv/é#$x'\nname = 'a'\n",
        "ETCD_PEERS=\"10.0.0.1:7001\" # \"one\"\nexport\tETCD_DATA_DIR='/srv/é#$x'\nETCD_NAME=a # it's $HOST\n",
    ] {
        for variant in variants(text) {
            assert_eq!(print_config(variant), clean);
        }
    }
}

#[test]
fn variables_may_have_the_comments_and_continued_lines_of_systemd() {
    let clean = print_config(
        "\nETCD_PEERS=a:1,b:2,c:3\n\n\nETCD_NAME=ab\n\nETCD_DATA_DIR=/d\nsnapshot_count = 7\n",
    );
    assert_eq!(clean.0, 0, "{clean:?}");
    let text = " ; it's ETCD_NAME=x\nETCD_PEERS=\"a:1,\\\n  b:2, \\\n  c:3\"\nETCD_NAME=a\\\nb\nETCD_DATA_DIR=/d # C:\\\nsnapshot_count = 7\n";
    for variant in variants(text) {
        assert_eq!(print_config(variant), clean);
    }
    let (status, said) = print_config("; a comment\rETCD_NAME=a\r");
    assert!(status == 78 && said.contains("CR alone"), "{said}");
}

#[test]
fn an_ambiguous_variable_is_refused_with_its_line() {
    for (value, problem) in [
        (r#""a","b""#, "follows the closing quote"),
        (r#""a" ETCD_ADDR="b:1""#, "follows the closing quote"),
        ("a ETCD_ADDR=b:1", "another variable"),
        ("\"a", "quote is missing"),
        ("a\"", "plain quotes"),
        ("“a”", "plain quotes"),
        ("$HOSTNAME", "not expanded"),
        ("\"n-$(hostname)\"", "not expanded"),
        ("`hostname`", "not expanded"),
        ("a\\b", "backslash"),
        ("a\\\nETCD_ADDR=b:1", "backslash"),
        ("a\\\n#b\\\nc", "backslash"),
        ("'a\\\nb'", "quote is missing"),
    ] {
        let (status, text) = print_config(format!("\nETCD_NAME={value}\n"));
        assert!(
            status == 78 && text.contains("f:2:") && text.contains(problem),
            "{value}: {text}"
        );
    }
    assert!(
        print_config(b"\nname = '\xe9'")
            .1
            .contains("line 2 is not valid UTF-8")
    );
}

#[test]
fn a_list_of_peers_may_have_comments() {
    let check = |content: &[u8]| run_with_file(ETCD, "-check -peers-file f", content);
    for variant in variants("10.0.0.1:7001, # first\n# none\n10.0.0.2:7001\n") {
        assert_eq!(check(&variant), (0, String::new()));
    }
    assert!(check(b"a:1\nb\n").1.contains("(line 2)"));
    assert!(check(b"# a:1\n").1.contains("contains no address"));
}

#[test]
fn a_secret_reads_the_same_however_it_is_saved() {
    for variant in variants(&format!("{} # current\n", "ab".repeat(32))) {
        assert_eq!(
            run_with_file(ETCD, "-check -peer-secret-file f", variant),
            (0, String::new())
        );
    }
}

#[test]
fn transactions_and_passwords_read_the_same_however_they_are_saved() {
    let cluster = Cluster::start(1);
    let etcdctl = |arguments: &str, content: &[u8]| {
        run_with_file(
            ETCDCTL,
            &format!("-C {} {arguments}", cluster.members[0].client),
            content,
        )
    };
    for variant in
        variants("{\"then\":\n[{\"action\": \"set\", \"key\": \"/a\", \"value\": \"é\"}]}\n")
    {
        assert_eq!(etcdctl("txn f", &variant), (0, "é\n".to_owned()));
    }
    assert_eq!(
        etcdctl("user add root <f", "\u{feff}pä #ss\r\n".as_bytes()).0,
        0
    );
    assert_eq!(etcdctl("auth enable", b"").0, 0);
    let list = "-u root --password-file f user list";
    for variant in variants("pä #ss\n  \n") {
        assert_eq!(etcdctl(list, &variant), (0, "root\n".to_owned()));
    }
    assert!(
        etcdctl(list, b"root\nsecret\n")
            .1
            .contains("f:2: unexpected text")
    );
}

#[test]
fn oversize_files_get_a_short_refusal() {
    let lines = |prefix: &str| {
        (0..20_000)
            .map(|n| format!("{prefix}{n}=1\n"))
            .collect::<String>()
    };
    let long = || "x".repeat(1_000_000);
    let config = "-check -config f";
    for (program, arguments, content, problem) in [
        (ETCD, config, lines("k"), "more than 100 unknown"),
        (ETCD, config, lines("ETCD_K"), "more than 100 unknown"),
        (ETCD, config, format!("a = {}", "[".repeat(100_000)), "f:1:"),
        (ETCD, config, format!("a = {}", long()), "in quotes"),
        (ETCD, "-check -peers-file f", long(), "line 1"),
        (
            ETCD,
            "-check -config /dev/zero",
            String::new(),
            "longer than",
        ),
        (ETCD, "-check -peers-file /dev/zero", String::new(), "limit"),
        (
            ETCD,
            config,
            format!("[a]\n{}", lines("k")),
            "unknown options",
        ),
        (
            ETCD,
            "-check -cert-file /dev/zero -key-file f",
            String::new(),
            "limit",
        ),
        (ETCD, "-check -peer-secret-file f", long(), "limit"),
        (ETCDCTL, "--ca-file /dev/zero ls", String::new(), "limit"),
        (ETCDCTL, "txn /dev/zero", String::new(), "limit"),
        (ETCDCTL, "txn </dev/zero", String::new(), "limit"),
        (
            ETCDCTL,
            "-u a --password-file /dev/zero ls",
            String::new(),
            "limit",
        ),
        (ETCDCTL, "-u a ls </dev/zero", String::new(), "limit"),
    ] {
        // Never the member of the host that runs the tests.
        let endpoint = if program == ETCDCTL {
            "-C unix:///nonexistent"
        } else {
            ""
        };
        let (status, text) = run_with_file(program, &format!("{endpoint} {arguments}"), content);
        assert!(
            status > 0 && text.len() < 500 && text.contains(problem),
            "{arguments}: {status} {text:.600}"
        );
    }
}
