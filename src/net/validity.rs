//! The validity period of a certificate.

use std::path::{Path, PathBuf};
use std::time::Duration;

use jiff::Timestamp;
use tokio_rustls::rustls::CertificateError;
use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};
use x509_parser::parse_x509_certificate;

use super::certificate;

/// The time before a certificate's expiry from which there are warnings.
const WARN_BEFORE: Duration = Duration::from_secs(30 * 24 * 3600);

/// The end of the validity of a certificate that is in use. Its file may have been replaced since it was read.
#[derive(Debug)]
pub(crate) struct Expiry {
    pub(crate) file: PathBuf,
    pub(crate) time: Timestamp,
}

impl Expiry {
    /// Returns the expiry of a chain that was read from `file`; none if it cannot be parsed.
    pub(super) fn of(file: &Path, chain: &[CertificateDer<'_>]) -> Option<Self> {
        let seconds = certificate::expiry(find_first_to_expire(chain)?)?;
        Some(Self {
            file: file.to_owned(),
            time: Timestamp::from_second(seconds).ok()?,
        })
    }

    /// Returns whether the time has come. The last second is still valid.
    pub(crate) fn has_passed(&self) -> bool {
        Timestamp::now().as_second() > self.time.as_second()
    }

    /// Describes a certificate that has expired.
    pub(crate) fn describe(&self) -> String {
        format!(
            "the certificate in {} expired on {}",
            self.file.display(),
            self.time
        )
    }
}

/// Returns the certificate or the intermediate that ends the validity of a chain. An appended root is not checked.
fn find_first_to_expire<'c, 'd>(chain: &'c [CertificateDer<'d>]) -> Option<&'c CertificateDer<'d>> {
    let (own, others) = chain.split_first()?;
    let intermediates = others
        .iter()
        .filter(|one| !certificate::is_self_issued(one));
    let all = std::iter::once(own).chain(intermediates);
    all.min_by_key(|one| certificate::expiry(one).unwrap_or(i64::MAX))
}

/// Checks that a certificate is valid at `time`.
pub(super) fn check(
    certificate: &CertificateDer<'_>,
    time: UnixTime,
) -> Result<(), CertificateError> {
    let (_, parsed) =
        parse_x509_certificate(certificate).map_err(|_| CertificateError::BadEncoding)?;
    let [not_before, not_after] = [parsed.validity().not_before, parsed.validity().not_after]
        .map(|bound| u64::try_from(bound.timestamp()).unwrap_or(0))
        .map(|seconds| UnixTime::since_unix_epoch(Duration::from_secs(seconds)));
    if time < not_before {
        Err(CertificateError::NotValidYetContext { time, not_before })
    } else if time > not_after {
        Err(CertificateError::ExpiredContext { time, not_after })
    } else {
        Ok(())
    }
}

/// Returns why the first certificate of a chain is not valid at a time, such as `expired on 2026-01-01T00:00:00Z`.
pub(super) fn find_problem(chain: &[CertificateDer<'_>], at: UnixTime) -> Option<String> {
    let problem = check(chain.first()?, at).err()?;
    if let CertificateError::ExpiredContext { not_after, .. } = problem {
        Some(format!("expired on {}", show(not_after)))
    } else if let CertificateError::NotValidYetContext { not_before, .. } = problem {
        Some(format!("is not valid before {}", show(not_before)))
    } else {
        None
    }
}

/// A warning about a certificate that has expired, or expires soon; none otherwise.
pub(super) fn describe_expiry(file: &Path, chain: &[CertificateDer<'_>]) -> Option<String> {
    let now = UnixTime::now();
    let file = file.display();
    let weakest = std::slice::from_ref(find_first_to_expire(chain)?);
    if let Some(problem) = find_problem(chain, now).or_else(|| find_problem(weakest, now)) {
        return Some(format!("the certificate in {file} {problem}"));
    }
    let soon = Duration::from_secs(now.as_secs()) + WARN_BEFORE;
    let problem = find_problem(weakest, UnixTime::since_unix_epoch(soon))?;
    let expires = problem.replacen("expired", "expires", 1);
    Some(format!("the certificate in {file} {expires}: renew it"))
}

pub(super) fn show(time: UnixTime) -> String {
    let seconds = i64::try_from(time.as_secs()).unwrap_or(i64::MAX);
    Timestamp::from_second(seconds)
        .map_or_else(|_| String::from("a date far away"), |time| time.to_string())
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DnType, Issuer, KeyPair, date_time_ymd};

    use super::*;

    #[test]
    fn a_chain_expires_with_an_intermediate_but_not_with_its_root() {
        let key = KeyPair::generate().expect("a key");
        let params = |name: &str, year| {
            let mut params = CertificateParams::default();
            params.distinguished_name.push(DnType::CommonName, name);
            params.not_after = date_time_ymd(year, 1, 1);
            params
        };
        let chain = [
            ("own", 2999, "ca"),
            ("ca", 2020, "root"),
            ("root", 2010, "root"),
        ];
        let chain = chain.map(|(name, year, issuer)| {
            let issuer = Issuer::new(params(issuer, year), &key);
            params(name, year)
                .signed_by(&key, &issuer)
                .expect("signed")
                .der()
                .clone()
        });
        let (file, text) = (
            Path::new("a"),
            "the certificate in a expired on 2020-01-01T00:00:00Z",
        );
        assert_eq!(Expiry::of(file, &chain).expect("a date").describe(), text);
        assert_eq!(describe_expiry(file, &chain).as_deref(), Some(text));
        assert!(!Expiry::of(file, &chain[..1]).expect("a date").has_passed());
    }
}
