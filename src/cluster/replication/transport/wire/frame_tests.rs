use proptest::prelude::*;

use oxetcd_base::cluster::MemberId;
use oxetcd_store::CommandId;

use super::*;
use crate::transport::wire::message::tests::any_body;

fn frames(bodies: &[Body]) -> BytesMut {
    let mut out = BytesMut::new();
    for body in bodies {
        put_message(body, &mut out).expect("small enough");
    }
    out
}

/// Returns all messages up to the first error or incomplete frame.
fn read_all(mut bytes: BytesMut) -> (Vec<Body>, Option<FrameError>) {
    let mut messages = Vec::new();
    loop {
        match take(&mut bytes, FRAME_BYTES_MAX) {
            Ok(Some(frame)) => match message::read(frame.kind, frame.body) {
                Ok(message) => messages.extend(message),
                Err(malformed) => return (messages, Some(malformed.into())),
            },
            Ok(None) => return (messages, None),
            Err(error) => return (messages, Some(error)),
        }
    }
}

/// A follower keeps thousands of entries, and each keeps the buffer that it was read into.
#[test]
fn short_frames_share_a_buffer() {
    let frame = frames(&[Body::StoreHash { index: 1, hash: 2 }]);
    let mut buffer = BytesMut::new();
    let [first, second] = [(); 2].map(|()| {
        assert_eq!(take(&mut buffer, FRAME_BYTES_MAX), Ok(None));
        buffer.extend_from_slice(&frame);
        take(&mut buffer, FRAME_BYTES_MAX)
            .ok()
            .flatten()
            .expect("a frame")
    });
    assert_eq!(
        first.body.as_ptr().addr() + frame.len(),
        second.body.as_ptr().addr()
    );
}

#[test]
fn a_length_is_checked_before_it_is_used() {
    let mut bytes = BytesMut::from(&u32::MAX.to_le_bytes()[..]);
    bytes.put_u8(4);
    let length = FrameError::Length(u32::MAX as usize);
    assert_eq!(take(&mut bytes, FRAME_BYTES_MAX), Err(length));

    let mut bytes = BytesMut::new();
    bytes.put_u32_le(u32::try_from(FRAME_BYTES_MAX).expect("fits"));
    let mut ping = bytes.clone();
    ping.put_u8(Kind::Ping.to_number());
    let trailing = Malformed::Trailing(FRAME_BYTES_MAX);
    assert_eq!(take(&mut ping, FRAME_BYTES_MAX), Err(trailing.into()));
    bytes.put_u8(Kind::Raft.to_number());
    assert_eq!(
        take(&mut bytes.clone(), 100),
        Err(FrameError::Length(FRAME_BYTES_MAX))
    );
    assert_eq!(take(&mut bytes, FRAME_BYTES_MAX), Ok(None));
    assert!(bytes.capacity() <= 2 * READ_STEP, "{}", bytes.capacity());
}

#[test]
fn a_message_that_is_too_large_is_not_written() {
    let small = crate::transport::tests::append(1, 10);
    let large = crate::transport::tests::append(2, FRAME_BYTES_MAX);
    let mut out = BytesMut::new();
    assert!(put_message(&small, &mut out).is_ok());
    let TooLarge(bytes) = put_message(&large, &mut out).expect_err("too large");
    assert!(bytes > FRAME_BYTES_MAX);
    assert!(put_message(&small, &mut out).is_ok());
    let (messages, error) = read_all(out);
    assert_eq!((messages.len(), error), (2, None));
}

#[test]
fn many_forwarded_commands_take_several_frames() {
    let forwarded = |sequence, bytes: usize| Forwarded {
        id: CommandId {
            member: MemberId::new(1).expect("not zero"),
            sequence,
        },
        command: vec![0; bytes].into(),
    };
    let list: Vec<_> = [3 << 20, 3 << 20, 9 << 20, 1, 1]
        .into_iter()
        .zip(0..)
        .map(|(bytes, sequence)| forwarded(sequence, bytes))
        .collect();
    let (messages, error) = read_all(frames(&[Body::Forward(list.clone())]));
    assert_eq!((messages.len(), error), (4, None));
    let received = messages.into_iter().flat_map(|body| match body {
        Body::Forward(part) => part,
        Body::Raft(_) | Body::StoreHash { .. } | Body::Leases(_) => Vec::new(),
    });
    assert_eq!(received.collect::<Vec<_>>(), list);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn there_and_back(bodies in prop::collection::vec(any_body(), 0..6)) {
        let (messages, error) = read_all(frames(&bodies));
        prop_assert_eq!(error, None);
        // A list without commands is not sent.
        let is_sent = |body: &Body| !matches!(body, Body::Forward(list) if list.is_empty());
        prop_assert_eq!(messages, bodies.into_iter().filter(is_sent).collect::<Vec<_>>());
    }

    #[test]
    fn in_pieces(bodies in prop::collection::vec(any_body(), 0..5), piece in 1..3000usize) {
        let whole = frames(&bodies);
        let (expected, _) = read_all(whole.clone());
        let (mut buffer, mut messages) = (BytesMut::new(), Vec::new());
        for part in whole.chunks(piece) {
            buffer.extend_from_slice(part);
            while let Some(frame) = take(&mut buffer, FRAME_BYTES_MAX).expect("good frames") {
                messages.extend(message::read(frame.kind, frame.body).expect("a good message"));
            }
        }
        prop_assert_eq!(messages, expected);
    }

    #[test]
    fn noise(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
        let _ = read_all(BytesMut::from(&bytes[..]));
    }
}
