//! A small document that expands to a huge one is refused, and the message names the limit.

use std::io::Write;

use base64::prelude::{BASE64_STANDARD, Engine};
use flate2::Compression;
use flate2::write::GzEncoder;

use crate::case::Host;
use crate::command_line::{case, run, stderr_of};

/// Returns a document with `count` items that each have 15 MiB, through an alias.
fn to_packed_files(count: usize) -> String {
    let mut packer = GzEncoder::new(Vec::new(), Compression::default());
    packer.write_all(&vec![b'a'; 15 << 20]).expect("memory");
    let packed = BASE64_STANDARD.encode(packer.finish().expect("memory"));

    let mut text = format!(
        "#cloud-config\nwrite_files:\n- {{path: /f, encoding: gz+b64, content: &a {packed}}}\n"
    );
    for index in 1..count {
        text += &format!("- {{path: /f{index}, encoding: gz+b64, content: *a}}\n");
    }
    text
}

#[test]
fn a_document_that_expands_beyond_its_limit_is_refused() {
    let appends =
        (0..200).map(|index| format!("- {{path: /f, append: true, content: a{index}}}\n"));
    let names = format!(
        "#cloud-config\nhostname: {}\ncoreos: {{etcd: {{addr: '{}'}}}}",
        "a".repeat(250),
        "%H".repeat(400_000)
    );

    for (document, limit) in [
        (to_packed_files(300), "limit of 64 MiB"),
        (
            to_packed_files(1) + &appends.collect::<String>(),
            "limit of 64 MiB",
        ),
        (names, "limit of 1 MiB"),
        (
            format!("#cloud-config\nusers: {}", "a,".repeat(400_000)),
            "limit of 10000 values",
        ),
        (
            format!(
                "#cloud-config\ncoreos: {{units: [{}]}}",
                "{},".repeat(5_001)
            ),
            "limit of 5000 items",
        ),
    ] {
        let host = Host::new(&case(""));
        let output = run(&host, &document, &[]);
        assert_eq!(output.status.code(), Some(1), "{limit}");
        assert_eq!(stderr_of(&output).matches(limit).count(), 1, "{output:?}");
        assert!(!host.path("/f").exists());
    }
}

#[test]
fn the_files_that_cloud_init_writes_do_not_stop_a_boot() {
    let host = Host::new(&case(""));
    let document = to_packed_files(300) + "coreos: {etcd: {name: a}}";
    let output = run(&host, &document, &["--sections=coreos"]);
    assert!(output.status.success(), "{output:?}");
    assert!(host.path(crate::waiting::DROP_IN).exists());
}
