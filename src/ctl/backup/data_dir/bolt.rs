//! A look into `member/snap/db`, the bbolt file in which etcd 3 keeps its v3 keys.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

const MAGIC: u64 = 0xED0C_DAED;

/// The size of a page's header, of one element after it, and of a bucket's header.
const HEADER: u64 = 16;

/// The flag of a page that names other pages.
const BRANCH: u64 = 1;

/// The bucket with the versions of all keys.
const BUCKET: &[u8; 3] = b"key";

/// The number of pages that are searched for it. etcd has about a dozen buckets.
const PAGES_MAX: usize = 64;

/// The refusal of such a file.
pub(crate) const ETCD_SNAPSHOT: &str = "a snapshot of etcd 3, which only etcd can restore: start etcd on it, and move its \
                                        keys with etcdctl export and etcdctl import";

/// Returns whether a file that begins with `bytes` is a database, as etcd's snapshots are.
pub(crate) fn is_etcd_snapshot(bytes: &[u8]) -> bool {
    bytes.get(16..20) == Some(&MAGIC.to_le_bytes()[..4])
}

/// Returns whether a database has a version of any v3 key; none if it cannot be read.
pub(super) fn has_keys(path: &Path) -> Option<bool> {
    let file = File::open(path).ok()?;
    let number = |offset: u64, size: usize| {
        let mut bytes = [0; 8];
        file.read_exact_at(&mut bytes[..size], offset).ok()?;
        Some(u64::from_le_bytes(bytes))
    };
    let page_size = number(HEADER + 8, 4).filter(|_| number(HEADER, 4) == Some(MAGIC))?;
    // Of the two meta pages, the one with the later transaction is current.
    let meta = [HEADER, page_size + HEADER]
        .into_iter()
        .max_by_key(|meta| number(meta + 48, 8))?;
    let mut pages = vec![number(meta + 16, 8)?];
    for _ in 0..PAGES_MAX {
        let page = pages
            .pop()?
            .checked_mul(page_size)
            .filter(|page| *page < 1 << 62)?;
        let is_branch = number(page + 8, 2)? == BRANCH;
        for element in (1..=number(page + 10, 2)?).map(|index| page + index * HEADER) {
            if is_branch {
                pages.push(number(element + 8, 8)?);
                continue;
            }
            let name = element + number(element + 4, 4)?;
            if number(element + 8, 4)? == 3 && number(name, 3)?.to_le_bytes().starts_with(BUCKET) {
                // A small bucket has no root page; its only page follows its header.
                let bucket = name + 3;
                return Some(number(bucket, 8)? != 0 || number(bucket + HEADER + 10, 2)? > 0);
            }
        }
    }
    None
}
