//! The bytes of the requests.

use std::fmt::NumBuffer;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::{Plan, Workload};

/// Formats one client's requests in one buffer.
pub(super) struct Requests {
    workload: Workload,
    directory: String,
    /// The `Authorization` line, and the members that get it: the target of a redirect does not.
    authorization: Option<(String, Vec<String>)>,
    keys: u64,
    value: Vec<u8>,
    random: u64,
    buffer: Vec<u8>,
}

impl Requests {
    /// The requests of client number `number`.
    pub(super) fn new(plan: &Plan, credentials: Option<&(String, String)>, number: usize) -> Self {
        let authorization = credentials.map(|(name, password)| {
            let encoded = STANDARD.encode(format!("{name}:{password}").as_bytes());
            let members = plan.members.iter().map(ToString::to_string).collect();
            (format!("Authorization: Basic {encoded}\r\n"), members)
        });
        Self {
            authorization,
            workload: plan.workload,
            directory: plan.directory.clone(),
            keys: plan.keys,
            value: value(plan.value_size),
            // A different number other than zero for each client.
            random: (number as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15),
            buffer: Vec::new(),
        }
    }

    /// The next request of the workload.
    pub(super) fn next(&mut self, member: &str) -> &[u8] {
        let key = self.random() % self.keys;
        match self.workload {
            Workload::Put => {
                // The history would not record a write of the same value.
                for (letter, byte) in self.value.iter_mut().zip(self.random.to_be_bytes()) {
                    *letter = b'a' + byte % 26;
                }
                self.put(member, key)
            }
            Workload::Get => self.get(member, key, ""),
            Workload::QuorumGet => self.get(member, key, "?quorum=true"),
            Workload::Mixed => match self.random() % 10 {
                0 => self.put(member, key),
                _ => self.get(member, key, ""),
            },
            // The watchers' requests are made by `watch`; this is the writer's.
            Workload::Watch => self.put(member, 0),
        }
    }

    /// The request that writes key number `key`.
    pub(super) fn put(&mut self, member: &str, key: u64) -> &[u8] {
        self.begin("PUT", member, key, "");
        self.append([
            "Content-Type: application/x-www-form-urlencoded\r\nContent-Length: ",
            (self.value.len() + "value=".len()).format_into(&mut NumBuffer::new()),
            "\r\n\r\nvalue=",
        ]);
        self.buffer.extend_from_slice(&self.value);
        &self.buffer
    }

    /// The request that writes the watched key with a value that starts with this number.
    pub(super) fn put_stamp(&mut self, member: &str, stamp: u64) -> &[u8] {
        let digits = format!("{stamp:020}.");
        if self.value.len() < digits.len() {
            self.value.resize(digits.len(), b'x');
        }
        for (byte, digit) in self.value.iter_mut().zip(digits.bytes()) {
            *byte = digit;
        }
        self.put(member, 0)
    }

    /// The request that watches the watched key.
    pub(super) fn watch(&mut self, member: &str, since: u64) -> &[u8] {
        self.get(member, 0, &format!("?wait=true&waitIndex={since}"))
    }

    fn get(&mut self, member: &str, key: u64, query: &str) -> &[u8] {
        self.begin("GET", member, key, query);
        self.append(["\r\n"]);
        &self.buffer
    }

    /// Begin a request with its first line and its host. The name of a key has at least eight digits.
    fn begin(&mut self, method: &str, member: &str, key: u64, query: &str) {
        let mut digits = NumBuffer::new();
        let digits = key.format_into(&mut digits);
        let zeros = "00000000".get(digits.len()..).unwrap_or_default();
        self.buffer.clear();
        self.append([method, " /v2/keys"]);
        self.buffer.extend_from_slice(self.directory.as_bytes());
        self.append([
            "/",
            zeros,
            digits,
            query,
            " HTTP/1.1\r\nHost: ",
            member,
            "\r\n",
        ]);
        if let Some((line, members)) = &self.authorization
            && members.iter().any(|named| named == member)
        {
            self.buffer.extend_from_slice(line.as_bytes());
        }
    }

    fn append<const N: usize>(&mut self, parts: [&str; N]) {
        for part in parts {
            self.buffer.extend_from_slice(part.as_bytes());
        }
    }

    /// Xorshift, by hand: the choice of the next key needs no better randomness.
    fn random(&mut self) -> u64 {
        self.random ^= self.random << 13;
        self.random ^= self.random >> 7;
        self.random ^= self.random << 17;
        self.random
    }
}

/// A value of letters, which need no escaping in a form.
fn value(size: usize) -> Vec<u8> {
    (b'a'..=b'z').cycle().take(size).collect()
}
