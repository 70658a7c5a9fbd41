//! The fields of a protobuf message.

/// The value of a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Value<'a> {
    Number(u64),
    Bytes(&'a [u8]),
}

/// A field with its number.
pub(super) type Field<'a> = (u64, Value<'a>);

impl Value<'_> {
    /// The number; 0 for bytes.
    pub(super) fn number(self) -> u64 {
        match self {
            Self::Number(number) => number,
            Self::Bytes(_) => 0,
        }
    }

    /// The bytes as text; empty for a number.
    pub(super) fn text(self) -> String {
        match self {
            Self::Number(_) => String::new(),
            Self::Bytes(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        }
    }
}

/// All fields of a message; none if it is not valid.
pub(super) fn fields(mut message: &[u8]) -> Option<Vec<Field<'_>>> {
    let mut fields = Vec::new();
    while !message.is_empty() {
        let tag = take_number(&mut message)?;
        let value = match tag & 7 {
            0 => Value::Number(take_number(&mut message)?),
            1 => Value::Number(take(&mut message, 8).map(little_endian)?),
            2 => {
                let length = usize::try_from(take_number(&mut message)?).ok()?;
                Value::Bytes(take(&mut message, length)?)
            }
            5 => Value::Number(take(&mut message, 4).map(little_endian)?),
            _ => return None,
        };
        fields.push((tag >> 3, value));
    }
    Some(fields)
}

/// The bytes of the last field with this number; empty if there is none.
pub(super) fn bytes<'a>(fields: &[Field<'a>], number: u64) -> &'a [u8] {
    let mut found = fields.iter().rev().filter(|(other, _)| *other == number);
    match found.next() {
        Some((_, Value::Bytes(bytes))) => bytes,
        Some((_, Value::Number(_))) | None => &[],
    }
}

/// The last field with this number; 0 if there is none.
pub(super) fn number(fields: &[Field<'_>], number: u64) -> u64 {
    let mut found = fields.iter().rev().filter(|(other, _)| *other == number);
    found.next().map_or(0, |(_, value)| value.number())
}

/// Remove `length` bytes from the beginning.
pub(super) fn take<'a>(rest: &mut &'a [u8], length: usize) -> Option<&'a [u8]> {
    let (taken, after) = rest.split_at_checked(length)?;
    *rest = after;
    Some(taken)
}

/// The number in at most eight bytes, the lowest first.
pub(super) fn little_endian(bytes: &[u8]) -> u64 {
    let add = |number, byte: &u8| number << 8 | u64::from(*byte);
    bytes.iter().rev().fold(0, add)
}

fn take_number(rest: &mut &[u8]) -> Option<u64> {
    let mut number = 0_u64;
    for shift in (0..64).step_by(7) {
        let byte = *take(rest, 1)?.first()?;
        number |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Some(number);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_read_and_damage_is_refused() {
        let message = b"\x08\xac\x02\x12\x02hi\x19\x01\0\0\0\0\0\0\0";
        let read = fields(message).expect("valid");
        assert_eq!((number(&read, 1), number(&read, 3)), (300, 1));
        assert_eq!((bytes(&read, 2), bytes(&read, 9)), (&b"hi"[..], &b""[..]));
        for cut in [1, 2, 4, 6, 10] {
            assert_eq!(fields(&message[..cut]), None, "{cut}");
        }
        assert_eq!(fields(&[0x80; 20]), None);
        assert_eq!(
            fields(b"\x12\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01"),
            None
        );
    }
}
