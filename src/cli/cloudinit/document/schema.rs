//! The JSON Schema with which editors complete and check a cloud-config.

use serde_json::{Value, json};

use oxetcd_hookfile::announce_settings::{self, SETTINGS};

use super::variables::{Kind, etcd_options};
use super::{UNSUPPORTED, etcd2};
use crate::check::Verb;
use crate::keys::{Key, SECRETS, Shape, TOP, USER};

/// Returns the schema of a cloud-config.
pub(crate) fn describe_document() -> Value {
    let mut schema = describe_table(TOP);
    schema["$schema"] = json!("http://json-schema.org/draft-07/schema#");
    schema["definitions"] = json!({"hook": describe_hook()});
    for name in UNSUPPORTED {
        schema["properties"]["coreos"]["properties"][name] = json!({"description": "Ignored."});
    }

    // Allow cloud-init's own sections and forms of a user, because it may read the same document.
    schema["additionalProperties"] = json!(true);
    schema["properties"]["users"]["items"] = json!({"anyOf": [describe_table(USER), {}]});

    add_other_spellings(&mut schema);
    schema
}

fn describe_table(table: &[Key]) -> Value {
    let mut schema = json!({"type": "object", "properties": {}, "additionalProperties": false});
    for key in table {
        let mut property = describe(key.shape);
        property["description"] = json!(key.help);
        schema["properties"][key.name] = property;
    }
    schema
}

fn describe(shape: Shape) -> Value {
    let list_of = |item: Value| json!({"type": "array", "items": item});
    match shape {
        // The parser takes any scalar as the text that was written.
        Shape::Text => json!({"type": ["string", "number", "boolean"]}),
        Shape::Texts => list_of(describe(Shape::Text)),
        // Editors read YAML 1.2, in which the other booleans of YAML 1.1 are strings.
        Shape::Switch => json!({
            "type": ["boolean", "string"],
            "pattern": "^([yYnN]|[yY]es|YES|[nN]o|NO|[oO]n|ON|[oO]ff|OFF)$",
        }),
        Shape::LooseSwitch => {
            json!({"anyOf": [describe(Shape::Switch), {"enum": [0, 1, "0", "1", "true", "false", "True", "False"]}]})
        }
        Shape::Verb => json!({"enum": Verb::ALL.map(Verb::word)}),
        Shape::Mapping(table) => describe_table(table),
        Shape::Items(table) => list_of(describe_table(table)),
        Shape::Any => json!({}),
        Shape::EtcdOptions => describe_etcd(),
        Shape::Etcd2Options => {
            let mut schema = describe_table(&[]);
            for name in etcd2::list_names() {
                schema["properties"][name] = describe(Shape::Text);
            }
            schema
        }
        Shape::Hooks => list_of(json!({"$ref": "#/definitions/hook"})),
        Shape::Announcements => list_of(describe_announcement()),
    }
}

fn describe_etcd() -> Value {
    let mut schema = describe_table(SECRETS);
    for option in etcd_options() {
        let mut property = match option.kind {
            Kind::Text => describe(Shape::Text),
            Kind::List => json!({"anyOf": [describe(Shape::Text), describe(Shape::Texts)]}),
            Kind::Bool | Kind::Switch => {
                json!({"anyOf": [describe(Shape::Switch), {"enum": [0, 1]}]})
            }
            Kind::Integer | Kind::Seconds | Kind::Milliseconds => {
                json!({"type": ["number", "string"], "pattern": "^[-+.0-9]"})
            }
        };
        property["description"] = json!(option.help);
        schema["properties"][option.key] = property;
    }
    schema
}

fn describe_hook() -> Value {
    let mut schema = oxetcd_hookfile::schema::json::describe_hook();
    schema["properties"]["name"] = describe(Shape::Text);
    schema["properties"]["name"]["description"] = json!("Name of the hook and of its file.");
    schema["required"] = json!(["name", "key"]);
    schema
}

fn describe_announcement() -> Value {
    let mut schema = describe_table(&[]);
    schema["properties"]["unit"] = describe(Shape::Text);
    for (name, kind) in SETTINGS {
        schema["properties"][name] = if kind == announce_settings::Kind::Boolean {
            json!({"type": ["boolean", "string"]})
        } else {
            describe(Shape::Text)
        };
    }
    schema["required"] = json!(["unit", "value"]);
    schema
}

/// Lists every property of `schema` and of its parts both with `-` and with `_`, as the parser accepts both.
fn add_other_spellings(schema: &mut Value) {
    if let Value::Array(parts) = schema {
        parts.iter_mut().for_each(add_other_spellings);
    } else if let Value::Object(parts) = schema {
        parts.values_mut().for_each(add_other_spellings);
    }

    if let Some(Value::Object(properties)) = schema.get_mut("properties") {
        for (name, property) in properties.clone() {
            properties.insert(name.replace('_', "-"), property.clone());
            properties.insert(name.replace('-', "_"), property);
        }
    }
}
