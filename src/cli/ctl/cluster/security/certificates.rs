//! A CA in a directory, and the certificates that it signs, each in a directory of its holder. No file is
//! overwritten, and none is readable by other users.

use std::fs;
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use jiff::Timestamp;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, SerialNumber, date_time_ymd,
};
use ring::rand::{SecureRandom, SystemRandom};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::pem::parse_x509_pem;

use oxetcd_system::host::atomic_file::{self, Attributes, PRIVATE};
use oxetcd_system::host::private_directory;
use oxetcd_system::net::tls::{Connector, Trust};

/// The name in the certificate of the CA. It must not change: renewed certificates name it as their issuer.
const AUTHORITY: &str = "etcd CA";

/// The validity of the CA, in days.
const AUTHORITY_DAYS: u16 = 3650;

/// The files of a certificate's holder. They have the names of the systemd credentials that etcd.service reads.
pub(crate) const CERTIFICATE: &str = "etcd.cert";
pub(crate) const KEY: &str = "etcd.key";
pub(crate) const CA: &str = "etcd.ca";

/// The names by which programs on the same host connect.
const LOCAL: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// The holder of a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Subject {
    /// The common name, and the name of the directory.
    pub(crate) name: String,
    /// DNS names and addresses; none for a client.
    hosts: Vec<String>,
}

/// The outcome for one certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// It is new.
    Created,
    /// It replaces an older one.
    Renewed,
    /// It existed.
    Kept,
    /// A renewal has left it out.
    Skipped,
}

/// A failure to create a certificate.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// A file or the directory cannot be read or written.
    #[error("{0}: {1}")]
    File(PathBuf, io::Error),
    /// A certificate exists without its key.
    #[error("{0} exists without {1}: restore the key, or remove the certificate")]
    NoKey(PathBuf, PathBuf),
    /// A key cannot be used.
    #[error("{0}: not a usable key: {1}")]
    Key(PathBuf, rcgen::Error),
    /// The CA certificate is not of the CA key, or from another program.
    #[error(
        "{0} was not created by etcdctl tls init with the key beside it: use another directory"
    )]
    OtherAuthority(PathBuf),
    /// A certificate is not one that the CA has issued for its directory.
    #[error("{0} was not issued by this CA for the name of its directory")]
    Foreign(PathBuf),
    /// A key is not the one in the certificate beside it.
    #[error(
        "{0} is not the key of the certificate beside it: restore that key, or sign this one with tls init --renew"
    )]
    OtherKey(PathBuf),
    /// The library rejects a name.
    #[error("no certificate for {0}: {1}")]
    Certificate(String, rcgen::Error),
}

impl Subject {
    /// Returns whether it is a client, which has no addresses.
    pub(crate) fn is_client(&self) -> bool {
        self.hosts.is_empty()
    }

    /// Parse the host of a member: `HOST` or `NAME=HOST`.
    ///
    /// # Errors
    ///
    /// A description of the problem.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let (name, host) = text.split_once('=').unwrap_or((text, text));
        let name = check_name(name)?;
        if host.is_empty()
            || host.contains(['/', ':']) && host.parse::<std::net::Ipv6Addr>().is_err()
        {
            return Err(String::from(
                "expected an address or a DNS name, without scheme and port",
            ));
        }
        let mut hosts = vec![host.to_owned()];
        if name != host {
            hosts.push(name.clone());
        }
        hosts.extend(LOCAL.map(String::from));
        Ok(Self { name, hosts })
    }

    /// Parse the name of a client.
    ///
    /// # Errors
    ///
    /// A description of the problem.
    pub(crate) fn parse_client(text: &str) -> Result<Self, String> {
        let (name, hosts) = (check_name(text)?, Vec::new());
        Ok(Self { name, hosts })
    }
}

fn check_name(name: &str) -> Result<String, String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._:".contains(&byte);
    match name {
        "ca" => Err(String::from("ca is the name of the CA")),
        _ if name.is_empty()
            || name.len() > 64
            || name.starts_with('.')
            || !name.bytes().all(is_allowed) =>
        {
            Err(String::from(
                "expected a name of 1 to 64 letters, digits, -, . and _",
            ))
        }
        _ => Ok(name.to_owned()),
    }
}

