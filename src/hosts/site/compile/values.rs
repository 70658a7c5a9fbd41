//! The evaluated settings of a service on one target.

use std::collections::BTreeMap;

use oxetcd_hookfile::schema::site::find_main_unit;

/// The canonical values of each setting, by its path and its name.
#[derive(Default, PartialEq, Eq)]
pub(crate) struct Values<'a>(pub(crate) BTreeMap<&'a str, BTreeMap<&'static str, Vec<String>>>);

impl Values<'_> {
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.get_for_path("", name)
    }

    pub(crate) fn get_for_path(&self, path: &str, name: &str) -> Option<&str> {
        self.0.get(path)?.get(name)?.first().map(String::as_str)
    }

    /// Returns all values of a setting of the service, in their written order.
    pub(crate) fn list(&self, name: &str) -> &[String] {
        self.list_for_path("", name)
    }

    pub(crate) fn list_for_path(&self, path: &str, name: &str) -> &[String] {
        let values = self.0.get(path).and_then(|settings| settings.get(name));
        values.map(Vec::as_slice).unwrap_or_default()
    }

    pub(crate) fn units(&self) -> &[String] {
        match self.list("restart") {
            [] => self.list("reload"),
            units => units,
        }
    }

    pub(crate) fn unit(&self) -> Option<&str> {
        find_main_unit(self.units())
    }
}
