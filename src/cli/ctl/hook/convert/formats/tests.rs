use super::Resource;

proptest::proptest! {
    /// No template makes the translation panic, and the hook's file is always valid.
    #[test]
    fn any_template_is_translated(text in "(\\{\\{[-a-z .$|()\"/=:]{0,12}\\}\\}|[ a\n\t{%#}\"']{0,5}){0,8}") {
        let resource = Resource::parse("template = {src = 'a', dest = '/a'}", "", None).expect("a resource");
        let (hook, _) = resource.to_hook(&text, oxetcd_base::api::Api::V2);
        proptest::prop_assert!(oxetcd_hookfile::schema::file::parse(&hook).is_ok(), "{hook}");
    }
}

/// Returns the hook for a resource with these further lines, and its errors.
fn convert(lines: &str, global_prefix: &str) -> (String, String) {
    let text = format!("[template]\nsrc = 'a'\ndest = '/etc/a'\nkeys = ['/db']\n{lines}");
    let resource = Resource::parse(&text, global_prefix, None).expect(&text);
    let (hook, remarks) = resource.to_hook("text", oxetcd_base::api::Api::V3);
    let errors = remarks.into_iter().filter(|remark| remark.is_error);
    (hook, errors.map(|remark| remark.text).collect())
}

#[test]
fn the_settings_of_the_fork_are_carried_over() {
    for (lines, expected) in [
        ("owner = 'shop'", "    owner: \"shop\"\n"),
        ("group = 'adm'", "    owner: \":adm\"\n"),
        (
            "owner = 'shop'\nuid = 7\ngroup = 'adm'",
            "    owner: \"7:adm\"\n",
        ),
        (
            "reload_cmd = 'cp {{ .dest }} /srv/'",
            "command: \"cp /etc/a /srv/\"\n",
        ),
        (
            "reload_cmd = 'docker ps --format {{.ID}}'",
            "--format {{.ID}}\"\n",
        ),
        ("prefix = '/'", "key: /prod/db\n"),
    ] {
        let (hook, errors) = convert(lines, "/prod");
        assert!(
            hook.contains(expected) && errors.is_empty(),
            "{hook}{errors}"
        );
    }
}

#[test]
fn a_setting_on_which_confd_and_its_fork_disagree_is_an_error() {
    for (lines, expected) in [
        (
            "prefix = 'shop'",
            "reads /prod, and abtreece/confd reads /prod/shop;",
        ),
        ("[backend]\nbackend = 'vault'", "[backend]"),
        ("output_format = 'json'", "`output_format`"),
        ("reload_cmd = 'cp {{.src}} /srv/'", "`reload_cmd`"),
        ("reload_cmd = 'cp {{.dest | print}} /srv/'", "`reload_cmd`"),
        (
            "reload_cmd = 'docker ps --format {{`{{.ID}}`}}'",
            "`reload_cmd`",
        ),
    ] {
        let (hook, errors) = convert(lines, "/prod");
        assert!(errors.contains(expected), "{errors}");
        assert!(hook.contains("convert_by_hand"), "{hook}");
    }
}
