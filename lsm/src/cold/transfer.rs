//! Transfer of one segment file to the object store, up to its durable stub. The caller then records the object as in
//! use. Needs memory for two parts.

use std::io;
use std::sync::Arc;

use kv_manifest::{ColdObjectState, Edit};
use kv_vfs::{
    AlignedBuf, File, IoMode, OBJECT_PART_BYTES, ObjectUpload, Objects, Patience, Yielder, planted_bug,
};
use kv_vlog::SegmentDescriptor;
use xxhash_rust::xxh3::Xxh3;

use super::access::{if_found, wrong_answer};
use super::state::{ColdState, ObjectReservation};
use super::stub::{CHUNK_BYTES, Stub, checksums};
use crate::error::StoreError;
use crate::store::manifest::SharedManifest;

/// Attempts of a transfer for which a caller waits.
const ATTEMPTS: usize = 3;
/// Length of one read of the local file. A write of the log may have to wait for it.
const READ_BYTES: usize = 4 * CHUNK_BYTES as usize;

/// A transfer in progress. If it is dropped, its object is abandoned.
pub(super) struct Transfer {
    number: u64,
    reservation: ObjectReservation,
    file: Arc<dyn File>,
    stub: Stub,
    /// Copies of the parts of the file that the stub has, and the checksums of the chunks so far.
    copies: [Vec<u8>; 2],
    checksums: Vec<u8>,
    /// `None` once the object exists, and is read back.
    upload: Option<Box<dyn ObjectUpload>>,
    /// Offset of the next part, and the hash of the parts before it.
    offset: u64,
    hash: Xxh3,
}

/// A file whose object is verified, and whose stub is durable.
#[derive(Debug)]
pub(crate) struct TransferredFile {
    number: u64,
    stub: Stub,
    /// Must be kept until the manifest has the object in use.
    reservation: ObjectReservation,
}

impl Transfer {
    /// Verifies a complete segment, and records a new object as reserved.
    pub(super) fn begin(
        cold: &ColdState,
        manifest: &SharedManifest,
        segment: &SegmentDescriptor,
    ) -> Result<Self, StoreError> {
        let files = &cold.files;
        files.access.configured()?;
        if files.is_cold(segment.identity.file) {
            return Err(StoreError::Cancelled(format!("file {} is cold already", segment.identity.file)));
        }
        let mut yielder = Yielder::default();
        let verified = kv_vlog::walk_segment_in_short_reads(&*files.vfs, segment, &mut |group| {
            yielder.count(group.header.length as usize)
        })?;
        let file = files.vfs.open_read(&segment.path, IoMode::Direct)?;
        let bytes = file.len()?;
        // Much unused space may follow a segment of the log, which the stub must not copy. Such a file has no remap.
        let footer_at = if verified.bytes == bytes { verified.end } else { bytes };
        let reservation = cold.new_object();
        let stub = Stub::new(cold.home, reservation.object, bytes, footer_at);
        let reserved = Edit::ColdObject { object: stub.object, state: ColdObjectState::Reserved };
        manifest.commit_with("cold reserve", |state| {
            [cold.edits_for_abandoned(state), vec![reserved]].concat()
        })?;
        Ok(Self {
            number: segment.identity.file,
            reservation,
            file,
            upload: Some(files.access.upload(&stub.object_name())?),
            stub,
            copies: Default::default(),
            checksums: Vec::new(),
            offset: 0,
            hash: Xxh3::new(),
        })
    }

