//! The CA that is derived from a secret, and the keys of hosts.

use std::sync::Arc;
use std::time::Duration;

use p256::elliptic_curve::sec1::ToSec1Point;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData, SanType, SerialNumber,
    SignatureAlgorithm, SigningKey, date_time_ymd,
};
use ring::rand::{SystemRandom, generate};
use ring::signature::{ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::sign::CertifiedKey;

use oxetcd_base::access::hash_key;
use oxetcd_base::access::hosts::KeyId;
use oxetcd_base::cluster::join_token::P256Key;
use oxetcd_base::cluster::secret::Secret;

use super::MEMBER_NAME;
use super::credentials::install;
use super::verify::{Members, name_ca};
use crate::net::tls::{Connector, Error, provider};

/// The CA of one secret. Its key and its name are the same wherever it is derived.
pub struct Ca {
    pub key: P256Key,
    pair: EcdsaKeyPair,
}

/// The private key of a host.
pub struct HostKey(KeyPair);

impl Ca {
    /// Derives the CA.
    pub fn derive(secret: &Secret) -> Result<Self, Error> {
        // One in 2^32 candidates is not below the order of the curve.
        let mut candidates = (0..=u8::MAX).map(|count| secret.derive(&[b'c', b'a', count]));
        let private = candidates.find_map(|bytes| p256::SecretKey::from_slice(&bytes).ok());
        let private = private.ok_or_else(|| Error::library("the secret gives no key"))?;
        let point = private.public_key().to_sec1_point(false);
        let key = P256Key(point.as_bytes().try_into().map_err(Error::library)?);
        let pair = EcdsaKeyPair::from_private_key_and_public_key(
            &ECDSA_P256_SHA256_ASN1_SIGNING,
            &private.to_bytes(),
            &key.0,
            &SystemRandom::new(),
        );
        let pair = pair.map_err(Error::library)?;
        Ok(Self { key, pair })
    }

    /// Returns a self-signed certificate of the CA, as PEM.
    pub(crate) fn to_pem(&self) -> Result<String, Error> {
        let certificate = self.describe()?.self_signed(self);
        Ok(certificate.map_err(Error::library)?.pem())
    }

    /// Returns the certificate of a client, as PEM. It has these URIs, and no name that a server could use.
    pub(super) fn issue_to_client(
        &self,
        name: &str,
        key: &P256Key,
        expiry: Option<u64>,
        uris: impl Iterator<Item = String>,
    ) -> Result<String, Error> {
        let mut params = describe_client(name)?;
        if let Some(expiry) = expiry {
            params.not_after = date_time_ymd(1970, 1, 1) + Duration::from_secs(expiry);
        }
        let uris = uris.map(|uri| uri.try_into().map(SanType::URI).map_err(Error::library));
        params.subject_alt_names = uris.collect::<Result<_, _>>()?;
        Ok(self.issue(params, key)?.pem())
    }

    /// Returns the certificate of a member with these host names and addresses.
    pub(super) fn issue_to_member(
        &self,
        key: &HostKey,
        hosts: &[String],
    ) -> Result<Arc<CertifiedKey>, Error> {
        let names = [hosts, &[MEMBER_NAME.to_owned()]].concat();
        let mut params = describe("oxetcd member", names)?;
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        key.certify(self.issue(params, &key.0)?.into())
    }

    fn issue(
        &self,
        mut params: CertificateParams,
        key: &impl PublicKeyData,
    ) -> Result<rcgen::Certificate, Error> {
        params.use_authority_key_identifier_extension = true;
        let issuer = Issuer::new(self.describe()?, self);
        params.signed_by(key, &issuer).map_err(Error::library)
    }

    fn describe(&self) -> Result<CertificateParams, Error> {
        let mut params = describe(&name_ca(&self.key), Vec::new())?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        Ok(params)
    }
}

impl HostKey {
    /// Makes a random key.
    pub fn generate() -> Result<Self, Error> {
        KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)
            .map(Self)
            .map_err(Error::library)
    }

    /// Parses a P-256 key in PKCS#8.
    pub fn from_pem(pem: &str) -> Option<Self> {
        let pair = KeyPair::from_pkcs8_pem_and_sign_algo(pem, &PKCS_ECDSA_P256_SHA256);
        pair.ok().map(Self)
    }

    /// Returns the private key. Do not log it.
    pub fn to_pem(&self) -> String {
        self.0.serialize_pem()
    }

    pub(super) fn to_der(&self) -> Vec<u8> {
        self.0.serialize_der()
    }

    /// Returns the public half.
    pub fn public(&self) -> P256Key {
        let mut point = [0; 65];
        point.copy_from_slice(self.0.der_bytes());
        P256Key(point)
    }

    /// Makes `connector` show this key in a self-signed certificate, and accept only members with one of these CAs.
    pub fn configure(
        &self,
        connector: &Connector,
        name: &str,
        cas: &[P256Key],
    ) -> Result<(), Error> {
        let certificate = describe_client(name)?.self_signed(&self.0);
        let own = self.certify(certificate.map_err(Error::library)?.into())?;
        let refusal = "it is not a member with the CA of this worker: the join token is of another cluster, or its secret \
                       was replaced (etcdctl token new makes another)";
        install(connector, &self.to_der(), own, Members::new(cas, refusal))
    }

    fn certify(&self, certificate: CertificateDer<'static>) -> Result<Arc<CertifiedKey>, Error> {
        let key = PrivateKeyDer::Pkcs8(self.to_der().into());
        let certified = CertifiedKey::from_der(vec![certificate], key, &provider());
        certified.map(Arc::new).map_err(Error::library)
    }
}

