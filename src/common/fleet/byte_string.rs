//! Keys and values in JSON, which need not be UTF-8.

use std::borrow::Cow;
use std::ops::Deref;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// A key or a value. Its JSON form is a string if it is valid UTF-8, and `{"base64":"..."}` otherwise.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ByteString(pub Bytes);

impl ByteString {
    pub fn to_text(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(&self.0)
    }
}

impl Deref for ByteString {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0
    }
}

impl From<&str> for ByteString {
    fn from(text: &str) -> Self {
        Self(Bytes::copy_from_slice(text.as_bytes()))
    }
}

impl From<String> for ByteString {
    fn from(text: String) -> Self {
        Self(text.into())
    }
}

impl From<Vec<u8>> for ByteString {
    fn from(bytes: Vec<u8>) -> Self {
        Self(bytes.into())
    }
}

#[derive(Serialize, Deserialize)]
#[serde(untagged, expecting = "expected a string, or an object with base64")]
enum ByteStringJson<'a> {
    Text(Cow<'a, str>),
    Binary { base64: String },
}

impl Serialize for ByteString {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let json = match std::str::from_utf8(&self.0) {
            Ok(text) => ByteStringJson::Text(text.into()),
            Err(_) => ByteStringJson::Binary {
                base64: STANDARD.encode(&self.0),
            },
        };
        json.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for ByteString {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        match ByteStringJson::deserialize(deserializer)? {
            ByteStringJson::Text(text) => Ok(text.into_owned().into()),
            ByteStringJson::Binary { base64 } => (STANDARD.decode(base64))
                .map(Self::from)
                .map_err(de::Error::custom),
        }
    }
}
