//! A reader of bbolt files: buckets of sorted entries, each a B+tree of pages. Numbers are little-endian.
//!
//! ```text
//! page            8 id, 2 kind, 2 number of elements, 4 number of further pages; the elements; their keys and values
//! branch element  4 offset of the key from the element, 4 its length, 8 the child's page
//! leaf element    4 flags, 4 offset of the key from the element, 4 its length, 4 the length of the value after it
//! meta (0 and 1)  after the header: 4 magic, 4 format, 4 page size, 4 flags, 16 the bucket of buckets, 8 free list,
//!                 8 number of pages, 8 transaction, 8 FNV-1a of these fields
//! bucket          8 root page, 8 sequence; if the root page is 0, the only leaf follows
//! ```
//!
//! Only the elements of the pages on one path are in memory. No byte is visited twice, so a walk takes time in proportion
//! to the file, whatever that holds.

use std::collections::BTreeMap;
use std::io::{Read, Seek, SeekFrom};
use std::ops::Range;

use super::Error;

const MAGIC: u64 = 0xED0C_DAED;
const FORMAT: u64 = 2;

/// The size of a page's header, of an element, and of a bucket's header.
const HEADER: u64 = 16;

/// The size of the fields of a meta page that its checksum covers.
const META: usize = 56;

/// The kinds of pages.
const BRANCH: u64 = 1;
const LEAF: u64 = 2;

/// The flag of a leaf element whose value is a bucket.
const BUCKET: u64 = 1;

/// The possible page sizes, as powers of two.
const PAGE_BITS: Range<u32> = 9..25;

/// The limit of a tree's height; a branch has at least two children.
const DEPTH_MAX: usize = 64;

/// bbolt's limit of a key's length.
const KEY_BYTES_MAX: u64 = 32768;

/// A file at its last transaction.
pub(super) struct Bolt<R> {
    input: R,
    page_size: u64,
    /// The end of the pages that are in use.
    end: u64,
    root: u64,
    transaction: u64,
    /// Copies of pages that a writer may reuse, by their offset.
    pinned: BTreeMap<u64, Vec<u8>>,
}

/// The place of a bucket's root.
pub(super) enum Bucket {
    Page(u64),
    Inline(Range<u64>),
}

/// A key, and the place of its value.
pub(super) struct Entry {
    pub(super) key: Vec<u8>,
    pub(super) value: Range<u64>,
    is_bucket: bool,
}

/// A position in a bucket.
pub(super) struct Cursor {
    /// The pages from the root to the current leaf.
    path: Vec<Page>,
    /// The size of the pages that may still be entered.
    budget: u64,
    last_key: Vec<u8>,
}

struct Page {
    is_leaf: bool,
    start: u64,
    elements: Vec<u8>,
    /// The offset of the next element in `elements`.
    next: usize,
    /// The part that no element has used yet.
    rest: Range<u64>,
}

struct Meta {
    format: u64,
    page_size: u64,
    root: u64,
    pages: u64,
    transaction: u64,
}

/// Returns whether a file begins like a bbolt file.
pub(super) fn has_magic(head: &[u8]) -> bool {
    head.get(16..20).map(number) == Some(MAGIC)
}

impl<R: Read + Seek> Bolt<R> {
    /// Opens the first `length` bytes at the later of the valid meta pages: a crash may have torn the other.
    pub(super) fn open(input: R, length: u64) -> Result<Self, Error> {
        let mut bolt = Self {
            input,
            page_size: 0,
            end: length,
            root: 0,
            transaction: 0,
            pinned: BTreeMap::new(),
        };
        let first = bolt.read_meta(0)?;
        let mut second = None;
        for size in PAGE_BITS.map(|bits| 1 << bits) {
            if second.is_none() && first.as_ref().is_none_or(|meta| meta.page_size == size) {
                second = bolt.read_meta(size)?.filter(|meta| meta.page_size == size);
            }
        }
        let valid = first.into_iter().chain(second);
        let meta = valid.max_by_key(|meta| meta.transaction);
        let meta = meta.ok_or(Error::damaged("no meta page is valid", 0))?;
        if meta.format != FORMAT {
            return Err(Error::Unsupported(format!("bbolt format {}", meta.format)));
        }
        bolt.end = length.min(meta.pages.saturating_mul(meta.page_size));
        (bolt.page_size, bolt.root) = (meta.page_size, meta.root);
        bolt.transaction = meta.transaction;
        Ok(bolt)
    }

    fn read_meta(&mut self, start: u64) -> Result<Option<Meta>, Error> {
        let place = start + HEADER..start + HEADER + META as u64 + 8;
        if place.end > self.end {
            return Ok(None);
        }
        let bytes = self.read(place)?;
        let meta = Meta {
            format: number(&bytes[4..8]),
            page_size: number(&bytes[8..12]),
            root: number(&bytes[16..24]),
            pages: number(&bytes[40..48]),
            transaction: number(&bytes[48..56]),
        };
        let is_valid = number(&bytes[..4]) == MAGIC
            && number(&bytes[META..]) == fnv(&bytes[..META])
            && meta.page_size.is_power_of_two()
            && PAGE_BITS.contains(&meta.page_size.ilog2());
        Ok(is_valid.then_some(meta))
    }

    /// Returns the bucket whose entries are all others.
    pub(super) fn root(&self) -> Bucket {
        Bucket::Page(self.root)
    }

    /// Returns the size of the pages that are in use.
    pub(super) fn size(&self) -> u64 {
        self.end
    }

    /// Returns the number of the transaction that is read.
    pub(super) fn transaction(&self) -> u64 {
        self.transaction
    }

