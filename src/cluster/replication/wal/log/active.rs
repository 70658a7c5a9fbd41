//! The segment to which records are appended.

use std::io;
use std::time::Instant;

use oxetcd_base::metrics::WAL_WRITES;

use super::LogOptions;
use super::preallocated::Preallocated;
use super::record::Binding;
use super::recover::LastSegment;
use super::segment::{FOLDER, SegmentHeader, length_for, segment_name};
use super::state::State;
use crate::wal::disk::{Disk, DiskFile, is_full};
use crate::wal::error::StorageError;

/// The last segment, open for writing.
pub(super) struct Active<F> {
    pub(super) file: F,
    pub(super) binding: Binding,
    pub(super) length: u64,
    /// The offset of the next record.
    pub(super) offset: u64,
    pub(super) index_max: u64,
}

impl<F: DiskFile> Active<F> {
    /// Writes bytes. Some file systems need new space to overwrite; after [`StorageError::Full`] the write can be repeated.
    pub(super) fn write<D: Disk>(
        &mut self,
        disk: &D,
        at: u64,
        bytes: &[u8],
    ) -> Result<(), StorageError> {
        let started = Instant::now();
        let written = self.file.write_at(at, bytes);
        WAL_WRITES.add(started.elapsed());
        written.map_err(|error| full_or_io(disk, "write", &self.name(), error))
    }

    pub(super) fn sync<D: Disk>(&mut self, disk: &D) -> Result<(), StorageError> {
        let synced = self.file.sync();
        synced.map_err(|error| StorageError::io(disk, "write", &self.name())(error))
    }

    pub(super) fn name(&self) -> String {
        segment_name(self.binding.segment)
    }
}

/// Create segment `number`, with room for a payload.
pub(super) fn create_segment<D: Disk>(
    disk: &D,
    preallocated: &mut Preallocated<D>,
    number: u64,
    sequence: u64,
    state: &State,
    options: LogOptions,
    payload: usize,
) -> Result<Active<D::File>, StorageError> {
    let header = SegmentHeader {
        binding: Binding {
            segment: number,
            secret: scramble(options.seed ^ scramble(number)),
        },
        sequence,
        state: state.clone(),
    };
    let bytes = header.encode();
    let length = length_for(bytes.len(), payload).max(options.segment_bytes);
    let name = segment_name(number);
    let taken = preallocated.take(length);
    let (mut file, temporary) = taken.map_err(|error| full_or_io(disk, "create", &name, error))?;
    let create = || -> io::Result<D::File> {
        file.write_at(0, &bytes)?;
        file.sync()?;
        disk.rename(&temporary, &name)?;
        disk.sync_folder(FOLDER)?;
        Ok(file)
    };
    let file = create().map_err(StorageError::io(disk, "create", &name))?;
    Ok(Active {
        file,
        binding: header.binding,
        length,
        offset: bytes.len() as u64,
        index_max: 0,
    })
}

/// The error of a write that can be repeated if the disk was only full.
fn full_or_io<D: Disk>(
    disk: &D,
    operation: &'static str,
    name: &str,
    error: io::Error,
) -> StorageError {
    if is_full(&error) {
        let path = disk.path_of(FOLDER);
        return StorageError::Full { path };
    }
    StorageError::io(disk, operation, name)(error)
}

/// Open the last segment for writing, and make its content durable.
///
/// Its last record may never have been synced, and after a failed sync the page cache may contain bytes that
/// the system considers written. So the record is written again, unchanged, and then synced.
pub(super) fn reopen<D: Disk>(
    disk: &D,
    last: LastSegment,
) -> Result<Active<D::File>, StorageError> {
    let (start, bytes) = &last.last_record;
    let reopen = || -> io::Result<D::File> {
        let mut file = disk.open(&last.name)?;
        file.write_at(*start as u64, bytes)?;
        file.sync()?;
        disk.sync_folder(FOLDER)?;
        Ok(file)
    };
    let file = reopen().map_err(StorageError::io(disk, "write", &last.name))?;
    Ok(Active {
        file,
        binding: last.binding,
        length: last.length,
        offset: last.end as u64,
        index_max: last.index_max,
    })
}

/// Spread a number over all 64 bits, so that close numbers give distant results (the finalizer of splitmix64).
fn scramble(number: u64) -> u64 {
    let mut z = number.wrapping_add(0x9e37_79b9_7f4a_7c15);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}
