//! The expected blocks follow RFC 7541, and the strings in the Huffman code are its examples.

use std::net::Ipv4Addr;

use proptest::prelude::*;

use oxetcd_system::limits::peer_port;

use super::*;
use crate::http::conn::hpack::write_string;

const END_STREAM: u8 = 1;
const DATA: &[u8] = b"\0\0\x03\0\0\0\0\0\x01\x41\x01/";

fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
    let length = &payload.len().to_be_bytes()[size_of::<usize>() - 3..];
    [length, &[kind, flags, 0, 0, 0, 1], payload].concat()
}

fn headers(block: &[u8]) -> Vec<u8> {
    frame(HEADERS, END_HEADERS, block)
}

fn connection(authority: &[u8]) -> Vec<u8> {
    let headers = headers(&[b"\x83\x00\x01a\x01/\x41", authority, b"\xbe"].concat());
    [&headers, DATA, &headers].concat()
}

fn open() -> Received {
    let client = Client::new(peer_port(1024), Ipv4Addr::LOCALHOST.into());
    let mut received = Received::new(&[b'P'; PREFACE_BYTES], client);
    received.take(PREFACE_BYTES).expect("the preface");
    received
}

fn pass(received: &mut Received, bytes: &[u8], step: usize) -> io::Result<Vec<u8>> {
    let mut passed = Vec::new();
    for piece in bytes.chunks(step) {
        received.push(piece);
        passed.extend(received.take(7)?);
    }
    passed.extend(received.take(usize::MAX)?);
    Ok(passed)
}

/// Returns the fields that h2 gets for a block of one frame, and the target that follows them.
fn repair(received: &mut Received, block: &[u8]) -> (Vec<u8>, Option<Vec<u8>>) {
    let passed = pass(received, &headers(block), 100).expect("short");
    let block = &passed[FRAME_HEAD_BYTES..];
    let Some(at) = memchr::memmem::find(block, b"target-") else {
        return (block.to_vec(), None);
    };
    let value = at + usize::from(block[at - 1]);
    (block[..at - 2].to_vec(), Some(block[value + 1..].to_vec()))
}

#[test]
fn a_target_follows_each_reference_to_its_placeholder() {
    let mut received = open();
    for (block, fields, target) in [
        (&b"\x44\x02/<"[..], &b"\x44\x02//"[..], Some(&b"/<"[..])),
        (b"\xbe", b"\xbe", Some(b"/<")),
        // Other insertions move it, and other literals do not.
        (b"\x45\x02/a\x53\x01<\x0f\x04\x01<", b"", None),
        (b"\xbe\xbf", b"", None),
        (b"\x3f\xe1\x1f\xc0", b"", Some(b"/<")),
        // The name is that of an entry, or a literal.
        (b"\x7f\x00\x03/#\n", b"\x7f\x00\x03///", Some(b"/#%0A")),
        (
            b"\x10\x05:path\x02/\xff",
            b"\x10\x05:path\x02//",
            Some(b"/\xff"),
        ),
        (b"\xbe", b"", Some(b"/#%0A")),
        (b"\xc1", b"", Some(b"/<")),
    ] {
        let fields = if fields.is_empty() { block } else { fields };
        let expected = (fields.to_vec(), target.map(<[u8]>::to_vec));
        assert_eq!(repair(&mut received, block), expected, "{block:x?}");
    }
}

#[test]
fn a_block_has_limits_and_is_charged_until_hyper_has_it() {
    let field = |name: u8, length: usize| {
        let mut block = vec![name];
        write_string(&mut block, &vec![b'/'; length]);
        split(Head::read(&headers(b"")).expect("a head"), &block)
    };
    let (mut received, long) = (open(), field(4, 1 << 20));
    let (most, last) = long.split_at(long.len() - 1);
    assert_eq!(pass(&mut received, most, 16 << 10).expect("fits"), b"");
    assert!(received.payer.is_some());
    assert!(pass(&mut received, last, 1).expect("fits").len() > long.len());
    assert!(received.payer.is_none() && received.bytes.capacity() == 0);

    let endless = frame(CONTINUATION, 0, b"").repeat(FRAMES_MAX);
    let endless = [frame(HEADERS, 0, b""), endless].concat();
    for frames in [field(4, HEAD_BYTES_MAX), field(2, FIELD_BYTES_MAX), endless] {
        pass(&mut open(), &frames, 16 << 10).expect_err("too long");
    }
}

#[test]
fn no_block_bypasses_the_limits() {
    let fields = |count| pass(&mut open(), &headers(&vec![0x8f; count]), 100);
    fields(FIELDS_MAX).expect("fits");
    fields(FIELDS_MAX + 1).expect_err("too many");
    pass(&mut open(), &frame(PUSH_PROMISE, 0, b"\0\0\0\x02\x82"), 100).expect_err("of a client");

    let mut last = frame(CONTINUATION, END_HEADERS, b"s");
    // The reserved bit of the stream.
    last[5] = 0x80;
    let sent = [frame(HEADERS, 0, b"\x41\x02/"), last].concat();
    assert_eq!(
        pass(&mut open(), &sent, 100).expect("short"),
        headers(b"\x41\x02--")
    );
}

proptest! {
    /// The strings are `www.example.com` and `https://www.example.com`.
    #[test]
    fn only_a_malformed_authority_changes(step in 1_usize..80) {
        let valid = b"\x8c\xf1\xe3\xc2\xe5\xf2\x3a\x6b\xa0\xab\x90\xf4\xff";
        let url = b"\x91\x9d\x29\xad\x17\x18\x63\xc7\x8f\x0b\x97\xc8\xe9\xae\x82\xae\x43\xd3";
        for (sent, expected) in [(&valid[..], &valid[..]), (url, b"\x17-----------------------"), (b"\x02/s", b"\x02--")] {
            prop_assert_eq!(pass(&mut open(), &connection(sent), step)?, connection(expected));
        }
    }

    #[test]
    fn a_repaired_block_keeps_its_priority_and_loses_its_padding(step in 1_usize..40) {
        let first = frame(HEADERS, END_STREAM | PADDED | PRIORITY, b"\x02\0\0\0\0\x41\x01\x02/\0\0");
        let sent = [&first, &frame(CONTINUATION, END_HEADERS, b"s"), DATA].concat();
        let repaired = frame(HEADERS, END_STREAM | END_HEADERS | PRIORITY, b"\0\0\0\0\x41\x01\x02--");
        prop_assert_eq!(pass(&mut open(), &sent, step)?, [&repaired, DATA].concat());
    }

    #[test]
    fn no_bytes_panic(flags: u8, bytes in proptest::collection::vec(any::<u8>(), 0..100)) {
        let frames = [frame(HEADERS, flags | END_HEADERS, &bytes), connection(&bytes)].concat();
        prop_assert!(pass(&mut open(), &frames, 50)?.len() > bytes.len());
    }
}
