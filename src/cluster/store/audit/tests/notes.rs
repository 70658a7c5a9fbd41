//! An ordinary write with a note.

use oxetcd_base::access::WriteNote;
use oxetcd_base::cluster::ClusterVersion;

use super::*;

/// The author `ci` at second 1 without a claim, and the note `why` of an awaited write that is not undone.
pub(super) const NOTED: &[u8] = b"\x2d\x01\x02ci\x00\x2f\x03why\x01\x00";

fn to_author() -> Author {
    let note = WriteNote {
        message: "why".to_owned(),
        is_awaited: true,
        undo_as: None,
    };
    Author {
        time: 1,
        by: "ci".to_owned(),
        claim: String::new(),
        note: Some(Box::new(note)),
    }
}

#[test]
fn a_note_keeps_its_bytes() {
    let encoded = [NOTED, b"\x0a"].concat();
    assert_eq!(codec::encode_authored(&to_author(), b"\x0a"), encoded);
    assert_eq!(
        codec::split_authored(&encoded),
        Some((to_author(), &b"\x0a"[..]))
    );
}

#[test]
fn a_note_records_an_unwatched_key_from_cluster_version_11_on() {
    for (version, expected) in [
        (ClusterVersion::V10, None),
        (ClusterVersion::V11, Some("why")),
    ] {
        let mut site = Site::at(version, Api::V2);
        site.put("/a", "1", None);
        let removal = codec::encode_command(&Command::Delete {
            path: Path::parse("/a").expect("a path"),
            directory: false,
            recursive: false,
        });
        site.send_without_author([NOTED, &removal].concat().into());

        let record = site.store.list_key_records(0).next();
        assert_eq!(
            record.as_ref().map(|record| record.message.as_str()),
            expected
        );
        assert!(record.is_none_or(|record| record.is_whole() && record.keys.len() == 1));
    }
}
