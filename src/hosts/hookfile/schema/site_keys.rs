//! The settings below `site` in the generated hook of a site's service. Each is declared once, with its reader.

use oxetcd_base::yaml::node::Node;
use oxetcd_fleet::compiled_hook::UNIT_SETTING;
use oxetcd_fleet::rollout::AtOnce;
use oxetcd_template::quote::is_name;

use super::field::{self, Expected, Reader, as_integer, as_name, expected, require};
use super::health::{KNOWN_SETTINGS, read_primary};
use super::keys::SCHEMA_MIN;
use super::site_settings::SiteSettings;
use super::template::{check_names, dest_path};

/// A function that checks the value of a setting, and stores it in the site's settings.
type SettingReader = fn(&Node, &mut SiteSettings) -> Result<(), Expected>;

pub(super) struct SiteKey {
    pub(super) name: &'static str,
    /// The first `HOOK_SCHEMA` that has the setting.
    pub(super) schema: u32,
    read: SettingReader,
}

#[rustfmt::skip]
pub(super) const SITE_KEYS: &[SiteKey] = &[
    // `read_settings` compares this one with the hook's key.
    key("name", |_, _| Ok(())),
    key(UNIT_SETTING, |node, site| unit(node).map(|first| site.units.push(first))),
    key("more-units", |node, site| each(node, unit).map(|units| site.units.extend(units))),
    key("reloading-paths", |node, site| each(node, dest_path).map(|paths| site.reloading_paths.extend(paths))),
    key("before-start", |node, site| script(node).map(|text| site.before_start = Some(text))),
    key("after-start", |node, site| script(node).map(|text| site.after_start = Some(text))),
    key("port", |node, site| port(node).map(|number| site.port = Some(number))),
    // `health::read` reads this one, together with the hook's `verify`.
    key("health", |_, _| Ok(())),
    key("primary", |node, site| read_primary(node).map(|check| site.primary = Some(check))),
    key("at-once", |node, site| at_once(node).map(|limit| site.at_once = Some(limit))),
    key("canary-healthy-for", |node, site| field::duration(node).map(|time| site.canary_healthy_for = Some(time))),
    key("backends", |node, site| backends(node).map(|names| site.backends = names)),
    key("packages", |node, site| packages(node).map(|names| site.packages = names)),
    key("overwrite", |node, site| field::boolean(node).map(|flag| site.overwrites = flag)),
];

const fn key(name: &'static str, read: SettingReader) -> SiteKey {
    SiteKey {
        name,
        schema: SCHEMA_MIN,
        read,
    }
}

/// Reads `node`, the value of `site` in a hook that the site `name` stores.
pub(super) fn read_settings(node: &Node, name: &str) -> Result<SiteSettings, Expected> {
    let known = Vec::from_iter(SITE_KEYS.iter().map(|key| key.name));
    check_names(node, &known, KNOWN_SETTINGS)?;
    if node.get("name").and_then(Node::scalar) != Some(name) {
        return expected("the `name` of the site that stores the hook", node);
    }

    let mut settings = SiteSettings {
        name: name.to_owned(),
        ..SiteSettings::default()
    };
    for key in SITE_KEYS {
        if let Some(value) = node.get(key.name) {
            (key.read)(value, &mut settings).map_err(|error| Expected {
                below: Some(key.name.to_owned()),
                ..error
            })?;
        }
    }
    Ok(settings)
}

fn each<T>(list: &Node, read: Reader<T>) -> Result<Vec<T>, Expected> {
    list.children().map(read).collect()
}

fn script(node: &Node) -> Result<String, Expected> {
    require(node.scalar(), "a shell command", node).map(String::from)
}

fn unit(node: &Node) -> Result<String, Expected> {
    require(as_name(node), "the name of a unit", node).map(String::from)
}

fn port(node: &Node) -> Result<u16, Expected> {
    let port = as_integer::<u16>(node).filter(|port| *port > 0);
    require(port, "a port from 1 to 65535", node)
}

fn at_once(node: &Node) -> Result<AtOnce, Expected> {
    let limit = node.scalar().and_then(AtOnce::parse);
    require(limit, "a number or a percentage of hosts", node)
}

fn backends(node: &Node) -> Result<Vec<String>, Expected> {
    let items = field::list(node, "a list of services")?;

    let names = items.iter().map(|item| {
        let name = as_name(item).filter(|name| is_name(name));
        require(name, "the name of a service", item).map(String::from)
    });
    names.collect()
}

fn packages(node: &Node) -> Result<Vec<String>, Expected> {
    let items = field::list(node, "a list of packages")?;

    let names = items.iter().map(|item| {
        let name = item.scalar().filter(|name| is_package_name(name));
        require(name, "the name of a package", item).map(String::from)
    });
    names.collect()
}

/// Returns whether apt and dnf take `text` for a name, and not for an option, a file, a pattern or a removal.
pub fn is_package_name(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"+-._".contains(&byte);
    let has_other_meaning = ["-", ".deb", ".rpm"].iter().any(|end| text.ends_with(end));
    text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text.bytes().all(is_allowed)
        && !has_other_meaning
}
