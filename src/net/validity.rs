//! The validity period of a certificate.

use std::path::Path;
use std::time::Duration;

use jiff::Timestamp;
use tokio_rustls::rustls::CertificateError;
use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};
use x509_parser::parse_x509_certificate;

/// The time before a certificate's expiry from which there are warnings.
const WARN_BEFORE: Duration = Duration::from_secs(30 * 24 * 3600);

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
    if let Some(problem) = find_problem(chain, now) {
        return Some(format!("the certificate in {file} {problem}"));
    }
    let soon = Duration::from_secs(now.as_secs()) + WARN_BEFORE;
    let problem = find_problem(chain, UnixTime::since_unix_epoch(soon))?;
    let expires = problem.replacen("expired", "expires", 1);
    Some(format!("the certificate in {file} {expires}: renew it"))
}

pub(super) fn show(time: UnixTime) -> String {
    let seconds = i64::try_from(time.as_secs()).unwrap_or(i64::MAX);
    Timestamp::from_second(seconds)
        .map_or_else(|_| String::from("a date far away"), |time| time.to_string())
}
