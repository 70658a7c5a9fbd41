//! The credentials with which a host connects to the members, as text that its daemon can give to root.
//!
//! The text has words in hex: the private key, the certificate, and the key of each trusted CA.

use std::sync::Arc;

use data_encoding::HEXLOWER;
use tokio_rustls::rustls::pki_types::PrivateKeyDer;
use tokio_rustls::rustls::sign::CertifiedKey;

use oxetcd_base::cluster::join_token::P256Key;

use super::verify::Members;
use crate::net::tls::{Connector, Error, provider};

/// Makes `connector` show `certificate`, which is that of the private key `key_der`, and accept only `members`.
pub(super) fn install(
    connector: &Connector,
    key_der: &[u8],
    certificate: Arc<CertifiedKey>,
    members: Arc<Members>,
) -> Result<(), Error> {
    let own = certificate.end_entity_cert().map_err(Error::library)?;
    let mut words = vec![HEXLOWER.encode(key_der), HEXLOWER.encode(own)];
    words.extend(members.cas.iter().map(P256Key::to_string));

    connector.use_managed(certificate, members, &words.join(" "))
}

/// Returns a connector with the result of [`Connector::export_credentials`], or `None` if that is not valid.
pub fn import_credentials(text: &str) -> Option<Connector> {
    let mut words = text.split(' ');
    let mut decode_word = || HEXLOWER.decode(words.next()?.as_bytes()).ok();
    let key = PrivateKeyDer::Pkcs8(decode_word()?.into());
    let own = CertifiedKey::from_der(vec![decode_word()?.into()], key, &provider()).ok()?;

    let cas: Vec<P256Key> = words.map(P256Key::parse).collect::<Option<_>>()?;
    let members = Members::new(&cas, "it is not a member of this host's cluster");

    let connector = Connector::required();
    connector.use_managed(Arc::new(own), members, text).ok()?;
    Some(connector)
}
