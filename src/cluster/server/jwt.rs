//! Verification of the JWTs that another program has signed with the key of `auth-token jwt`.

use std::fs;
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::hmac;
use ring::signature::{self, UnparsedPublicKey, VerificationAlgorithm};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio_rustls::rustls::crypto::ring::sign::any_supported_type;
use tokio_rustls::rustls::pki_types::PrivateKeyDer;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use x509_parser::pem::parse_x509_pem;
use x509_parser::prelude::{FromDer, SubjectPublicKeyInfo, X509Certificate};

use oxetcd_system::config::JwtOptions;

/// The key that verifies tokens, for the only algorithm that they may name.
pub(crate) struct JwtKey {
    algorithm: String,
    verifier: Verifier,
}

enum Verifier {
    Secret(hmac::Key),
    Public(UnparsedPublicKey<Vec<u8>>),
}

/// The reason why the options give no key.
#[derive(Debug, thiserror::Error)]
#[error("auth-token: no JWT is accepted, because {0}")]
pub(crate) struct UnusableKey(String);

#[derive(Deserialize)]
struct JoseHeader {
    alg: String,
}

/// The claims that etcd reads. It takes any JSON number for each of the numbers.
#[derive(Deserialize)]
pub(crate) struct Claims {
    pub(crate) username: String,
    pub(crate) revision: f64,
    pub(crate) exp: Option<f64>,
    pub(crate) nbf: Option<f64>,
}

impl JwtKey {
    /// Reads the key.
    ///
    /// # Errors
    ///
    /// The algorithm is not supported, or no readable file has a key for it.
    pub(crate) fn open(options: &JwtOptions) -> Result<Self, UnusableKey> {
        // The lengths of the encoded public keys. Those of RSA have 2048 to 8192 bits.
        let rsa = || 268..=1048;
        let verifier = match options.sign_method.as_str() {
            "HS256" => read_secret(options, hmac::HMAC_SHA256),
            "HS384" => read_secret(options, hmac::HMAC_SHA384),
            "HS512" => read_secret(options, hmac::HMAC_SHA512),
            "RS256" => read_public(options, &signature::RSA_PKCS1_2048_8192_SHA256, rsa()),
            "RS384" => read_public(options, &signature::RSA_PKCS1_2048_8192_SHA384, rsa()),
            "RS512" => read_public(options, &signature::RSA_PKCS1_2048_8192_SHA512, rsa()),
            "PS256" => read_public(options, &signature::RSA_PSS_2048_8192_SHA256, rsa()),
            "PS384" => read_public(options, &signature::RSA_PSS_2048_8192_SHA384, rsa()),
            "PS512" => read_public(options, &signature::RSA_PSS_2048_8192_SHA512, rsa()),
            "ES256" => read_public(options, &signature::ECDSA_P256_SHA256_FIXED, 65..=65),
            "ES384" => read_public(options, &signature::ECDSA_P384_SHA384_FIXED, 97..=97),
            "EdDSA" => read_public(options, &signature::ED25519, 32..=32),
            other => Err(UnusableKey(format!(
                "sign-method={other} is not supported: use RS256, PS256, ES256, EdDSA or HS256"
            ))),
        };
        Ok(Self {
            algorithm: options.sign_method.clone(),
            verifier: verifier?,
        })
    }

    /// Returns the claims of a token that this key has signed.
    pub(crate) fn read_claims(&self, token: &str) -> Option<Claims> {
        let (signed, signature) = token.rsplit_once('.')?;
        let signature = URL_SAFE_NO_PAD.decode(signature).ok()?;
        let (header, claims) = signed.split_once('.')?;
        if decode::<JoseHeader>(header)?.alg != self.algorithm {
            return None;
        }

        match &self.verifier {
            Verifier::Secret(key) => hmac::verify(key, signed.as_bytes(), &signature).ok()?,
            Verifier::Public(key) => key.verify(signed.as_bytes(), &signature).ok()?,
        }
        decode(claims)
    }
}

fn decode<T: DeserializeOwned>(part: &str) -> Option<T> {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(part).ok()?).ok()
}

fn read_file(path: &Path) -> Result<Vec<u8>, UnusableKey> {
    fs::read(path)
        .map_err(|error| UnusableKey(format!("{} cannot be read: {error}", path.display())))
}

/// Reads the secret, which is the whole file of `priv-key`.
fn read_secret(options: &JwtOptions, algorithm: hmac::Algorithm) -> Result<Verifier, UnusableKey> {
    let path = options
        .private_key
        .as_deref()
        .ok_or_else(|| UnusableKey("priv-key is not set".into()))?;
    let secret = read_file(path)?;
    if secret.is_empty() {
        return Err(UnusableKey(format!("{} is empty", path.display())));
    }
    Ok(Verifier::Secret(hmac::Key::new(algorithm, &secret)))
}

/// Reads the public key from `pub-key`, or else derives it from `priv-key`.
fn read_public(
    options: &JwtOptions,
    algorithm: &'static dyn VerificationAlgorithm,
    lengths: std::ops::RangeInclusive<usize>,
) -> Result<Verifier, UnusableKey> {
    let (path, key) = match (&options.public_key, &options.private_key) {
        (Some(path), _) => (path, parse_public(&read_file(path)?)),
        (None, Some(path)) => (path, derive_public(&read_file(path)?)),
        (None, None) => return Err(UnusableKey("neither pub-key nor priv-key is set".into())),
    };

    let key = key
        .filter(|key| lengths.contains(&key.len()))
        .ok_or_else(|| {
            UnusableKey(format!(
                "{} has no key for {} in PEM (one of RSA needs at least 2048 bits)",
                path.display(),
                options.sign_method
            ))
        })?;
    Ok(Verifier::Public(UnparsedPublicKey::new(algorithm, key)))
}

fn parse_public(file: &[u8]) -> Option<Vec<u8>> {
    let (_, pem) = parse_x509_pem(file).ok()?;
    match pem.label.as_str() {
        "RSA PUBLIC KEY" => Some(pem.contents),
        "CERTIFICATE" => {
            let (_, certificate) = X509Certificate::from_der(&pem.contents).ok()?;
            unwrap_key(certificate.public_key().raw)
        }
        _ => unwrap_key(&pem.contents),
    }
}

fn derive_public(file: &[u8]) -> Option<Vec<u8>> {
    let private = any_supported_type(&PrivateKeyDer::from_pem_slice(file).ok()?).ok()?;
    unwrap_key(&private.public_key()?)
}

/// Returns the key in a `SubjectPublicKeyInfo`.
fn unwrap_key(info: &[u8]) -> Option<Vec<u8>> {
    let (_, info) = SubjectPublicKeyInfo::from_der(info).ok()?;
    Some(info.subject_public_key.data.to_vec())
}
