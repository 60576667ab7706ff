//! A data directory on a simulated disk with everything that works on it.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use storage::{Journal, Options, Storage};

use super::disk::SimulatedDisk;
use super::model_owner::{Command, STREAM, Shelf, encode};
use super::wait_until;

pub const DIR: &str = "/data";

pub struct Running {
    pub disk: SimulatedDisk,
    pub storage: Storage,
    pub shelf: Arc<Shelf>,
    pub journal: Journal<Bytes>,
    pub index: u64,
}

impl Running {
    /// Opens the directory, recovers the shelf and starts everything.
    pub fn start_with(options: Options, disk: SimulatedDisk) -> Self {
        let opened = Storage::open_on(Arc::new(disk.clone()), Path::new(DIR), options);
        let (storage, recovery) = opened.unwrap();
        let (shelf, replayed, _) = Shelf::recover(storage.segments(), recovery, None).unwrap();
        let index = replayed.last_index(STREAM);
        let journal = storage.start::<Bytes>(replayed, shelf.clone()).unwrap();
        storage.attach(shelf.clone()).unwrap();
        Self {
            disk,
            storage,
            shelf,
            journal,
            index,
        }
    }

    pub fn append(&mut self, commands: &[Command]) {
        self.index += 1;
        let payload = encode(commands);
        let appended = self
            .journal
            .append(STREAM, self.index, payload.clone(), payload);
        appended.unwrap();
    }

    /// Waits until everything that was appended has left the journal.
    pub fn flush(&self) {
        wait_until("all is applied", || {
            self.shelf.applied_index() == self.index
        });
        self.journal.seal();
        wait_until("all is flushed", || {
            self.journal.status().sealed_waiting == 0 && self.journal.status().used_bytes == 0
        });
    }
}
