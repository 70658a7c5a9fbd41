//! The header with which a client makes an ordinary write of keys a change, as an apply is.

use oxetcd_base::access::{Principal, WriteNote};

use crate::history::MESSAGE_BYTES_MAX;

pub const CHANGE_HEADER: &str = "x-oxetcd-change";

const MESSAGE: &str = "message";
const WAIT: &str = "wait";
const UNDO_ON_FAILURE: &str = "undoOnFailure";

/// The content of [`CHANGE_HEADER`], which is encoded like the query of a URL.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ChangeHeader {
    pub message: String,
    pub is_awaited: bool,
    pub undo_on_failure: bool,
}

impl ChangeHeader {
    pub fn encode(&self) -> String {
        form_urlencoded::Serializer::new(String::new())
            .append_pair(MESSAGE, &self.message)
            .append_pair(WAIT, &self.is_awaited.to_string())
            .append_pair(UNDO_ON_FAILURE, &self.undo_on_failure.to_string())
            .finish()
    }

    /// Reads the header. Ignores unknown fields, and cuts a message that is too long for the history.
    pub fn parse(text: &[u8]) -> Self {
        let mut header = Self::default();
        for (name, value) in form_urlencoded::parse(text) {
            match &*name {
                MESSAGE => {
                    let end = value.floor_char_boundary(MESSAGE_BYTES_MAX);
                    value[..end].clone_into(&mut header.message);
                }
                WAIT => header.is_awaited = value == "true",
                UNDO_ON_FAILURE => header.undo_on_failure = value == "true",
                _ => {}
            }
        }
        header
    }

    /// Returns the note for the log entry of a write by `caller`.
    pub fn into_note(self, caller: &Principal) -> WriteNote {
        WriteNote {
            message: self.message,
            is_awaited: self.is_awaited,
            undo_as: self.undo_on_failure.then(|| caller.clone()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_survives_the_header_and_is_bounded() {
        let text = "message=a%26b%0A%C3%A9&wait=true&undoOnFailure=false";
        let header = ChangeHeader {
            message: "a&b\n\u{e9}".to_owned(),
            is_awaited: true,
            undo_on_failure: false,
        };
        assert_eq!(header.encode(), text);
        assert_eq!(ChangeHeader::parse(text.as_bytes()), header);

        let long = format!("later=1&message=x{}", "%C3%A9".repeat(3000));
        assert_eq!(ChangeHeader::parse(long.as_bytes()).message.len(), 4095);
    }
}
