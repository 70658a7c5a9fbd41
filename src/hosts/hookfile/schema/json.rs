//! The JSON Schema with which editors complete and check a hook. It follows from the table of settings.
//!
//! The schema may accept more than the parser does, but not less.

use serde_json::{Map, Value, json};

use super::keys::{ACTIONS, FILE_ITEM_KEYS, HOOK_KEYS, HookKey, Shape, TEMPLATE_ITEM_KEYS};

/// Returns the schema of a hook, in draft 7. It has no `$schema` and no `$ref`, so that another schema can embed it.
pub fn describe_hook() -> Value {
    let require = |name: &str| json!({"required": [name]});
    let effects = ACTIONS.into_iter().chain(["templates", "files"]);

    let mut schema = describe_table(HOOK_KEYS);
    schema["required"] = json!(["key"]);
    schema["anyOf"] = effects.map(require).collect();
    for action in ACTIONS {
        schema["dependencies"][action] = json!({"oneOf": ACTIONS.map(require)});
    }
    schema
}

fn describe_table(table: &[HookKey]) -> Value {
    let mut properties = Map::new();
    for setting in table {
        let mut property = describe_shape(setting.shape);
        property["description"] = json!(setting.help);
        properties.insert(setting.name.to_owned(), property);
    }
    describe_object(&properties)
}

fn describe_shape(shape: Shape) -> Value {
    let word = json!({"type": ["string", "integer"]});

    match shape {
        Shape::Text => word,
        Shape::Choice(words) => json!({"enum": words}),
        Shape::Texts | Shape::Command => json!({"type": ["string", "array"], "items": word}),
        Shape::Switch => json!({"type": "boolean"}),
        Shape::Number => json!({"type": ["number", "string"], "minimum": 0}),
        // Editors read an unquoted 0644 as a number.
        Shape::Mode => json!({"type": ["string", "integer"], "pattern": "^[0-7]{3,4}$"}),
        Shape::Variables => json!({"type": "object", "additionalProperties": word}),
        Shape::OptionalGroup(settings) => {
            json!({"anyOf": [describe_shape(Shape::Group(settings)), {"const": false}]})
        }
        Shape::Group(settings) => {
            let properties = settings
                .iter()
                .map(|&(name, shape)| (name.to_owned(), describe_shape(shape)));
            describe_object(&properties.collect())
        }
        Shape::Templates => {
            let mut item = describe_table(&[TEMPLATE_ITEM_KEYS, FILE_ITEM_KEYS].concat());
            item["required"] = json!(["dest"]);
            json!({"type": "array", "items": item})
        }
    }
}

fn describe_object(properties: &Map<String, Value>) -> Value {
    json!({"type": "object", "properties": properties, "additionalProperties": false})
}
