//! Filters that hash, encode and parse strings.

use data_encoding::{BASE64, HEXLOWER};
use md5::{Digest as _, Md5};
use minijinja::Error;
use minijinja::value::Value;
use ring::digest;

use oxetcd_base::yaml::typed::{Typed, read_value};

use super::call::{Call, Table};
use super::python::Date;
use crate::text::invalid;
use crate::trace::check_intact;

/// The encoding and hashing filters that are available both in the default syntax and under
/// `syntax: ansible`.
pub(super) const COMMON: Table = &[
    ("checksum", |call| hash_with(call, "sha1")),
    ("from_json", from_json),
    ("from_yaml", from_yaml),
    ("hash", hash),
    ("md5", |call| hash_with(call, "md5")),
    ("sha1", |call| hash_with(call, "sha1")),
    ("to_uuid", |call| {
        check_intact(&call.to_text()?)?;
        call.convert(to_uuid)
    }),
];

/// The Ansible-compatible filters that replace the default implementations under `syntax: ansible`.
pub(super) const EXACT: Table = &[
    ("b64decode", decode_base64),
    ("b64encode", |call| {
        check_intact(&call.to_text()?)?;
        call.convert(|text| BASE64.encode(text.as_bytes()))
    }),
];

/// The namespace in which Ansible's `to_uuid` creates its version 5 UUIDs.
const UUID_NAMESPACE: u128 = 0x361e6d51_faec_444a_9079_341386da8e2e;

fn hash(call: &mut Call) -> Result<Value, Error> {
    let [algorithm] = call.bind(["hashtype"])?;
    hash_with(call, &algorithm.text_or("sha1")?.to_lowercase())
}

fn hash_with(call: &Call, algorithm: &str) -> Result<Value, Error> {
    let text = call.to_text()?;
    check_intact(&text)?;

    let algorithm = match algorithm {
        "md5" => return Ok(HEXLOWER.encode(&Md5::digest(text)).into()),
        "sha1" => &digest::SHA1_FOR_LEGACY_USE_ONLY,
        "sha256" => &digest::SHA256,
        "sha384" => &digest::SHA384,
        "sha512" => &digest::SHA512,
        _ => return Err(call.error("supports only md5, sha1, sha256, sha384 and sha512")),
    };
    Ok(HEXLOWER
        .encode(digest::digest(algorithm, text.as_bytes()).as_ref())
        .into())
}

fn to_uuid(name: &str) -> String {
    let input = [&UUID_NAMESPACE.to_be_bytes(), name.as_bytes()].concat();
    let mut bytes = digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, &input)
        .as_ref()
        .to_vec();

    // Set the bits that mark this as an RFC 4122 UUID of version 5.
    bytes[6] = (bytes[6] & 0x0f) | 0x50;
    bytes[8] = (bytes[8] & 0x3f) | 0x80;
    [0..4, 4..6, 6..8, 8..10, 10..16]
        .map(|group| HEXLOWER.encode(&bytes[group]))
        .join("-")
}

fn decode_base64(call: &mut Call) -> Result<Value, Error> {
    call.bind([])?;
    let digits: String = call.text()?.split_whitespace().collect();
    let text = BASE64
        .decode(digits.as_bytes())
        .ok()
        .and_then(|bytes| String::from_utf8(bytes).ok());
    text.map(Value::from)
        .ok_or_else(|| call.error("needs the Base64 of a text in UTF-8"))
}

fn from_json(call: &mut Call) -> Result<Value, Error> {
    call.bind([])?;
    serde_json::from_str(call.text()?).map_err(|error| invalid(format!("not valid JSON: {error}")))
}

fn from_yaml(call: &mut Call) -> Result<Value, Error> {
    call.bind([])?;
    let Some(text) = call.input.as_str() else {
        return Ok(call.input.clone());
    };

    let document = read_value(text)
        .map_err(|error| invalid(format!("not valid YAML at line {}", error.position.line)))?;
    from_typed(&document)
}

fn from_typed(typed: &Typed) -> Result<Value, Error> {
    Ok(match typed {
        Typed::Null => Value::from(()),
        Typed::Bool(flag) => Value::from(*flag),
        Typed::Integer(number) => Value::from(*number),
        Typed::Float(number) => Value::from(*number),
        Typed::Text(text) | Typed::Template(text) => Value::from(&**text),
        Typed::Date(date) => Value::from_object(Date(date.clone())),
        Typed::List(items) => items.iter().map(from_typed).collect::<Result<_, _>>()?,
        Typed::Map(pairs) => {
            let pairs = pairs
                .iter()
                .map(|(key, item)| Ok((from_typed(key)?, from_typed(item)?)));
            Value::from_pairs(pairs.collect::<Result<Vec<_>, Error>>()?)
        }
        Typed::Unusable { line, reason } => {
            return Err(invalid(format!(
                "line {line} of the input of `from_yaml` {reason}"
            )));
        }
    })
}
