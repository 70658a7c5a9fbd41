//! The validity period of a certificate.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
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
pub struct Expiry {
    pub file: PathBuf,
    pub time: Timestamp,
}

impl Expiry {
    /// Returns the expiry of the first certificate of a chain that was read from `file`; none if it cannot be parsed.
    pub(super) fn of(file: &Path, chain: &[CertificateDer<'_>]) -> Option<Self> {
        Self::new(file, certificate::expiry(chain.first()?)?)
    }

    /// Returns the expiry of the CA of `chain` in a bundle that was read from `file`. The latest with the name of an issuer
    /// counts, or else the latest of all, so that an old root raises no alarm.
    pub(super) fn of_authority(
        file: &Path,
        bundle: &[CertificateDer<'static>],
        chain: &[CertificateDer<'static>],
    ) -> Option<Self> {
        let [bundle, chain] = [bundle, chain].map(|all| {
            let parsed = all
                .iter()
                .filter_map(|one| parse_x509_certificate(one).ok());
            parsed.map(|(_, one)| one).collect::<Vec<_>>()
        });
        let ranked = bundle.iter().map(|ca| {
            let is_issuer = chain.iter().any(|one| one.issuer() == ca.subject());
            (is_issuer, ca.validity().not_after.timestamp())
        });
        Self::new(file, ranked.max()?.1)
    }

    fn new(file: &Path, seconds: i64) -> Option<Self> {
        Some(Self {
            file: file.to_owned(),
            time: Timestamp::from_second(seconds).ok()?,
        })
    }

    /// Returns whether the time has come. The last second is still valid.
    pub fn has_passed(&self) -> bool {
        Timestamp::now().as_second() > self.time.as_second()
    }

    /// Describes a certificate that has expired.
    pub fn describe(&self) -> String {
        format!(
            "the certificate in {} expired on {}",
            self.file.display(),
            self.time
        )
    }
}

/// Returns the subject and the expiry of each CA in a bundle. Of the certificates of one CA, the latest counts.
pub(super) fn list_ca_expiries(
    file: &Path,
    bundle: &[CertificateDer<'_>],
) -> Vec<(String, Expiry)> {
    let mut latest = BTreeMap::new();
    let issuers = bundle.iter().filter(|one| certificate::may_issue(one));
    for (_, ca) in issuers.filter_map(|one| parse_x509_certificate(one).ok()) {
        let end = ca.validity().not_after.timestamp();
        let known = latest
            .entry((ca.subject().to_string(), ca.public_key().raw.to_vec()))
            .or_insert(end);
        *known = end.max(*known);
    }
    latest
        .into_iter()
        .filter_map(|((subject, _), end)| Some((subject, Expiry::new(file, end)?)))
        .collect()
}

/// Returns the validity period of a certificate; none if it cannot be parsed.
pub(super) fn read_period(certificate: &CertificateDer<'_>) -> Option<RangeInclusive<UnixTime>> {
    let (_, parsed) = parse_x509_certificate(certificate).ok()?;
    let [not_before, not_after] = [parsed.validity().not_before, parsed.validity().not_after]
        .map(|bound| u64::try_from(bound.timestamp()).unwrap_or(0))
        .map(|seconds| UnixTime::since_unix_epoch(Duration::from_secs(seconds)));
    Some(not_before..=not_after)
}

/// Checks that a certificate is valid at `time`.
pub(super) fn check(
    certificate: &CertificateDer<'_>,
    time: UnixTime,
) -> Result<(), CertificateError> {
    let (not_before, not_after) = read_period(certificate)
        .ok_or(CertificateError::BadEncoding)?
        .into_inner();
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

/// Returns a warning about a certificate that has expired or expires soon, or else about such an intermediate.
pub(super) fn describe_expiry(file: &Path, chain: &[CertificateDer<'_>]) -> Option<String> {
    let now = UnixTime::now();
    let soon = UnixTime::since_unix_epoch(Duration::from_secs(now.as_secs()) + WARN_BEFORE);
    let find_soon = |chain| Some(find_problem(chain, soon)?.replacen("expired", "expires", 1));
    let file = file.display();
    if let Some(problem) = find_problem(chain, now) {
        return Some(format!("the certificate in {file} {problem}"));
    }
    if let Some(expires) = find_soon(chain) {
        return Some(format!("the certificate in {file} {expires}: renew it"));
    }
    // The other side may not need it: older bundles have a cross-signed copy of their root.
    let intermediates = chain
        .iter()
        .skip(1)
        .filter(|one| !certificate::is_self_issued(one));
    let first = intermediates.min_by_key(|one| certificate::expiry(one).unwrap_or(i64::MAX))?;
    let first = std::slice::from_ref(first);
    let problem = find_problem(first, now).or_else(|| find_soon(first))?;
    Some(format!(
        "an intermediate in {file} {problem}: replace it, or remove it if no client needs it"
    ))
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

    /// Returns certificates by their name, the year of their expiry, and the name of their issuer.
    fn sign(all: &[(&str, i32, &str)]) -> Vec<CertificateDer<'static>> {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
        let params = |name: &str, year| {
            let mut params = CertificateParams::default();
            params.distinguished_name.push(DnType::CommonName, name);
            params.not_after = date_time_ymd(year, 1, 1);
            params
        };
        let signed = all.iter().map(|&(name, year, issuer)| {
            let issuer = Issuer::new(params(issuer, year), &key);
            let signed = params(name, year).signed_by(&key, &issuer);
            signed.expect("signed").der().clone()
        });
        signed.collect()
    }

    #[test]
    fn an_expired_intermediate_only_has_a_warning() {
        let file = Path::new("a");
        let chain = sign(&[
            ("own", 2999, "root"),
            ("root", 2020, "old"),
            ("old", 2010, "old"),
        ]);
        let expiry = Expiry::of(file, &chain).expect("a date");
        assert_eq!(expiry.time.to_string(), "2999-01-01T00:00:00Z");
        let warning = describe_expiry(file, &chain).expect("a warning");
        assert!(
            warning.starts_with("an intermediate in a expired on 2020-01-01T00:00:00Z: "),
            "{warning}"
        );
        assert_eq!(describe_expiry(file, &chain[..1]), None);
    }

    #[test]
    fn a_bundle_expires_with_the_latest_ca_of_the_issuer() {
        let bundle = [("old", 2010), ("ca", 2020), ("ca", 2040), ("other", 2050)];
        let bundle = sign(&bundle.map(|(name, year)| (name, year, name)));
        for (issuer, year) in [("ca", "2040"), ("old", "2010"), ("unknown", "2050")] {
            let chain = sign(&[("own", 2999, issuer)]);
            let expiry = Expiry::of_authority(Path::new("a"), &bundle, &chain).expect("a date");
            assert!(expiry.time.to_string().starts_with(year), "{issuer}");
        }
    }
}
