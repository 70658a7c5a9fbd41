//! Reads the public certificate of a client.

use std::path::Path;

use jiff::Timestamp;
use x509_parser::pem::parse_x509_pem;

use oxetcd_base::access::hosts::KeyId;
use oxetcd_base::cluster::join_token::P256Key;
use oxetcd_base::secrecy::has_private_key;
use oxetcd_base::util::user_file;
use oxetcd_site::{Client, Diagnostic, read_certificate};
use oxetcd_system::net::managed::read_public_key;

use crate::Exit;

/// The longest lifetime of an enrolment, in seconds. A certificate that lasts longer was issued without `--ttl`.
const TTL_MAX: i64 = 36_525 * 24 * 3600;

const INVALID: &str = "expected a PEM certificate with a P-256 key, such as the etcd.cert that etcdctl host add writes";

pub(super) struct Certificate {
    pub(super) key: P256Key,
    /// The end of its validity, or `None` if it has no limit.
    pub(super) expiry: Option<Timestamp>,
}

impl Certificate {
    /// Reads the certificate of `client`, if the site file names one.
    pub(super) fn read(site_file: &Path, client: &Client) -> Result<Option<Self>, Exit> {
        let Some(path) = &client.certificate else {
            return Ok(None);
        };

        let certificate = Self::parse(read_certificate(site_file, path)?)
            .map_err(|message| Exit::from(vec![Diagnostic::error(path, 1, message)]))?;
        Ok(Some(certificate))
    }

    /// Returns the ID of the key, as 64 hex digits.
    pub(super) fn key_id(&self) -> String {
        KeyId::from(&self.key).to_hex()
    }

    /// Returns `None` for a certificate without a limit.
    pub(super) fn count_seconds_left(&self) -> Option<i64> {
        Some(self.expiry?.as_second() - Timestamp::now().as_second())
    }

    /// Describes what an enrolment takes from the certificate. Nothing has verified its signature.
    pub(super) fn describe(&self) -> String {
        let key = self.key_id();
        match self.expiry {
            Some(expiry) => format!("the key {key:.16} (until {expiry})"),
            None => format!("the key {key:.16} (no expiry)"),
        }
    }

    fn parse(bytes: Vec<u8>) -> Result<Self, &'static str> {
        let text = user_file::decode(bytes).map_err(|_| INVALID)?;
        if has_private_key(text.as_bytes()) {
            return Err(
                "this file has a private key, which everyone who can read the site now has; keep only etcd.cert here",
            );
        }

        let (_, pem) = parse_x509_pem(text.as_bytes()).map_err(|_| INVALID)?;
        let parsed = pem.parse_x509().map_err(|_| INVALID)?;
        if parsed.is_ca() {
            return Err("this is the certificate of a CA; copy the client's etcd.cert instead");
        }

        let end = parsed.validity().not_after.timestamp();
        let expiry = if end - Timestamp::now().as_second() <= TTL_MAX {
            Some(Timestamp::from_second(end).map_err(|_| INVALID)?)
        } else {
            None
        };

        let key = read_public_key(&pem.contents.as_slice().into()).ok_or(INVALID)?;
        Ok(Self { key, expiry })
    }
}
