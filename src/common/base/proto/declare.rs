//! The macros that declare messages, enums and oneofs.

/// Declares structs with protobuf and JSON encodings.
///
/// A field is `NUMBER name: TYPE` or `NUMBER name as "JSON name": TYPE`, where `[TYPE]` repeats and `(Enum)` is an enum. A
/// oneof follows the fields as `oneof name: Type("Type", "NUMBERS")`.
macro_rules! messages {
    ($($name:ident {
        $($tag:literal $field:ident $(as $json:literal)?: $type:tt),* $(,)?
        $(; oneof $choice:ident: $union:ident($path:tt, $tags:tt))?
    })*) => {$(
        structure!($name [$(#[prost(oneof = $path, tags = $tags)] pub $choice: Option<$union>,)?] $($tag $field $type)*);

        impl super::json::Fields for $name {
            fn write<M: serde::ser::SerializeMap>(&self, _map: &mut M) -> Result<(), M::Error> {
                $(super::json::write_field(_map, json_name!($field $($json)?), &self.$field, enum_names!($type))?;)*
                $(if let Some(choice) = &self.$choice {
                    choice.write(_map)?;
                })?
                Ok(())
            }

            fn read<'de, A: serde::de::MapAccess<'de>>(&mut self, _name: &str, map: &mut A) -> Result<(), A::Error> {
                $(if super::json::is_named(_name, json_name!($field $($json)?)) {
                    self.$field = super::json::read_field(map, enum_names!($type))?.unwrap_or_default();
                    return Ok(());
                })*
                $(if $union::read(&mut self.$choice, _name, map)? {
                    return Ok(());
                })?
                map.next_value::<serde::de::IgnoredAny>().map(drop)
            }
        }

        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                super::json::Value::write(self, &[], serializer)
            }
        }

        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                super::json::Value::read(&[], deserializer)
            }
        }
    )*};
}

/// Declares the struct of a message: gives each field its Rust type and prost's attribute.
macro_rules! structure {
    ($name:ident [$($done:tt)*]) => {
        #[derive(Clone, PartialEq, prost::Message)]
        pub struct $name { $($done)* }
    };
    (@add $name:ident [$($done:tt)*] $tag:tt $field:ident ($($kind:tt)*) $type:ty, $($rest:tt)*) => {
        structure!($name [$($done)* #[prost($($kind)*, tag = $tag)] pub $field: $type,] $($rest)*);
    };
    ($n:ident $d:tt $t:tt $f:ident i64 $($r:tt)*) => { structure!(@add $n $d $t $f (int64) i64, $($r)*); };
    ($n:ident $d:tt $t:tt $f:ident u64 $($r:tt)*) => { structure!(@add $n $d $t $f (uint64) u64, $($r)*); };
    ($n:ident $d:tt $t:tt $f:ident u32 $($r:tt)*) => { structure!(@add $n $d $t $f (uint32) u32, $($r)*); };
    ($n:ident $d:tt $t:tt $f:ident bool $($r:tt)*) => { structure!(@add $n $d $t $f (bool) bool, $($r)*); };
    ($n:ident $d:tt $t:tt $f:ident String $($r:tt)*) => { structure!(@add $n $d $t $f (string) String, $($r)*); };
    ($n:ident $d:tt $t:tt $f:ident Bytes $($r:tt)*) => {
        structure!(@add $n $d $t $f (bytes = "bytes") bytes::Bytes, $($r)*);
    };
    ($n:ident $d:tt $t:tt $f:ident ($enum:ident) $($r:tt)*) => { structure!(@add $n $d $t $f (int32) i32, $($r)*); };
    ($n:ident $d:tt $t:tt $f:ident $message:ident $($r:tt)*) => {
        structure!(@add $n $d $t $f (message, optional) Option<$message>, $($r)*);
    };
    ($n:ident $d:tt $t:tt $f:ident [String] $($r:tt)*) => {
        structure!(@add $n $d $t $f (string, repeated) Vec<String>, $($r)*);
    };
    ($n:ident $d:tt $t:tt $f:ident [Bytes] $($r:tt)*) => {
        structure!(@add $n $d $t $f (bytes = "bytes", repeated) Vec<bytes::Bytes>, $($r)*);
    };
    ($n:ident $d:tt $t:tt $f:ident [($enum:ident)] $($r:tt)*) => {
        structure!(@add $n $d $t $f (int32, repeated) Vec<i32>, $($r)*);
    };
    ($n:ident $d:tt $t:tt $f:ident [$message:ident] $($r:tt)*) => {
        structure!(@add $n $d $t $f (message, repeated) Vec<$message>, $($r)*);
    };
}

macro_rules! json_name {
    ($field:ident) => {
        stringify!($field)
    };
    ($field:ident $json:literal) => {
        $json
    };
}

macro_rules! enum_names {
    (($enum:ident)) => {
        $enum::NAMES
    };
    ([($enum:ident)]) => {
        $enum::NAMES
    };
    ($other:tt) => {
        &[]
    };
}

/// Declares enums. Their numbers run from 0 without a gap.
macro_rules! enums {
    ($($name:ident { $($number:tt $variant:ident $json:literal),* $(,)? })*) => {$(
        #[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
        #[repr(i32)]
        pub enum $name { $($variant = $number,)* }

        impl $name {
            /// Upstream's names of the variants, by number.
            pub const NAMES: &[&str] = &[$($json),*];
        }
    )*};
}

/// Declares oneofs. In JSON, the chosen variant is a field of the enclosing message, also if it has its default value.
macro_rules! oneofs {
    ($($name:ident { $($tag:tt $variant:ident($type:ty) $json:literal ($($kind:tt)*)),* $(,)? })*) => {$(
        #[derive(Clone, PartialEq, prost::Oneof)]
        #[allow(clippy::enum_variant_names, reason = "upstream's names")]
        pub enum $name { $(#[prost($($kind)*, tag = $tag)] $variant($type),)* }

        impl $name {
            fn name(&self) -> &'static str {
                match self {
                    $(Self::$variant(_) => $json,)*
                }
            }

            pub(super) fn write<M: serde::ser::SerializeMap>(&self, map: &mut M) -> Result<(), M::Error> {
                match self {
                    $(Self::$variant(value) => map.serialize_entry($json, &super::json::Output(value, &[])),)*
                }
            }

            /// Reads the value of the field `name` if it is a variant. Returns whether it is one. A second variant is refused.
            pub(super) fn read<'de, A: serde::de::MapAccess<'de>>(
                choice: &mut Option<Self>,
                name: &str,
                map: &mut A,
            ) -> Result<bool, A::Error> {
                $(if super::json::is_named(name, $json) {
                    if let Some(value) = super::json::read_field(map, &[])?
                        && let Some(first) = choice.replace(Self::$variant(value))
                    {
                        let why = format_args!("{} and {} exclude each other: send only one", first.name(), $json);
                        return Err(serde::de::Error::custom(why));
                    }
                    return Ok(true);
                })*
                Ok(false)
            }
        }
    )*};
}
