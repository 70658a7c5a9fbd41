//! The JSON mapping of protobuf, as etcd's gateway applies it.
//!
//! Output has upstream's field names, 64-bit numbers as strings, enums by name, and no field that has its default value.
//! Input may also have names in camel case, numbers for strings and enums, integers such as `1.0` and `1e3`, `null` and
//! unknown fields.

use std::fmt;
use std::fmt::NumBuffer;
use std::marker::PhantomData;
use std::str::FromStr;

use base64::display::Base64Display;
use base64::engine::general_purpose::{GeneralPurpose, GeneralPurposeConfig, STANDARD};
use base64::{DecodeError, Engine};
use bytes::Bytes;
use serde::de::{self, DeserializeSeed, MapAccess, SeqAccess, Unexpected, Visitor};
use serde::ser::SerializeMap;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The names of the variants of a field's enum; empty for other fields.
type Names = &'static [&'static str];

/// The least magnitude at which a number with a fraction or an exponent may have lost digits as an `f64`.
const INEXACT_MIN: f64 = 1e15;

/// The fields of a message.
pub(super) trait Fields: Default {
    fn write<M: SerializeMap>(&self, map: &mut M) -> Result<(), M::Error>;

    /// Reads the value of the field `name`, or skips it if there is no such field.
    fn read<'de, A: MapAccess<'de>>(&mut self, name: &str, map: &mut A) -> Result<(), A::Error>;
}

/// The type of a field.
pub(super) trait Value: Default {
    fn write<S: Serializer>(&self, names: Names, serializer: S) -> Result<S::Ok, S::Error>;

    fn read<'de, D: Deserializer<'de>>(names: Names, deserializer: D) -> Result<Self, D::Error>;
}

/// A value to serialize.
pub(super) struct Output<'a, T>(pub(super) &'a T, pub(super) Names);

/// The visitor of a value of type `T`.
struct Input<T>(Names, PhantomData<T>);

/// The visitor of a value that may be `null`.
struct Nullable<T>(Names, PhantomData<T>);

/// The visitor of a message.
struct Object<T>(T);

/// The visitor of an integer, which may be quoted, or be the name of a variant.
struct Integer<T>(Names, PhantomData<T>);

/// The visitor of a field's name, which stays on the stack. A longer one than any message has becomes empty.
struct Name<'a>(&'a mut [u8; 32]);

/// Writes a field unless it has its default value.
pub(super) fn write_field<M: SerializeMap, T: Value + PartialEq>(
    map: &mut M,
    name: &'static str,
    value: &T,
    names: Names,
) -> Result<(), M::Error> {
    if *value == T::default() {
        return Ok(());
    }
    map.serialize_entry(name, &Output(value, names))
}

/// Reads the value of a field; none for `null`.
pub(super) fn read_field<'de, A: MapAccess<'de>, T: Value>(
    map: &mut A,
    names: Names,
) -> Result<Option<T>, A::Error> {
    map.next_value_seed(Nullable(names, PhantomData))
}

/// Returns whether `given` is `name`, as it is or in camel case.
pub(super) fn is_named(given: &str, name: &str) -> bool {
    let mut follows_underscore = false;
    let camel_case = name.bytes().filter_map(|byte| {
        let is_capital = std::mem::replace(&mut follows_underscore, byte == b'_');
        (byte != b'_').then_some(if is_capital {
            byte.to_ascii_uppercase()
        } else {
            byte
        })
    });
    given == name || given.bytes().eq(camel_case)
}

impl<T: Value> Serialize for Output<'_, T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.write(self.1, serializer)
    }
}

impl<'de, T: Value> DeserializeSeed<'de> for Nullable<T> {
    type Value = Option<T>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Option<T>, D::Error> {
        deserializer.deserialize_option(self)
    }
}

impl<'de, T: Value> Visitor<'de> for Nullable<T> {
    type Value = Option<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value or null")
    }

    fn visit_none<E>(self) -> Result<Option<T>, E> {
        Ok(None)
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<Option<T>, D::Error> {
        T::read(self.0, deserializer).map(Some)
    }
}

impl<T: Fields> Value for T {
    fn write<S: Serializer>(&self, _: Names, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        Fields::write(self, &mut map)?;
        map.end()
    }

    fn read<'de, D: Deserializer<'de>>(_: Names, deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Object(Self::default()))
    }
}

impl<'de, T: Fields> Visitor<'de> for Object<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<T, A::Error> {
        while let Some(name) = map.next_key_seed(Name(&mut [0; 32]))? {
            Fields::read(&mut self.0, name, &mut map)?;
        }
        Ok(self.0)
    }
}

impl<'de, 'a> DeserializeSeed<'de> for Name<'a> {
    type Value = &'a str;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<&'a str, D::Error> {
        deserializer.deserialize_str(self)
    }
}

impl<'a> Visitor<'_> for Name<'a> {
    type Value = &'a str;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the name of a field")
    }

    fn visit_str<E>(self, name: &str) -> Result<&'a str, E> {
        let Some(copy) = self.0.get_mut(..name.len()) else {
            return Ok("");
        };
        copy.copy_from_slice(name.as_bytes());
        Ok(str::from_utf8(copy).unwrap_or_default())
    }
}

impl<T: Value> Value for Option<T> {
    fn write<S: Serializer>(&self, names: Names, serializer: S) -> Result<S::Ok, S::Error> {
        let value = self.as_ref().map(|value| Output(value, names));
        value.serialize(serializer)
    }

    fn read<'de, D: Deserializer<'de>>(names: Names, deserializer: D) -> Result<Self, D::Error> {
        T::read(names, deserializer).map(Some)
    }
}

