use super::Resource;

proptest::proptest! {
    /// No template makes the translation panic, and the hook's file is always valid.
    #[test]
    fn any_template_is_translated(text in "(\\{\\{[-a-z .$|()\"/=:]{0,12}\\}\\}|[ a\n\t{%#}\"']{0,5}){0,8}") {
        let resource = Resource::parse("template = {src = 'a', dest = '/a'}", "").expect("a resource");
        let (hook, _) = resource.to_hook(&text, oxetcd_base::api::Api::V2);
        proptest::prop_assert!(oxetcd_hookfile::schema::file::parse(&hook).is_ok(), "{hook}");
    }
}
