//! Reads the JSON of a hook that a site has compiled. Members do not link the parser of hooks.

/// Returns whether the compiled hook of a site's service names a unit for any host. Such a host announces the service.
pub(crate) fn has_unit(hook: &str) -> bool {
    let hook: serde_json::Value = serde_json::from_str(hook).unwrap_or_default();
    let targets = hook["targets"].as_array().into_iter().flatten();
    targets
        .chain([&hook])
        .any(|settings| settings["site"]["unit"].is_string())
}
