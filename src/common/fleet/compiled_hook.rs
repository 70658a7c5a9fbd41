//! The rule for which services of a site have an announcer. Members need it too, and do not link the parser of hooks.

use serde_json::Value;

/// The setting below `site` that names a service's first unit. A host announces the service exactly if it has this setting.
pub const UNIT_SETTING: &str = "unit";

/// Returns whether any host announces the service with this compiled hook.
fn has_announcer(hook: &Value) -> bool {
    let targets = hook["targets"].as_array().into_iter().flatten();
    targets
        .chain([hook])
        .any(|settings| settings["site"][UNIT_SETTING].is_string())
}

/// Returns whether any host announces the service with this stored hook. Invalid JSON has no announcer.
pub fn text_has_announcer(hook: &str) -> bool {
    serde_json::from_str(hook).is_ok_and(|hook| has_announcer(&hook))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_unit_of_any_target_gives_an_announcer() {
        let with_unit = json!({"site": {"unit": "web.service"}});
        assert!(has_announcer(&with_unit));
        assert!(has_announcer(
            &json!({"site": {}, "targets": [{}, with_unit]})
        ));
        assert!(!has_announcer(&json!({"site": {}, "targets": [{}]})));
    }
}
