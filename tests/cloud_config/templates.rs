//! The check of the templates in a document.

use crate::case::Host;
use crate::command_line::{case, run, stderr_of};

/// Documents with `@` in place of a template, and the line that a finding names.
const PLACES: [(&str, usize); 5] = [
    (
        "coreos:\n  hooks: [{name: a, key: /a, templates: [{dest: /d, inline: '@'}]}]",
        3,
    ),
    (
        "coreos:\n  hooks: [{name: a, key: /a, templates: [{dest: /c, source-key: /a/t}, {dest: /d, source: t.j2}]}]\n\
         write_files: [{path: /etc/etcd/hooks.d/t.j2, content: '@'}]",
        4,
    ),
    (
        "write_files:\n- path: /etc/etcd/hooks.d/a.yaml\n  content: |\n    key: /a\n    templates: [{dest: /d, inline: '@'}]",
        3,
    ),
    (
        "write_files:\n- {path: /etc/etcd/hooks.d/a.yaml, content: '{key: /a, templates: [{dest: /d, source: /srv/t}]}'}\n\
         - {path: /srv/t, content: '@'}",
        4,
    ),
    (
        "write_files:\n- path: /etc/credstore/etcd.cloud-config\n  permissions: '0600'\n  content: |\n    #cloud-config\n    \
         coreos:\n      hooks: [{name: a, key: /a, templates: [{dest: /d, inline: '@'}]}]",
        8,
    ),
];

#[test]
fn a_template_that_can_never_render_fails_validation_but_is_applied() {
    for (document, line) in PLACES {
        for (template, cause) in [
            ("{{ gett(\"/a\") }}", "gett"),
            ("{{ 1 | uper }}", "uper"),
            ("{% for %}", ":1: "),
        ] {
            let host = Host::new(&case(""));
            let text = format!("#cloud-config\n{}\n", document.replace('@', template));
            let finding = format!("input:{line}: warning: hook a can never render: ");

            for options in [&["--validate"][..], &["--validate", "--sections=coreos"]] {
                let output = run(&host, &text, options);
                let said = String::from_utf8_lossy(&output.stdout);
                assert_eq!(output.status.code(), Some(1), "{text}");
                assert!(said.contains(&finding) && said.contains(cause), "{said}");
            }

            let output = run(&host, &text, &[]);
            assert!(
                output.status.success() && stderr_of(&output).contains(&finding),
                "{output:?}"
            );
            assert!(host.path("/etc/etcd/hooks.d/a.yaml").exists());
        }
    }
}

#[test]
fn a_template_that_depends_on_the_host_is_valid() {
    let host = Host::new(&case(""));
    let documents = PLACES.map(|(document, _)| {
        document.replace('@', "{{ get(\"/a\") }} {{ env(\"A\") }} {{ host.name }}")
    });
    let on_host = "coreos: {hooks: [{name: a, key: /a, templates: [{dest: /d, source: /srv/t}]}]}";

    for document in documents.iter().map(String::as_str).chain([on_host]) {
        let output = run(
            &host,
            &format!("#cloud-config\n{document}\n"),
            &["--validate"],
        );
        assert!(output.status.success(), "{output:?}");
    }
}