/// A CA whose key and certificate are in a directory.
pub(crate) struct Authority {
    directory: PathBuf,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    /// Open the CA in a directory, or create it.
    ///
    /// # Errors
    ///
    /// Any [`Error`].
    pub(crate) fn open(directory: &Path) -> Result<(Self, Outcome), Error> {
        create_directory(directory)?;
        let certificate = directory.join("ca.crt");
        let key = get_or_create_key(&directory.join("ca.key"), &certificate)?;
        let mut params = new_params(AUTHORITY, Vec::new(), AUTHORITY_DAYS)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let failed = |error| Error::Certificate(AUTHORITY.to_owned(), error);
        let outcome = if certificate.exists() {
            Outcome::Kept
        } else {
            let signed = params.self_signed(&key).map_err(failed)?;
            create_file(&certificate, &signed.pem())?;
            Outcome::Created
        };
        let authority = Self {
            directory: directory.to_owned(),
            issuer: Issuer::new(params, key),
        };
        authority.check(&certificate)?;
        Ok((authority, outcome))
    }

    /// Check that the certificate of the CA verifies what its key signs.
    fn check(&self, certificate: &Path) -> Result<(), Error> {
        let other = || Error::OtherAuthority(certificate.to_owned());
        let failed = |error| Error::Certificate(AUTHORITY.to_owned(), error);
        let host = LOCAL[0];
        let params = new_params(host, vec![host.to_owned()], 1)?;
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(failed)?;
        let signed = params.signed_by(&key, &self.issuer).map_err(failed)?;
        let verifier = Connector::open(Trust::Only(certificate.to_owned()), None);
        let is_trusted =
            verifier.is_ok_and(|verifier| verifier.is_trusted(host, &[signed.der().clone()]));
        is_trusted.ok_or_else(other)
    }

    /// Returns the names of the directories that have a certificate, sorted.
    ///
    /// # Errors
    ///
    /// [`Error::File`].
    pub(crate) fn list_holders(&self) -> Result<Vec<String>, Error> {
        let entries =
            fs::read_dir(&self.directory).and_then(Iterator::collect::<io::Result<Vec<_>>>);
        let entries = entries.map_err(|error| Error::File(self.directory.clone(), error))?;
        // A directory that cannot be searched may have one.
        let is_holder =
            |path: PathBuf| path.is_dir() && path.join(CERTIFICATE).try_exists().unwrap_or(true);
        let holders = entries.iter().filter(|entry| is_holder(entry.path()));
        let mut names: Vec<String> = holders
            .map(|entry| entry.file_name().to_string_lossy().into_owned())
            .collect();
        names.sort();
        Ok(names)
    }

    /// Reads the subject of the certificate in the directory `name`, which may have expired.
    ///
    /// # Errors
    ///
    /// [`Error::File`], [`Error::Foreign`], or an error of its key.
    pub(crate) fn read_subject(&self, name: &str) -> Result<Subject, Error> {
        let path = self.directory.join(name).join(CERTIFICATE);
        let (own, ca) = (read(&path)?, read(&self.directory.join("ca.crt"))?);
        let subject = parse_subject(&own, &ca).filter(|subject| subject.name == name);
        let subject = subject.ok_or_else(|| Error::Foreign(path.clone()))?;
        let file = path.with_file_name(KEY);
        let key = get_or_create_key(&file, &path)?;
        let certified = inspect(&path, |own| {
            own.public_key().subject_public_key.data.to_vec()
        });
        let is_own = certified.as_deref() == Some(key.public_key_raw());
        is_own.then_some(subject).ok_or(Error::OtherKey(file))
    }

