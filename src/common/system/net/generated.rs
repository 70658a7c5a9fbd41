//! TLS with a certificate that is generated at the start, and that nobody verifies.

use std::sync::Arc;

use rcgen::{CertificateParams, KeyPair, PKCS_ECDSA_P256_SHA256};
use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::crypto::{
    CryptoProvider, WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
};
use tokio_rustls::rustls::pki_types::{
    CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, ServerName, UnixTime,
};
use tokio_rustls::rustls::{
    self, ClientConfig, DigitallySignedStruct, ServerConfig, SignatureScheme,
    SupportedProtocolVersion,
};

/// The name in generated certificates.
pub(super) const NAME: &str = "oxetcd";

/// The expiry of generated certificates, in seconds since 1970: the library's default, in the year 4096.
pub(super) const EXPIRY: i64 = 67_090_118_400;

/// Returns the settings of a server with a new certificate.
pub(super) fn server_config(
    provider: Arc<CryptoProvider>,
    versions: &[&'static SupportedProtocolVersion],
) -> Result<ServerConfig, rustls::Error> {
    let to_error = |error: rcgen::Error| rustls::Error::General(error.to_string());
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(to_error)?;
    let params = CertificateParams::new([NAME.to_owned()]).map_err(to_error)?;
    let certificate = params.self_signed(&key).map_err(to_error)?;

    let key = PrivatePkcs8KeyDer::from(key.serialize_der());
    ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(versions)?
        .with_no_client_auth()
        .with_single_cert(vec![certificate.der().clone()], PrivateKeyDer::Pkcs8(key))
}

/// Returns the settings of a client that accepts any certificate, and its verifier.
pub(super) fn client_config(
    provider: Arc<CryptoProvider>,
    versions: &[&'static SupportedProtocolVersion],
) -> Result<(ClientConfig, Arc<dyn ServerCertVerifier>), rustls::Error> {
    let verifier = Arc::new(AnyCertificate::WithKey(provider.clone()));
    let config = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(versions)?
        .dangerous()
        .with_custom_certificate_verifier(verifier.clone())
        .with_no_client_auth();
    Ok((config, verifier))
}

/// A verifier that accepts any certificate.
#[derive(Debug)]
pub(super) enum AnyCertificate {
    /// The server must prove that it holds the certificate's key.
    WithKey(Arc<CryptoProvider>),
    /// Nothing is checked, as `--insecure-skip-tls-verify` asks. This also admits the P-521 keys of etcd's `--auto-tls`,
    /// whose signatures the provider cannot check.
    Unchecked(Arc<CryptoProvider>),
}

impl AnyCertificate {
    pub(super) fn algorithms(&self) -> &WebPkiSupportedAlgorithms {
        let (Self::WithKey(provider) | Self::Unchecked(provider)) = self;
        &provider.signature_verification_algorithms
    }
}

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        match self {
            Self::WithKey(_) => {
                verify_tls12_signature(message, certificate, signed, self.algorithms())
            }
            Self::Unchecked(_) => Ok(HandshakeSignatureValid::assertion()),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        match self {
            Self::WithKey(_) => {
                verify_tls13_signature(message, certificate, signed, self.algorithms())
            }
            Self::Unchecked(_) => Ok(HandshakeSignatureValid::assertion()),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let mut schemes = self.algorithms().supported_schemes();
        if matches!(self, Self::Unchecked(_)) {
            schemes.push(SignatureScheme::ECDSA_NISTP521_SHA512);
        }
        schemes
    }
}