impl<T: Value> Value for Vec<T> {
    fn write<S: Serializer>(&self, names: Names, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.iter().map(|value| Output(value, names)))
    }

    fn read<'de, D: Deserializer<'de>>(names: Names, deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(Input::<Self>(names, PhantomData))
    }
}

impl<'de, T: Value> Visitor<'de> for Input<Vec<T>> {
    type Value = Vec<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut array: A) -> Result<Vec<T>, A::Error> {
        let mut values = Vec::new();
        while let Some(value) = array.next_element_seed(Nullable(self.0, PhantomData))? {
            values.push(value.unwrap_or_default());
        }
        Ok(values)
    }
}

impl Value for Bytes {
    fn write<S: Serializer>(&self, _: Names, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&Base64Display::new(self, &STANDARD))
    }

    fn read<'de, D: Deserializer<'de>>(names: Names, deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_str(Input::<Self>(names, PhantomData))
    }
}

impl Visitor<'_> for Input<Bytes> {
    type Value = Bytes;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string in base64")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Bytes, E> {
        let unwrapped = || text.replace(['\r', '\n'], "");
        let decoded = BASE64.decode(text).or_else(|_| BASE64.decode(unwrapped()));
        let invalid = |error| {
            let offset = if let DecodeError::InvalidByte(offset, _) = error {
                offset
            } else {
                unwrapped().len() / 4 * 4
            };
            let mut symbols = text
                .bytes()
                .enumerate()
                .filter(|(_, byte)| !b"\r\n".contains(byte));
            let position = symbols
                .nth(offset)
                .map_or(text.len(), |(position, _)| position);
            E::custom(format_args!("illegal base64 data at input byte {position}"))
        };
        decoded.map(Bytes::from).map_err(invalid)
    }
}

/// Base64 as Go reads it, which also skips line breaks. Without the padding and the one alphabet,
/// most keys that a user forgot to encode would pass.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &base64::alphabet::STANDARD,
    GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true),
);

/// Implements [`Value`] for types that are written as serde writes them.
macro_rules! plain {
    ($($type:ty),*) => {$(
        impl Value for $type {
            fn write<S: Serializer>(&self, _: Names, serializer: S) -> Result<S::Ok, S::Error> {
                self.serialize(serializer)
            }

            fn read<'de, D: Deserializer<'de>>(_: Names, deserializer: D) -> Result<Self, D::Error> {
                Self::deserialize(deserializer)
            }
        }
    )*};
}

plain!(bool, String);

/// Implements [`Value`] for integers. Those of 64 bits are quoted, since JavaScript's numbers cannot hold them.
macro_rules! integers {
    ($($type:ty),*) => {$(
        impl Value for $type {
            fn write<S: Serializer>(&self, names: Names, serializer: S) -> Result<S::Ok, S::Error> {
                match usize::try_from(*self).ok().and_then(|number| names.get(number)) {
                    Some(name) => serializer.serialize_str(name),
                    None if Self::BITS == 64 => serializer.serialize_str(self.format_into(&mut NumBuffer::new())),
                    None => self.serialize(serializer),
                }
            }

            fn read<'de, D: Deserializer<'de>>(names: Names, deserializer: D) -> Result<Self, D::Error> {
                deserializer.deserialize_any(Integer(names, PhantomData))
            }
        }
    )*};
}

integers!(i32, u32, i64, u64);

impl<T: FromStr + TryFrom<i64> + TryFrom<u64>> Visitor<'_> for Integer<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            write!(f, "an integer of type {}", std::any::type_name::<T>())
        } else {
            write!(f, "one of {}", self.0.join(", "))
        }
    }

    fn visit_i64<E: de::Error>(self, number: i64) -> Result<T, E> {
        T::try_from(number).map_err(|_| E::invalid_value(Unexpected::Signed(number), &self))
    }

    fn visit_u64<E: de::Error>(self, number: u64) -> Result<T, E> {
        T::try_from(number).map_err(|_| E::invalid_value(Unexpected::Unsigned(number), &self))
    }

    fn visit_f64<E: de::Error>(self, number: f64) -> Result<T, E> {
        if number.abs() >= INEXACT_MIN {
            return Err(E::custom(format_args!(
                "the number {number:e} may have lost digits: send it as a string"
            )));
        }
        parse_float(&format!("{number:e}"))
            .ok_or_else(|| E::invalid_value(Unexpected::Float(number), &self))
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<T, E> {
        match self.0.iter().position(|name| *name == text) {
            Some(number) => self.visit_u64(number as u64),
            None => (text.parse().ok().or_else(|| parse_float(text)))
                .ok_or_else(|| E::invalid_value(Unexpected::Str(text), &self)),
        }
    }
}

/// Returns the exact value of a JSON number with a fraction or an exponent, if it is an integer in the range of `T`.
fn parse_float<T: FromStr>(text: &str) -> Option<T> {
    // This checks the syntax.
    text.parse::<serde_json::Number>().ok()?;
    let (sign, text) = text.split_at(usize::from(text.starts_with('-')));
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = [whole, fraction].concat();
    let significant = digits.trim_end_matches('0');
    if significant.is_empty() {
        return "0".parse().ok();
    }
    let zeros = (digits.len() - significant.len())
        .checked_add_signed(exponent.parse().ok()?)?
        .checked_sub(fraction.len())?;
    let magnitude = 10_u64
        .checked_pow(zeros.try_into().ok()?)?
        .checked_mul(significant.parse().ok()?)?;
    format!("{sign}{magnitude}").parse().ok()
}
