//! Fetching the list of members from one of them.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use oxetcd_base::cluster::Address;
use oxetcd_base::util::mutex::lock;

use super::error::Cause;
use super::fault::is_proxy_outage;
use super::{Client, Error, Request, Step};

/// The port of a URL without one: the client port of etcd 0.4.
const PORT: u16 = 4001;

/// Timeout for the response of one member; then the next one is tried.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The time after which the list may be outdated.
const SYNC_INTERVAL: Duration = Duration::from_secs(30);

impl Client {
    /// Fetch the list of members from the first known member that returns it, and use it from then on: first
    /// the member that returned it, which is reachable from here, then the members on the list, then those
    /// this client was made with. Returns the list.
    ///
    /// # Errors
    ///
    /// [`Error::NoMember`] with a cause for each member if none returned the list.
    pub async fn sync(&self) -> Result<Vec<Address>, Error> {
        let is_outage = |synced: &Result<_, Error>| {
            matches!(synced, Err(Error::NoMember(tried))
                if tried.iter().any(|(_, cause)| matches!(cause, Cause::Status(status) if is_proxy_outage(*status))))
        };
        self.outlast_proxy(|| self.sync_once(), is_outage).await
    }

    async fn sync_once(&self) -> Result<Vec<Address>, Error> {
        *lock(&self.sync_due) = Some(Instant::now() + SYNC_INTERVAL);
        let (mut round, mut tried) = (self.start_round(), Vec::new());
        while let Some(member) = round.next(&tried).await {
            match self.fetch_members(&member).await {
                Ok(list) => {
                    // Do not fail over from TLS to a listed member without it, as no redirect may lead there either.
                    let is_tls = member.tls;
                    let usable = list.iter().filter(|listed| listed.tls || !is_tls);

                    let mut members = vec![member];
                    let fallback = lock(&self.transport.fallback).members.clone();
                    for next in usable.chain(&self.configured).chain(&fallback) {
                        if !members.contains(next) {
                            members.push(next.clone());
                        }
                    }
                    *lock(&self.members) = members;
                    self.preferred.store(0, Ordering::Relaxed);
                    return Ok(list);
                }
                Err(cause) => {
                    self.report(Step::Failure(&member, &cause));
                    tried.push((member, cause));
                }
            }
        }
        self.sync_later();
        Err(Error::NoMember(tried))
    }

    /// Makes the next [`Client::sync_again`] fetch the list.
    #[doc(hidden)]
    pub fn sync_later(&self) {
        *lock(&self.sync_due) = Some(Instant::now());
    }

    /// Fetch the list again if it was fetched a while ago: members join and leave while a program runs.
    pub async fn sync_again(&self) {
        let due = *lock(&self.sync_due);
        if due.is_some_and(|due| due <= Instant::now()) {
            // The next attempt may succeed.
            let _ = self.sync_once().await;
        }
    }

    async fn fetch_members(&self, member: &Address) -> Result<Vec<Address>, Cause> {
        let page = Request {
            timeout: Some(TIMEOUT),
            ..Request::page("/v2/machines")
        };
        let answer = self
            .send_to(member, &page)
            .await
            .map_err(|failure| failure.cause)?;
        if answer.is_proxy_outage() {
            return Err(Cause::Status(answer.status));
        }
        if !answer.is_success() {
            return Err(Cause::NoMembers(answer.status));
        }
        let members = parse_members(&String::from_utf8_lossy(&answer.body))?;
        if self.transport.trusts(&answer.member) {
            members
                .iter()
                .for_each(|member| self.transport.trust(member));
        }
        Ok(members)
    }
}

/// The members of a `/v2/machines` response: URLs separated by commas.
pub(super) fn parse_members(page: &str) -> Result<Vec<Address>, Cause> {
    page.split(',')
        .map(|url| {
            let url = url.trim();
            Address::parse_with_port(url, PORT)
                .map_err(|problem| Cause::BadMember(url.to_owned(), problem.to_string()))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_of_members_is_parsed() {
        let page = "http://10.0.0.1:4001, http://[fd00::2]:4002,http://c:4003/\n";
        let shown: Vec<String> = parse_members(page)
            .expect("members")
            .iter()
            .map(Address::url)
            .collect();
        assert_eq!(
            shown,
            [
                "http://10.0.0.1:4001",
                "http://[fd00::2]:4002",
                "http://c:4003"
            ]
        );
        assert!(parse_members("").is_err() && parse_members("<html>").is_err());
    }
}
