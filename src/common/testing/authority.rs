//! A certificate authority for tests.

use std::fs;
use std::path::{Path, PathBuf};

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

/// A certificate authority with its certificates in one folder.
pub struct Authority {
    folder: PathBuf,
    issuer: CertifiedIssuer<'static, KeyPair>,
}

impl Authority {
    /// Create an authority with the certificate `FOLDER/ca.crt`.
    pub fn new(folder: &Path) -> Self {
        Self::with_expiry(folder, 4096)
    }

    /// Creates one whose own certificate expires at the start of `year`.
    pub fn with_expiry(folder: &Path, year: i32) -> Self {
        fs::create_dir_all(folder).expect("a folder");
        let mut params = CertificateParams::new(Vec::new()).expect("parameters");
        params.not_after = rcgen::date_time_ymd(year, 1, 1);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
        let issuer = CertifiedIssuer::self_signed(params, key).expect("signed");
        fs::write(folder.join("ca.crt"), issuer.pem()).expect("written");
        Self {
            folder: folder.to_path_buf(),
            issuer,
        }
    }

    /// Path of the certificate of the authority.
    pub fn certificate(&self) -> PathBuf {
        self.folder.join("ca.crt")
    }

    /// Sign a certificate for this host and with this common name. Returns the paths of `NAME.crt` and `NAME.key`.
    pub fn sign(&self, name: &str) -> (PathBuf, PathBuf) {
        self.sign_for(name, &["127.0.0.1", "localhost"])
    }

    /// The same for other hosts.
    pub fn sign_for(&self, name: &str, hosts: &[&str]) -> (PathBuf, PathBuf) {
        let hosts: Vec<String> = hosts.iter().map(|&host| host.to_owned()).collect();
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
        let mut params = CertificateParams::new(hosts).expect("parameters");
        params.distinguished_name.push(DnType::CommonName, name);
        let signed = params.signed_by(&key, &self.issuer).expect("signed");
        let cert_file = self.folder.join(format!("{name}.crt"));
        let key_file = self.folder.join(format!("{name}.key"));
        fs::write(&cert_file, signed.pem()).expect("written");
        fs::write(&key_file, key.serialize_pem()).expect("written");
        (cert_file, key_file)
    }
}
