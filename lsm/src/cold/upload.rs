//! Upload of one segment file to the object store, up to its durable stub. The caller then records the object as in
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

/// Attempts of an upload for which a caller waits.
const ATTEMPTS: usize = 3;
/// Length of one read of the local file. A write of the log may have to wait for it.
const READ_BYTES: usize = 4 * CHUNK_BYTES as usize;

/// Progress of an upload.
enum UploadStage {
    /// The local file is being uploaded.
    Writing(Arc<dyn File>, Box<dyn ObjectUpload>),
    /// The object exists, and is read back. A failed read can be repeated.
    ReadBack,
    /// The upload of a part has failed.
    Failed,
    /// The whole file was uploaded, but its object is missing, wrong, or perhaps not durable.
    Wasted,
}

/// An upload in progress. If it is dropped, the daily rounds delete its object after the deletion delay.
pub(super) struct FileUpload {
    number: u64,
    reservation: ObjectReservation,
    stage: UploadStage,
    reads_back: bool,
    stub: Stub,
    /// Copies of the parts of the file that the stub has, and the checksums of the chunks so far.
    copies: [Vec<u8>; 2],
    checksums: Vec<u8>,
    /// Offset of the next part, and the hash of the parts before it.
    offset: u64,
    hash: Xxh3,
}

/// A file whose object is verified, and whose stub is durable.
#[derive(Debug)]
pub(crate) struct UploadedFile {
    number: u64,
    stub: Stub,
    /// Must be kept until the manifest has the object in use.
    reservation: ObjectReservation,
}