    /// Create the certificate of a subject, and its key if there is none. An existing certificate is kept, unless
    /// `is_renewal`.
    ///
    /// # Errors
    ///
    /// Any [`Error`].
    pub(crate) fn issue(
        &self,
        subject: &Subject,
        days: u16,
        is_renewal: bool,
    ) -> Result<Outcome, Error> {
        let name = &subject.name;
        let directory = self.directory.join(name);
        create_directory(&directory)?;
        let (certificate, ca) = (directory.join(CERTIFICATE), directory.join(CA));
        let exists = certificate.exists();
        if exists && !is_renewal {
            return Ok(Outcome::Kept);
        }
        let key = get_or_create_key(&directory.join(KEY), &certificate)?;
        if !ca.exists() {
            create_file(&ca, &read(&self.directory.join("ca.crt"))?)?;
        }
        let mut params = new_params(name, subject.hosts.clone(), days)?;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        if !subject.is_client() {
            let server = ExtendedKeyUsagePurpose::ServerAuth;
            params.extended_key_usages.push(server);
        }
        let failed = |error| Error::Certificate(name.clone(), error);
        let signed = params.signed_by(&key, &self.issuer).map_err(failed)?;
        if !exists {
            create_file(&certificate, &signed.pem())?;
            return Ok(Outcome::Created);
        }
        let new = directory.join("new");
        let old = self.directory.join(format!("{name}.old.crt"));
        // An interrupted run may have left one.
        let _ = fs::remove_file(&new);
        create_file(&new, &signed.pem())?;
        let renamed =
            fs::copy(&certificate, &old).and_then(|_| atomic_file::commit(&new, &certificate));
        renamed.map_err(|error| Error::File(certificate, error))?;
        Ok(Outcome::Renewed)
    }
}

/// Returns whether the directory of a holder has the certificate of a member.
pub(super) fn is_member(holder: &Path) -> bool {
    let is_server = inspect(
        &holder.join(CERTIFICATE),
        |own| matches!(own.extended_key_usage(), Ok(Some(usage)) if usage.value.server_auth),
    );
    is_server == Some(true)
}

/// Reads when the certificate in the directory of a holder expires.
pub(super) fn read_expiry(holder: &Path) -> Option<Timestamp> {
    let seconds = inspect(&holder.join(CERTIFICATE), |own| {
        own.validity().not_after.timestamp()
    });
    Timestamp::from_second(seconds?).ok()
}

/// Returns a property of the certificate in a file; none if that cannot be read.
fn inspect<T>(path: &Path, property: impl FnOnce(&X509Certificate<'_>) -> T) -> Option<T> {
    let (_, pem) = parse_x509_pem(read(path).ok()?.as_bytes()).ok()?;
    Some(property(&pem.parse_x509().ok()?))
}

/// Returns the subject of a certificate that names the key of `ca` as its issuer's. Both are PEM.
fn parse_subject(certificate: &str, ca: &str) -> Option<Subject> {
    let [own, ca] = [certificate, ca].map(|text| parse_x509_pem(text.as_bytes()).ok());
    let ((_, own), (_, ca)) = (own?, ca?);
    let (own, ca) = (own.parse_x509().ok()?, ca.parse_x509().ok()?);
    let is_issued = own.iter_extensions().any(|of_own| {
        ca.iter_extensions().any(|of_ca| {
            matches!((of_own.parsed_extension(), of_ca.parsed_extension()),
                (ParsedExtension::AuthorityKeyIdentifier(issuer), ParsedExtension::SubjectKeyIdentifier(key))
                if issuer.key_identifier.as_ref() == Some(key))
        })
    });
    let name = own
        .subject()
        .iter_common_name()
        .next()?
        .as_str()
        .ok()?
        .to_owned();
    let names = own.subject_alternative_name().ok()?;
    let hosts = names.iter().flat_map(|names| &names.value.general_names);
    let hosts = hosts.map(to_host).collect::<Option<_>>()?;
    is_issued.then_some(Subject { name, hosts })
}

/// Returns the DNS name or the address in a subject alternative name.
fn to_host(name: &GeneralName<'_>) -> Option<String> {
    if let GeneralName::DNSName(name) = name {
        return Some((*name).to_owned());
    }
    let GeneralName::IPAddress(bytes) = *name else {
        return None;
    };
    let address = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    let address = address.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from));
    Some(address.ok()?.to_string())
}

