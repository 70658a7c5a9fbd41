//! The settings that etcd's drop-in gets beyond the options of the document.

use crate::case::Host;
use crate::command_line::case;
use crate::edits::{apply, read};
use crate::waiting::DROP_IN;

fn to_drop_in(sections: &str) -> String {
    let host = Host::new(&case(""));
    apply(&host, &format!("#cloud-config\ncoreos: {{{sections}}}"));
    read(&host, DROP_IN)
}

#[test]
fn only_a_drop_in_of_etcd_turns_the_v2_api_on() {
    for (unit, line, is_on) in [
        ("etcd", "", true),
        ("etcd2", "", true),
        ("app", "", false),
        ("etcd", "ExecStart=/usr/bin/etcd --enable-v2=false", false),
    ] {
        let content = format!("[Service]\nEnvironmentFile=/a\n{line}");
        let text = to_drop_in(&format!(
            "etcd2: {{name: a}}, units: [{{name: {unit}.service, drop-ins: [{{name: a.conf, content: {content:?}}}]}}]"
        ));
        assert_eq!(text.contains("ETCD_ENABLE_V2=true"), is_on, "{unit} {line}");
    }
}

#[test]
fn etcd_is_part_of_its_data_mount() {
    let text = to_drop_in("etcd: {data-dir: /srv/etcd}");
    assert!(
        text.contains("\nPartOf=srv.mount srv-etcd.mount\n"),
        "{text}"
    );
}
