//! The page of the peer port that standbys ask for, against the JSON that `docs/development/protocols.md` shows.

use std::path::Path;

use serde_json::{Value, json};

use crate::cluster::{Cluster, TIMEOUT};
use crate::http::{Answer, request};

/// The block after `<!-- sample: NAME -->`.
fn sample(name: &str) -> String {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/development/protocols.md");
    let text = std::fs::read_to_string(page).expect("the page");
    let marker = format!("<!-- sample: {name} -->\n```json\n");
    let (_, after) = text.split_once(&marker).expect("the sample's marker");
    let (block, _) = after.split_once("```").expect("the end of the block");
    block.to_owned()
}

/// Which fields there are, and of which types; of a list, those of its first element.
fn shape(value: &Value) -> Value {
    match value {
        Value::Null => Value::Null,
        Value::Bool(_) => json!("true or false"),
        Value::Number(_) => json!("number"),
        Value::String(_) => json!("text"),
        Value::Array(list) => list.iter().take(1).map(shape).collect(),
        Value::Object(fields) => {
            let fields = fields.iter();
            fields
                .map(|(name, value)| (name.clone(), shape(value)))
                .collect()
        }
    }
}

fn assert_looks_like(name: &str, answer: &Answer) {
    let shown: Value = serde_json::from_str(&sample(name)).expect("JSON");
    assert_eq!(shape(&answer.json()), shape(&shown), "{name}");
}

#[test]
fn the_member_list_answers_as_shown() {
    let cluster = Cluster::start(2);
    for member in &cluster.members {
        let list = request(member.peer, "GET", "/oxetcd/roster", "", TIMEOUT).expect("an answer");
        assert_eq!(
            (list.status, list.body.matches("\"name\"").count()),
            (200, 2)
        );
        assert_looks_like("roster", &list);
        // Hosts join on links, not by a page that a browser could be made to request.
        let join = request(member.peer, "POST", "/oxetcd/join", "{}", TIMEOUT).expect("an answer");
        assert_eq!(join.status, 404);
    }
}