fn new_params(name: &str, hosts: Vec<String>, days: u16) -> Result<CertificateParams, Error> {
    const DAY: Duration = Duration::from_secs(24 * 3600);
    let failed = |error| Error::Certificate(name.to_owned(), error);
    let mut params = CertificateParams::new(hosts).map_err(failed)?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    // The default is made of the key, which a renewed certificate keeps.
    let mut serial = [0; 16];
    let filled = SystemRandom::new().fill(&mut serial);
    filled.map_err(|_| failed(rcgen::Error::RingUnspecified))?;
    params.serial_number = Some(SerialNumber::from_slice(&serial));
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    // Clocks of other hosts may be behind.
    params.not_before = date_time_ymd(1970, 1, 1) + now.saturating_sub(DAY);
    params.not_after = date_time_ymd(1970, 1, 1) + now + DAY * u32::from(days);
    Ok(params)
}

fn create_directory(directory: &Path) -> Result<(), Error> {
    private_directory::create(directory).map_err(|error| Error::File(directory.to_owned(), error))
}

/// The key in a file; a new one if neither it nor its certificate exists.
fn get_or_create_key(path: &Path, certificate: &Path) -> Result<KeyPair, Error> {
    let unusable = |error| Error::Key(path.to_owned(), error);
    if path.exists() {
        return KeyPair::from_pem(&read(path)?).map_err(unusable);
    }
    if certificate.exists() {
        return Err(Error::NoKey(certificate.to_owned(), path.to_owned()));
    }
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(unusable)?;
    create_file(path, &key.serialize_pem())?;
    Ok(key)
}

fn read(path: &Path) -> Result<String, Error> {
    oxetcd_system::net::pem::read(path).map_err(|error| Error::File(path.to_owned(), error))
}

