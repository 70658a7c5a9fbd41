//! The JSON Schemas with which editors complete and check a site's files.

use serde_json::{Map, Value, json};

use super::settings::{Kind, SERVICE, SITE, Setting, Shape};

pub(crate) const SITE_SCHEMA: &str = ".schema/site.json";
pub(crate) const SERVICE_SCHEMA: &str = ".schema/service.json";

/// Returns the path of each schema in a site, and its text.
pub(crate) fn list_schemas() -> Vec<(&'static str, String)> {
    let mut site = describe_table(SITE);
    site["required"] = SITE.iter().map(|setting| setting.name).collect();

    let mut service = describe_table(SERVICE);
    service["type"] = json!(["object", "null"]);

    let schemas = [(SITE_SCHEMA, site), (SERVICE_SCHEMA, service)].map(|(path, mut schema)| {
        schema["$schema"] = json!("http://json-schema.org/draft-07/schema#");
        (path, format!("{schema:#}\n"))
    });
    schemas.into()
}

fn describe_table(table: &[Setting]) -> Value {
    let mut properties = Map::new();
    for setting in table {
        let mut property = match setting.shape {
            Shape::Scalar(kind) => describe_scalar(kind),
            Shape::List(kind) => {
                json!({"type": "array", "items": describe_scalar(kind), "uniqueItems": true})
            }
            Shape::Addresses => {
                json!({"type": "object", "additionalProperties": {"type": "string"}})
            }
            Shape::Variables => json!({"type": "object"}),
            Shape::Sections(inner) => {
                json!({"type": "object", "additionalProperties": describe_table(inner)})
            }
        };
        property["description"] = json!(setting.help);
        properties.insert(setting.name.to_owned(), property);
    }

    json!({"type": "object", "properties": properties, "additionalProperties": false})
}

/// Describes a scalar. Every type also allows a string, because a value may be a template.
fn describe_scalar(kind: Kind) -> Value {
    match kind {
        Kind::Name => json!({"type": "string", "pattern": "^[a-z][a-z0-9_-]{0,29}$"}),
        Kind::Port => json!({"type": ["integer", "string"], "minimum": 1, "maximum": 65535}),
        Kind::Timeout | Kind::Time | Kind::Owner => {
            json!({"type": ["number", "string"], "minimum": 0})
        }
        Kind::Boolean | Kind::True => json!({"type": ["boolean", "string"]}),
        Kind::Host
        | Kind::Role
        | Kind::Variable
        | Kind::Command
        | Kind::Unit
        | Kind::Health
        | Kind::Path
        | Kind::Mode
        | Kind::Link => json!({"type": "string"}),
    }
}
