//! The typed causes of failed TLS connections, since the public errors of connections and clients have only their text.

use std::collections::VecDeque;
use std::error::Error;
use std::sync::{Arc, Mutex, PoisonError};
use std::{io, iter};

use oxetcd_base::cluster::Address;

use super::explain::{Expired, TlsError};

/// The number of servers that are remembered; the oldest failure makes room.
const SERVERS_MAX: usize = 32;

/// The last TLS error of each server. Clones share it.
#[derive(Clone, Default)]
pub struct TlsFailures(Arc<Mutex<VecDeque<(Address, TlsError)>>>);

impl TlsFailures {
    /// Records a failed connection to `server`. An error that TLS did not cause clears the record.
    pub fn record(&self, server: &Address, error: &(dyn Error + 'static)) {
        let cause = iter::successors(Some(error), |error| (*error).source()).find_map(|error| {
            error
                .downcast_ref::<io::Error>()?
                .get_ref()?
                .downcast_ref::<TlsError>()
        });
        let mut failures = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        failures.retain(|(failed, _)| failed != server);
        if let Some(cause) = cause {
            failures.push_front((server.clone(), cause.clone()));
            failures.truncate(SERVERS_MAX);
        }
    }

    /// Clears the record of `server`, so that it does not explain a later failure.
    pub fn forget(&self, server: &Address) {
        let mut failures = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        failures.retain(|(failed, _)| failed != server);
    }

    /// Returns the expiry with which the last failed connection to `server` ended.
    pub fn last_expiry(&self, server: &Address) -> Option<Expired> {
        let TlsError::Expired(expired) = self.last(server)? else {
            return None;
        };
        Some(expired)
    }

    /// Returns the TLS error with which the last failed connection to `server` ended.
    pub fn last(&self, server: &Address) -> Option<TlsError> {
        let failures = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let found = failures.iter().find(|(failed, _)| failed == server);
        found.map(|(_, cause)| cause.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_failure_of_each_server_counts() {
        let [one, other] =
            ["https://a:1", "https://a:2"].map(|url| Address::parse(url).expect("an address"));
        let failures = TlsFailures::default();
        failures.record(&one, &io::Error::other(TlsError::CertificateRequired));
        failures.record(&other, &io::Error::other(TlsError::NotTls));
        assert!(matches!(
            failures.last(&one),
            Some(TlsError::CertificateRequired)
        ));
        failures.record(&one, &io::Error::from(io::ErrorKind::UnexpectedEof));
        assert!(failures.last(&one).is_none() && failures.last(&other).is_some());
    }
}