impl FileUpload {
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
        let name = stub.object_name();
        let object = match &files.disks {
            Some(disks) => files.access.request(|_| disks.upload_of(&name, bytes))?,
            None => files.access.upload(&name)?,
        };
        Ok(Self {
            number: segment.identity.file,
            reservation,
            stage: UploadStage::Writing(file, object),
            reads_back: cold.profile.reads_back,
            stub,
            copies: Default::default(),
            checksums: Vec::new(),
            offset: 0,
            hash: Xxh3::new(),
        })
    }

    /// Returns the number of the file.
    pub(super) fn file(&self) -> u64 {
        self.number
    }

    /// Returns the bytes that are still to be uploaded or read back.
    pub(super) fn bytes_left(&self) -> u64 {
        self.stub.bytes - self.offset
            + if self.is_uploading() && self.reads_back { self.stub.bytes } else { 0 }
    }

    /// Returns true if the next step writes a part.
    pub(super) fn is_uploading(&self) -> bool {
        matches!(self.stage, UploadStage::Writing(..))
    }

    /// Returns true if the object is complete. The upload then needs no local file, and can continue after a failed step.
    pub(super) fn is_uploaded(&self) -> bool {
        matches!(self.stage, UploadStage::ReadBack)
    }

    /// Returns true if the whole file was uploaded in vain.
    pub(super) fn is_wasted(&self) -> bool {
        matches!(self.stage, UploadStage::Wasted)
    }

    /// Returns true once the object is verified.
    pub(super) fn is_verified(&self) -> bool {
        let is_read_back = self.offset == self.stub.bytes
            || planted_bug::is("local file removed before its object is verified");
        self.is_uploaded() && is_read_back
    }

    /// Uploads one part, or reads one back. Returns its length. After an error, only an upload that
    /// [is uploaded](Self::is_uploaded) can continue.
    pub(super) fn step(&mut self, cold: &ColdState) -> Result<u64, StoreError> {
        let length = (self.stub.bytes - self.offset).min(OBJECT_PART_BYTES as u64);
        match std::mem::replace(&mut self.stage, UploadStage::Failed) {
            UploadStage::Writing(file, object) => self.upload_part(cold, file, object, length)?,
            UploadStage::ReadBack => {
                self.stage = UploadStage::ReadBack;
                self.read_part_back(cold, length)?;
            }
            UploadStage::Failed | UploadStage::Wasted => {
                return Err(StoreError::Cancelled(format!("the move of file {} has failed", self.number)));
            }
        }
        Ok(length)
    }

    /// Ends the upload, and deletes its object, or its unfinished parts, at once: a store that fails each move would
    /// otherwise collect a week of attempts. No stub in use has ever named the object.
    ///
    /// On value disks, the deleter does that: the disk of a failed move may hang.
    pub(super) fn cancel(mut self, cold: &ColdState) {
        if cold.profile.fails_in_parts {
            return;
        }
        if let Err(error) = cold.files.access.delete(&self.stub.object_name()) {
            tracing::warn!(%error, "cannot delete the object of a failed move; a daily round deletes it");
            self.reservation.needs_deletion = true;
        }
    }

    fn upload_part(
        &mut self,
        cold: &ColdState,
        file: Arc<dyn File>,
        mut object: Box<dyn ObjectUpload>,
        length: u64,
    ) -> Result<(), StoreError> {
        let part = self.read_part(&*file, length)?;
        let (start, end) = (self.offset, self.offset + length);
        for (copy, range) in self.copies.iter_mut().zip(self.stub.copied_ranges()) {
            let in_part = |offset: u64| (offset.clamp(start, end) - start) as usize;
            copy.extend_from_slice(part.get(in_part(range.start)..in_part(range.end)).unwrap_or_default());
        }
        cold.files.access.request(|_| object.write_part(part))?;
        if end < self.stub.bytes {
            (self.offset, self.stage) = (end, UploadStage::Writing(file, object));
            return Ok(());
        }
        // A request that fails may still create the object.
        self.stage = UploadStage::Wasted;
        cold.files.access.request(|_| object.finish())?;
        self.stage = UploadStage::ReadBack;
        self.offset = if self.reads_back { 0 } else { end };
        self.stub.hash = std::mem::take(&mut self.hash).digest128();
        Ok(())
    }

    /// Reads the next part by direct I/O, so that a move does not push hot data out of the page cache.
    /// Also adds the part to the checksums and to the hash.
    fn read_part(&mut self, file: &dyn File, length: u64) -> io::Result<Vec<u8>> {
        let (length, mut buffer) = (length as usize, AlignedBuf::new());
        buffer.resize(READ_BYTES.min(length));
        buffer.pad_to_block();
        let (mut part, mut yielder) = (Vec::with_capacity(length), Yielder::default());
        while part.len() < length {
            let got = file.read_at(buffer.as_mut_slice(), self.offset + part.len() as u64)?;
            let piece = buffer.as_slice().get(..READ_BYTES.min(length - part.len()));
            let Some(piece) = piece.filter(|piece| got >= piece.len()) else {
                let why = format!("{} became shorter while it was moved", file.path().display());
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
        let Some(part) = part else {
            self.stage = UploadStage::Wasted;
            return Err(wrong_answer(objects, &name, "it is missing or archived after its upload").into());
        };
        Yielder::pieces(&part).for_each(|piece| self.hash.update(piece));
        self.offset += length;
        if self.offset == self.stub.bytes && self.hash.digest128() != self.stub.hash {
            self.stage = UploadStage::Wasted;
            return Err(wrong_answer(objects, &name, "it has other bytes than were uploaded").into());
        }
        Ok(())
    }

    /// Writes the stub, and makes it durable with its name. Cancels the upload if that fails.
    pub(super) fn finish(mut self, cold: &ColdState) -> Result<UploadedFile, StoreError> {
        assert!(self.is_verified(), "a stub is written only for a verified object");
        if let Err(error) = self.write_stub(cold) {
            self.cancel(cold);
            return Err(error);
        }
        Ok(UploadedFile { number: self.number, stub: self.stub, reservation: self.reservation })
    }

    fn write_stub(&mut self, cold: &ColdState) -> Result<(), StoreError> {
        let files = &cold.files;
        let path = files.stub_path(self.number);
        let contents = self.stub.encode(&[&self.copies.concat()[..], &self.checksums].concat());
        // The deletion of an earlier stub may have failed.
        files.discard(&path);
        let stub = files.vfs.create(&path, IoMode::Buffered)?;
        stub.write_at(&contents, 0).inspect_err(|_| files.discard(&path))?;
        stub.sync_data().map_err(sync_failed)?;
        files.vfs.sync_dir(&files.dir).map_err(sync_failed)
    }
}

impl UploadedFile {
    /// Uploads a file on the caller's thread. If the object store fails, repeats the read, or else the whole upload.
    pub(crate) fn of(
        cold: &ColdState,
        manifest: &SharedManifest,
        segment: &SegmentDescriptor,
    ) -> Result<Self, StoreError> {
        let mut unverified = None;
        let mut attempt = || {
            let mut upload =
                unverified.take().map_or_else(|| FileUpload::begin(cold, manifest, segment), Ok)?;
            while !upload.is_verified() {
                let Err(error) = upload.step(cold) else { continue };
                if upload.is_uploaded() {
                    unverified = Some(upload)
                } else {
                    upload.cancel(cold)
                }
                return Err(error);
            }
            upload.finish(cold)
        };
        let mut result = attempt();
        for _ in 1..ATTEMPTS {
            if result.as_ref().is_err_and(|error| error.object_error().is_some()) {
                result = attempt();
            }
        }
        unverified.into_iter().for_each(|upload| upload.cancel(cold));
        result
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
