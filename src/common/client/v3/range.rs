//! Reading a range of any length at one revision.

use bytes::Bytes;

use oxetcd_base::access::ranges::KeyRange;
use oxetcd_base::cluster::Address;
use oxetcd_base::proto::{KeyValue, RangeRequest, RangeResponse, ResponseHeader};
use oxetcd_base::util::mutex::lock;

use super::error::{Error, invalid};
use crate::Client;

/// The number of keys of a page that fits a response even if all values have the largest size.
const PAGE_KEYS_MIN: usize = 64;

/// The number of keys of the longest page.
const PAGE_KEYS_MAX: usize = 8192;

/// The size of keys and values that a page aims at.
const PAGE_BYTES: usize = 4 << 20;

/// The number of times that a range is read again because its revision was compacted meanwhile.
const RESTARTS_MAX: usize = 3;

/// A range that is read page by page, in the order of keys and at the revision of the first page.
struct Pages {
    /// The request for the next page; none after the last.
    request: Option<RangeRequest>,
    keys_max: usize,
    /// The header of the first page, with the revision that is read.
    header: Option<ResponseHeader>,
}

impl Pages {
    /// Prepares to read a range. `request` must have no limit and no sort order.
    fn new(request: RangeRequest) -> Self {
        Self {
            request: Some(request),
            keys_max: PAGE_KEYS_MIN,
            header: None,
        }
    }

    /// Returns the header of the first page, with the revision at which all pages are read.
    fn header(&self) -> ResponseHeader {
        self.header.clone().unwrap_or_default()
    }

    /// Returns the keys of the next page; none after the last.
    async fn next(&mut self, client: &Client) -> Result<Option<Vec<KeyValue>>, Error> {
        let Some(request) = &mut self.request else {
            return Ok(None);
        };
        let (member, page) = loop {
            request.limit = self.keys_max.try_into().unwrap_or(i64::MAX);
            match client.call_any(request, None).await {
                Err(error) if error.is_too_large() && self.keys_max > PAGE_KEYS_MIN => {
                    self.keys_max = PAGE_KEYS_MIN;
                }
                called => break called?,
            }
        };
        let header = client.note_header(&member, &page)?;
        if request.revision <= 0 {
            request.revision = header.revision;
        }
        let first = self.header.get_or_insert(ResponseHeader {
            revision: request.revision,
            ..header
        });
        if first.cluster_id != header.cluster_id {
            return Err(Error::Replaced(member));
        }
        match page.kvs.last().filter(|_| page.more) {
            Some(last) if last.key < request.key => {
                return Err(invalid(&member, 200, "a key outside of the range"));
            }
            Some(last) => {
                request.key = [&last.key[..], b"\0"].concat().into();
                let sizes = page.kvs.iter().map(|kv| kv.key.len() + kv.value.len());
                let average = sizes.sum::<usize>() / page.kvs.len();
                self.keys_max = (PAGE_BYTES / average.max(1)).clamp(PAGE_KEYS_MIN, PAGE_KEYS_MAX);
            }
            None => self.request = None,
        }
        Ok(Some(page.kvs))
    }
}

#[doc(hidden)]
impl Client {
    /// Returns all keys of a range, and a header with the revision at which they were read. `request` must have no limit
    /// and no sort order.
    ///
    /// # Errors
    ///
    /// As for [`Client::call`]; [`Error::Replaced`] if the pages come from different clusters.
    pub async fn range_all(
        &self,
        request: &RangeRequest,
    ) -> Result<(ResponseHeader, Vec<KeyValue>), Error> {
        let (mut pages, mut all, mut restarts) = (Pages::new(request.clone()), Vec::new(), 0);
        loop {
            match pages.next(self).await {
                Ok(Some(page)) => all.extend(page),
                Ok(None) => return Ok((pages.header(), all)),
                Err(error)
                    if error.is_compacted() && request.revision <= 0 && restarts < RESTARTS_MAX =>
                {
                    (pages, all) = (Pages::new(request.clone()), Vec::new());
                    restarts += 1;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Returns the header of a response, and records its cluster id in the form of `X-Etcd-Cluster-Id`.
    pub(super) fn note_header(
        &self,
        member: &Address,
        response: &RangeResponse,
    ) -> Result<ResponseHeader, Error> {
        let header = response.header.clone().filter(|header| header.revision > 0);
        let header = header.ok_or_else(|| invalid(member, 200, "no revision in the response"))?;
        *lock(&self.cluster_id) = Some(format!("{:x}", header.cluster_id));
        Ok(header)
    }
}

/// Returns the `range_end` of all keys that begin with `prefix`.
pub fn prefix_end(prefix: &[u8]) -> Bytes {
    KeyRange::prefix(prefix).end
}