/// Create a file that only its owner can read; an existing one is an error.
fn create_file(path: &Path, text: &str) -> Result<(), Error> {
    atomic_file::create(path, text.as_bytes(), Attributes::from_mode(PRIVATE))
        .and_then(|_| atomic_file::sync_directory_of(path))
        .map_err(|error| Error::File(path.to_owned(), error))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use oxetcd_system::config::TlsFiles;
    use oxetcd_system::net::tls::Acceptor;

    use super::*;

    fn issue(directory: &Path, text: &str, is_renewal: bool) -> Outcome {
        let (authority, _) = Authority::open(directory).expect("a CA");
        let subject = Subject::parse(text).expect("a host");
        authority
            .issue(&subject, 30, is_renewal)
            .expect("a certificate")
    }

    fn text(path: PathBuf) -> String {
        read(&path).expect("a file")
    }

    fn serial(path: PathBuf) -> Vec<u8> {
        let (_, pem) = parse_x509_pem(text(path).as_bytes()).expect("PEM");
        let certificate = pem.parse_x509().expect("a certificate");
        certificate.raw_serial().to_vec()
    }

    #[test]
    fn nothing_is_overwritten_and_nobody_else_can_read_it() {
        let scratch = tempfile::tempdir().expect("a directory");
        let directory = scratch.path().join("tls");
        assert_eq!(issue(&directory, "n1=10.0.0.1", false), Outcome::Created);
        let names = [
            "ca.crt",
            "ca.key",
            "n1/etcd.cert",
            "n1/etcd.key",
            "n1/etcd.ca",
        ];
        let before = names.map(|name| text(directory.join(name)));
        for name in names {
            let mode = fs::metadata(directory.join(name))
                .expect("a file")
                .permissions()
                .mode();
            assert_eq!(mode & 0o777, 0o600, "{name}");
        }
        assert_eq!(issue(&directory, "n1=10.0.0.1", false), Outcome::Kept);
        assert_eq!(names.map(|name| text(directory.join(name))), before);

        assert_eq!(issue(&directory, "n1=10.0.0.1", true), Outcome::Renewed);
        assert_eq!(text(directory.join("n1.old.crt")), before[2]);
        assert_ne!(text(directory.join("n1/etcd.cert")), before[2]);
        assert_eq!(text(directory.join("n1/etcd.key")), before[3]);
        assert_ne!(
            serial(directory.join("n1/etcd.cert")),
            serial(directory.join("n1.old.crt"))
        );

        fs::remove_file(directory.join("n1/etcd.key")).expect("removed");
        let (authority, _) = Authority::open(&directory).expect("a CA");
        let subject = Subject::parse("n1").expect("a host");
        let error = authority.issue(&subject, 30, true).expect_err("no key");
        assert!(matches!(error, Error::NoKey(..)), "{error}");
    }

    #[test]
    fn the_subject_is_read_back_from_a_certificate_of_this_ca() {
        let scratch = tempfile::tempdir().expect("a directory");
        let [own, other] = ["own", "other"].map(|name| scratch.path().join(name));
        let (authority, _) = Authority::open(&own).expect("a CA");
        let hosts = ["n1=10.0.0.1", "fd00::1", "n3=db.example"].map(Subject::parse);
        for subject in hosts
            .into_iter()
            .chain([Subject::parse_client("system:node")])
        {
            let subject = subject.expect("valid");
            authority.issue(&subject, 30, false).expect("issued");
            assert_eq!(authority.read_subject(&subject.name).ok(), Some(subject));
        }
        issue(&other, "n4", false);
        fs::rename(other.join("n4"), own.join("n4")).expect("moved");
        fs::rename(own.join("n1"), own.join("n2")).expect("moved");
        for name in ["n2", "n4"] {
            assert!(
                matches!(authority.read_subject(name), Err(Error::Foreign(_))),
                "{name}"
            );
        }
        assert_eq!(
            authority.list_holders().expect("listed"),
            ["fd00::1", "n2", "n3", "n4", "system:node"]
        );
    }

    #[test]
    fn members_trust_each_other_and_clients_are_accepted() {
        let scratch = tempfile::tempdir().expect("a directory");
        let directory = scratch.path();
        issue(directory, "n1=10.0.0.1", false);
        let (authority, _) = Authority::open(directory).expect("a CA");
        let client = Subject::parse_client("client").expect("a client");
        authority.issue(&client, 30, false).expect("a certificate");
        let files = |name: &str| TlsFiles {
            cert: directory.join(name).join(CERTIFICATE),
            key: directory.join(name).join(KEY),
            ca: Some(directory.join(name).join(CA)),
        };
        let chain = |name: &str| {
            use tokio_rustls::rustls::pki_types::CertificateDer;
            use tokio_rustls::rustls::pki_types::pem::PemObject;
            vec![CertificateDer::from_pem_file(files(name).cert).expect("a certificate")]
        };
        let port = Acceptor::open(files("n1")).expect("usable");
        assert!(port.is_trusted(&chain("n1")) && port.is_trusted(&chain("client")));
        let connector = Connector::of_member(files("n1")).expect("usable");
        for host in ["10.0.0.1", "n1", "localhost", "127.0.0.1"] {
            assert!(connector.is_trusted(host, &chain("n1")), "{host}");
        }
        assert!(!connector.is_trusted("10.0.0.2", &chain("n1")));
        assert!(!connector.is_trusted("client", &chain("client")));
    }

    #[test]
    fn the_certificate_of_another_ca_is_refused() {
        let scratch = tempfile::tempdir().expect("a directory");
        issue(&scratch.path().join("a"), "n1", false);
        issue(&scratch.path().join("b"), "n1", false);
        fs::copy(
            scratch.path().join("a/ca.crt"),
            scratch.path().join("b/ca.crt"),
        )
        .expect("copied");
        let error = Authority::open(&scratch.path().join("b"))
            .err()
            .expect("refused");
        assert!(matches!(error, Error::OtherAuthority(_)), "{error}");
    }

    #[test]
    fn hosts_are_names_or_addresses() {
        let hosts = |text: &str| {
            Subject::parse(text).map(|subject| (subject.name, subject.hosts[0].clone()))
        };
        let pair = |name: &str, host: &str| Ok((name.to_owned(), host.to_owned()));
        assert_eq!(hosts("n1=10.0.0.1"), pair("n1", "10.0.0.1"));
        assert_eq!(hosts("fd00::1"), pair("fd00::1", "fd00::1"));
        for bad in ["", "ca", "a/b", "n1=", "http://a", "a:4001", "../x", ".x"] {
            assert!(Subject::parse(bad).is_err(), "{bad}");
        }
    }
}