/// Returns the id of the key in a certificate. The parser is the one with which the handshake was verified.
pub fn identify_key(certificate: &CertificateDer<'_>) -> Option<KeyId> {
    let parsed = ParsedCertificate::try_from(certificate).ok()?;
    Some(hash_key(&parsed.subject_public_key_info()))
}

/// Returns the key of a certificate, if it is a P-256 key.
pub fn read_public_key(certificate: &CertificateDer<'_>) -> Option<P256Key> {
    let info = ParsedCertificate::try_from(certificate)
        .ok()?
        .subject_public_key_info();
    let key = P256Key(*info.last_chunk()?);
    (key.subject_public_key_info() == *info).then_some(key)
}

fn describe_client(name: &str) -> Result<CertificateParams, Error> {
    let mut params = describe(name, Vec::new())?;
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    Ok(params)
}

/// Returns the fields of a certificate that is valid from 1970 to the library's default, the year 4096.
fn describe(common_name: &str, hosts: Vec<String>) -> Result<CertificateParams, Error> {
    let mut params = CertificateParams::new(hosts).map_err(Error::library)?;
    params.distinguished_name = DistinguishedName::new();
    params
        .distinguished_name
        .push(DnType::CommonName, common_name);
    params.not_before = date_time_ymd(1970, 1, 1);
    params.is_ca = IsCa::ExplicitNoCa;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    // Firefox refuses two certificates with the same issuer and number.
    let serial: [u8; 16] = generate(&SystemRandom::new())
        .map_err(Error::library)?
        .expose();
    params.serial_number = Some(SerialNumber::from_slice(&serial));
    Ok(params)
}

impl PublicKeyData for Ca {
    fn der_bytes(&self) -> &[u8] {
        self.key.der_bytes()
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        self.key.algorithm()
    }
}

impl SigningKey for Ca {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        let signature = self.pair.sign(&SystemRandom::new(), message);
        Ok(signature
            .map_err(|_| rcgen::Error::RingUnspecified)?
            .as_ref()
            .to_vec())
    }
}

#[cfg(test)]
mod tests {
    use oxetcd_base::cluster::join_token::{Claims, ShortId};

    use super::*;

    /// The expected values were computed with Python's hmac and OpenSSL. Tokens in use depend on them.
    #[test]
    fn a_secret_gives_the_same_ca_and_token_in_every_release() {
        let secret = Secret::new([5; 32]);
        let ca = Ca::derive(&secret).expect("a CA").key;
        assert_eq!(ca.id().to_string(), "b95e4c28550a9487");
        let claims = Claims {
            id: ShortId([1; 8]),
            ca,
            expiry: None,
            role: "worker".to_owned(),
        };
        let expected = "oxetcd1.0101010101010101.BN-1rtMI-RdnWofYe3aeQ0tuMP4Am-EmxsqfAMrPQ0SQHtE1HouSusm_g8pHfF1YL\
                        TugqnEa5Pmo-WkqW_2_174AAAAAAAAAAHdvcmtlcoZzj0Sp2BN8LiLC6Gqt99jKi9QIJxKzv4oOaBXd05JrIMeHTg";
        assert_eq!(claims.sign(&secret).to_text(), expected);
    }
}
