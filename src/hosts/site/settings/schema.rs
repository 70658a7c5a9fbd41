//! The JSON Schemas with which editors complete and check a site's files.

use serde_json::{Map, Value, json};

use super::{Kind, SERVICE, SITE, SITE_REQUIRED, Setting, Shape};
use crate::checks::Check;

pub const SITE_SCHEMA: &str = ".schema/site.json";
pub const SERVICE_SCHEMA: &str = ".schema/service.json";

/// Returns the path of each schema in a site, and its text.
pub fn list_schemas() -> Vec<(&'static str, String)> {
    let mut site = describe_table(SITE);
    site["properties"]["members"]["minProperties"] = json!(1);
    site["properties"]["groups"]["propertyNames"] = describe_scalar(Kind::Group);
    site["properties"]["clients"]["propertyNames"] = describe_scalar(Kind::Name);
    site["required"] = json!(SITE_REQUIRED);

    let mut service = describe_table(SERVICE);
    service["type"] = json!(["object", "null"]);
    service["properties"]["files"]["propertyNames"] = describe_scalar(Kind::Path);
    for check in ["health", "primary"] {
        service["properties"][check]["anyOf"][1]["oneOf"] =
            json!([{"required": ["path"]}, {"required": ["command"]}]);
    }
    service["not"] = json!({"type": "object", "required": ["restart", "reload"]});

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
            Shape::ScalarOrTable(kind, inner) => {
                json!({"anyOf": [describe_scalar(kind), describe_table(inner)]})
            }
            Shape::Headers => json!({
                "type": "object",
                "propertyNames": describe_scalar(Kind::HeaderName),
                "additionalProperties": describe_scalar(Kind::HeaderValue),
            }),
            Shape::List(kind) => {
                json!({"type": "array", "items": describe_scalar(kind), "uniqueItems": true})
            }
            Shape::Values(kind) => {
                let item = describe_scalar(kind);
                json!({"anyOf": [item, {"type": "array", "items": item, "uniqueItems": true}]})
            }
            Shape::Addresses => {
                json!({"type": "object", "additionalProperties": {"type": "string"}})
            }
            Shape::Hosts => json!({
                "type": ["array", "object"],
                "items": describe_scalar(Kind::Host),
                "uniqueItems": true,
                "propertyNames": describe_scalar(Kind::Host),
                "additionalProperties": {"type": ["string", "null"]},
            }),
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

/// Describes a scalar. A schema may accept more than the parser does, but not less.
fn describe_scalar(kind: Kind) -> Value {
    let literal = |pattern: &str| json!({"type": "string", "pattern": pattern});
    let or_template = |types: &[&str], pattern: &str| json!({"type": types, "pattern": format!(r"{pattern}|\{{[{{%]")});

    match kind {
        Kind::Name => literal("^[a-z][a-z0-9_-]{0,29}$"),
        Kind::Group | Kind::HeaderName => literal("^[A-Za-z0-9_.-]+$"),
        Kind::Host | Kind::Role => {
            json!({"type": ["string", "integer"], "pattern": r"^[^\s,:@]+$"})
        }
        Kind::Variable => literal("^[A-Za-z_][A-Za-z0-9_]*$"),
        Kind::Path => literal("^(/[^/]+)+$"),
        Kind::Pattern => literal(r"^/[^*]*\*?$"),
        Kind::SourcePath => literal("^[^/]"),
        Kind::PortOrOff => json!({"type": ["integer", "string", "boolean"]}),
        Kind::Command | Kind::Health => literal(r"\S"),
        Kind::HttpPath => or_template(&["string"], "^/"),
        Kind::HeaderValue => json!({"type": ["string", "number", "boolean"]}),
        Kind::Link => json!({"type": ["string", "number"]}),
        Kind::Unit => or_template(&["string"], r"^[A-Za-z0-9:_.@\\-]+$"),
        Kind::Reload => or_template(&["string"], "^reload$"),
        Kind::Drift => or_template(&["string"], "^(restore|report)$"),
        Kind::Package => or_template(&["string"], "^[A-Za-z0-9+._-]+$"),
        Kind::Mode => or_template(&["string"], "^[0-7]{3,4}$"),
        Kind::Owner => or_template(&["string", "integer"], r"^\S+$"),
        Kind::Timeout | Kind::Time | Kind::Seconds => or_template(&["number", "string"], "^[0-9.]"),
        Kind::AtOnce => or_template(&["integer", "string"], "^[0-9]+%?$"),
        Kind::Minimum => or_template(&["integer", "string"], r"^(\+?[0-9]+|majority)$"),
        Kind::Boolean | Kind::True => json!({"type": ["boolean", "string"]}),
        Kind::Ignored => json!({"type": ["string", "number"]}),
        Kind::Check => {
            let choices = Check::list_allowable()
                .map(|check| json!({"const": check.name(), "description": check.summary()}));
            json!({"oneOf": Vec::from_iter(choices)})
        }
        Kind::Port => {
            let mut port = or_template(&["integer", "string"], "^[0-9]+$");
            port["minimum"] = json!(1);
            port["maximum"] = json!(u16::MAX);
            port
        }
    }
}