    /// Returns the length of the file in bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.stub.bytes
    }

    /// Returns true if the next step is an upload.
    pub(super) fn is_uploading(&self) -> bool {
        self.upload.is_some()
    }

    /// Returns true once the object is verified.
    pub(super) fn is_verified(&self) -> bool {
        let is_read_back = self.offset == self.stub.bytes
            || planted_bug::is("local file removed before its object is verified");
        !self.is_uploading() && is_read_back
    }

    /// Uploads one part, or reads one back. Returns its length.
    pub(super) fn step(&mut self, cold: &ColdState) -> Result<u64, StoreError> {
        let length = (self.stub.bytes - self.offset).min(OBJECT_PART_BYTES as u64);
        match self.upload.take() {
            Some(upload) => self.upload_part(cold, upload, length)?,
            None => self.read_part_back(cold, length)?,
        }
        Ok(length)
    }

    fn upload_part(
        &mut self,
        cold: &ColdState,
        mut upload: Box<dyn ObjectUpload>,
        length: u64,
    ) -> Result<(), StoreError> {
        let part = self.read_part(length)?;
        let (start, end) = (self.offset, self.offset + length);
        for (copy, range) in self.copies.iter_mut().zip(self.stub.copied_ranges()) {
            let in_part = |offset: u64| (offset.clamp(start, end) - start) as usize;
            copy.extend_from_slice(part.get(in_part(range.start)..in_part(range.end)).unwrap_or_default());
        }
        cold.files.access.request(|_| upload.write_part(part))?;
        if end < self.stub.bytes {
            (self.offset, self.upload) = (end, Some(upload));
            return Ok(());
        }
        cold.files.access.request(|_| upload.finish())?;
        (self.offset, self.stub.hash) = (0, std::mem::take(&mut self.hash).digest128());
        Ok(())
    }

    /// Reads the next part by direct I/O, so that a move does not push hot data out of the page cache.
    /// Also adds the part to the checksums and to the hash.
    fn read_part(&mut self, length: u64) -> io::Result<Vec<u8>> {
        let (length, mut buffer) = (length as usize, AlignedBuf::new());
        buffer.resize(READ_BYTES.min(length));
        buffer.pad_to_block();
        let (mut part, mut yielder) = (Vec::with_capacity(length), Yielder::default());
        while part.len() < length {
            let got = self.file.read_at(buffer.as_mut_slice(), self.offset + part.len() as u64)?;
            let piece = buffer.as_slice().get(..READ_BYTES.min(length - part.len()));
            let Some(piece) = piece.filter(|piece| got >= piece.len()) else {
                let why = format!("{} became shorter while it was moved", self.file.path().display());
                return Err(io::Error::new(io::ErrorKind::UnexpectedEof, why));
            };
            yielder.count(piece.len());
            self.checksums.extend(checksums(piece).flatten());
            self.hash.update(piece);
            part.extend_from_slice(piece);
        }
        Ok(part)
    }

    /// Stores compute ETags in different ways, so only the bytes themselves prove that the object is right.
    fn read_part_back(&mut self, cold: &ColdState, length: u64) -> Result<(), StoreError> {
        let (objects, name) = (&cold.files.access, self.stub.object_name());
        let part = if_found(objects.get(&name, self.offset..self.offset + length, Patience::Background))?;
        let part = part.ok_or_else(|| wrong_answer(objects, &name, "it is missing after its upload"))?;
        Yielder::pieces(&part).for_each(|piece| self.hash.update(piece));
        self.offset += length;
        if self.offset == self.stub.bytes && self.hash.digest128() != self.stub.hash {
            // Otherwise a store that damages each upload would collect a week of attempts.
            objects.delete(&name)?;
            return Err(wrong_answer(objects, &name, "it has other bytes than were uploaded").into());
        }
        Ok(())
    }

    /// Writes the stub, and makes it durable with its name.
    pub(super) fn finish(mut self, cold: &ColdState) -> Result<TransferredFile, StoreError> {
        assert!(self.is_verified(), "a stub is written only for a verified object");
        let files = &cold.files;
        let path = files.stub_path(self.number);
        let contents = self.stub.encode(&[self.copies.concat(), self.checksums].concat());
        // The deletion of an earlier stub may have failed.
        files.discard(&path);
        let stub = files.vfs.create(&path, IoMode::Buffered)?;
        stub.write_at(&contents, 0).inspect_err(|_| files.discard(&path))?;
        planted_bug::unless("stub not synced", || stub.sync_data()).map_err(sync_failed)?;
        files.vfs.sync_dir(&files.dir).map_err(sync_failed)?;
        Ok(TransferredFile { number: self.number, stub: self.stub, reservation: self.reservation })
    }
}

impl TransferredFile {
    /// Transfers a file on the caller's thread. Begins again if the object store has failed.
    pub(crate) fn of(
        cold: &ColdState,
        manifest: &SharedManifest,
        segment: &SegmentDescriptor,
    ) -> Result<Self, StoreError> {
        let attempt = || {
            let mut transfer = Transfer::begin(cold, manifest, segment)?;
            while !transfer.is_verified() {
                transfer.step(cold)?;
            }
            transfer.finish(cold)
        };
        let has_ended =
            |result: &Result<_, StoreError>| !result.as_ref().is_err_and(|e| e.object_error().is_some());
        std::iter::repeat_with(attempt).take(ATTEMPTS - 1).find(has_ended).unwrap_or_else(attempt)
    }

    /// Returns the edit that makes the file cold.
    pub(crate) fn edit(&self) -> Edit {
        let state = ColdObjectState::InUse { file: self.number };
        Edit::ColdObject { object: self.reservation.object, state }
    }

    /// Makes reads of the file that begin later use its stub.
    pub(crate) fn publish(&self, cold: &ColdState) {
        cold.files.insert(self.number, self.stub.object, Ok(self.stub), self.stub.bytes);
        let mut counters = cold.files.counters.lock();
        counters.moved_files += 1;
        counters.moved_bytes += self.stub.bytes;
    }

    /// Deletes the local copy of a published file. The manifest must not need that copy.
    pub(crate) fn remove_local(&self, cold: &ColdState) {
        cold.files.remove_local(self.number);
    }
}

/// Returns the error of a failed sync, which stops the store: it is then unknown what is on disk.
pub(super) fn sync_failed(error: io::Error) -> StoreError {
    StoreError::Poisoned { why: error.to_string() }
}