    /// Copies the pages of a bucket into memory. Of one that only grows at its end, the path to the last leaf suffices.
    pub(super) fn pin(&mut self, bucket: &Bucket, is_append_only: bool) -> Result<(), Error> {
        // An inline bucket is a part of its parent's page.
        let Bucket::Page(root) = *bucket else {
            return Ok(());
        };
        let (mut cursor, mut pending) = (self.new_cursor(), vec![root]);
        while let Some(id) = pending.pop() {
            self.enter(&mut cursor, &Bucket::Page(id))?;
            let Some(page) = cursor.path.pop() else {
                break;
            };
            let copy = self.read(page.start..page.rest.end)?;
            self.pinned.insert(page.start, copy);
            if !page.is_leaf {
                let children = page
                    .elements
                    .rchunks(16)
                    .map(|element| number(&element[8..]));
                pending.extend(children.take(if is_append_only { 1 } else { usize::MAX }));
            }
        }
        Ok(())
    }

    /// Returns the bucket that is the value of an entry.
    pub(super) fn open_bucket(&mut self, entry: &Entry) -> Result<Bucket, Error> {
        let Range { start, end } = entry.value;
        if !entry.is_bucket || end - start < HEADER {
            return Err(Error::damaged("a bucket is malformed", start));
        }
        Ok(match number(&self.read(start..start + 8)?) {
            0 => Bucket::Inline(start + HEADER..end),
            id => Bucket::Page(id),
        })
    }

    /// Returns the position before the first entry of a bucket.
    pub(super) fn walk(&mut self, bucket: &Bucket) -> Result<Cursor, Error> {
        let mut cursor = self.new_cursor();
        self.enter(&mut cursor, bucket)?;
        Ok(cursor)
    }

    fn new_cursor(&self) -> Cursor {
        Cursor {
            path: Vec::new(),
            budget: self.end,
            last_key: Vec::new(),
        }
    }

    /// Returns the next entry, in the order of keys.
    pub(super) fn next(&mut self, cursor: &mut Cursor) -> Result<Option<Entry>, Error> {
        while let Some(page) = cursor.path.last_mut() {
            let at = page.start + HEADER + page.next as u64;
            let Some(element) = page.elements[page.next..].first_chunk::<16>() else {
                cursor.path.pop();
                continue;
            };
            page.next += element.len();
            if !page.is_leaf {
                let child = Bucket::Page(number(&element[8..]));
                self.enter(cursor, &child)?;
                continue;
            }
            let [flags, offset, key_size, value_size] =
                [0, 4, 8, 12].map(|field| number(&element[field..field + 4]));
            let key = at + offset..at + offset + key_size;
            let value = key.end..key.end + value_size;
            if key.start < page.rest.start || value.end > page.rest.end || key_size > KEY_BYTES_MAX
            {
                return Err(Error::damaged("an entry is outside its place", at));
            }
            page.rest.start = value.end;
            let key = self.read(key)?;
            if key <= cursor.last_key {
                return Err(Error::damaged("entries are out of order", at));
            }
            cursor.last_key.clone_from(&key);
            return Ok(Some(Entry {
                key,
                value,
                is_bucket: flags & BUCKET != 0,
            }));
        }
        Ok(None)
    }

    /// Adds a page to the path.
    fn enter(&mut self, cursor: &mut Cursor, page: &Bucket) -> Result<(), Error> {
        let start = match page {
            Bucket::Page(id) => id.saturating_mul(self.page_size),
            Bucket::Inline(place) => place.start,
        };
        let header = self.read(start..start.saturating_add(HEADER))?;
        let (kind, count) = (number(&header[8..10]), number(&header[10..12]));
        let (end, is_expected) = match page {
            Bucket::Page(id) => (
                start + (1 + number(&header[12..])) * self.page_size,
                number(&header[..8]) == *id && (kind == LEAF || kind == BRANCH && count > 0),
            ),
            Bucket::Inline(place) => (place.end, kind == LEAF),
        };
        let elements = start + HEADER..start + HEADER + count * HEADER;
        if !is_expected || elements.end > end || end > self.end {
            return Err(Error::damaged("a page is malformed", start));
        }
        let budget = cursor.budget.checked_sub(end - start);
        let budget = budget.filter(|_| cursor.path.len() < DEPTH_MAX);
        cursor.budget = budget.ok_or(Error::damaged("pages are used twice", start))?;
        cursor.path.push(Page {
            is_leaf: kind == LEAF,
            start,
            rest: elements.end..end,
            elements: self.read(elements)?,
            next: 0,
        });
        Ok(())
    }

    /// Reads a part of the file.
    pub(super) fn read(&mut self, place: Range<u64>) -> Result<Vec<u8>, Error> {
        let size = usize::try_from(place.end - place.start).ok();
        let size = size.filter(|_| place.end <= self.end);
        let size = size.ok_or(Error::damaged("a page is beyond the end", self.end))?;
        if let Some((start, page)) = self.pinned.range(..=place.start).next_back()
            && let Ok(offset) = usize::try_from(place.start - start)
            && let Some(bytes) = page.get(offset..offset.saturating_add(size))
        {
            return Ok(bytes.to_vec());
        }
        let mut bytes = vec![0; size];
        self.input.seek(SeekFrom::Start(place.start))?;
        self.input.read_exact(&mut bytes)?;
        Ok(bytes)
    }
}

/// Decodes a number of up to 8 bytes.
fn number(bytes: &[u8]) -> u64 {
    let digits = bytes.iter().rev();
    digits.fold(0, |number, byte| number << 8 | u64::from(*byte))
}

/// Returns the 64-bit FNV-1a hash.
fn fnv(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3)
    })
}
