//! Exports a backup without a server, in one pass over a file or pipe.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read};
use std::os::unix::fs::FileExt as _;

use rollcall_replica::Database;
use rollcall_replica::archive::{Archived, ObjectId};
use rollcall_replica::scan::Filter;
use rollcall_storage::backup::Reader;

use super::encoder::Encoder;
use super::record::Line;

/// Converts a backup to export lines, including progress lines, and passes them to `write` in
/// chunks.
///
/// The last line, with the totals, is written only after the whole backup has been verified. `name`
/// identifies the backup in error messages.
///
/// # Errors
/// The backup is unreadable, is damaged or lacks a selected object, or `write` has failed.
pub fn from_backup(
    name: &str,
    stream: impl Read,
    filter: &Filter,
    mut write: impl FnMut(&str) -> Result<(), String>,
) -> Result<(), String> {
    let mut input = Input {
        name,
        stream: BufReader::with_capacity(READ_BYTES, stream),
        reader: Reader::new(name),
        filter,
        wanted: None,
        waiting: Waiting::new(WAITING_BYTES),
    };
    let database = input.state()?;
    let end = encode_state(name, &database, filter, |stub| input.object(stub), &mut write)?;
    while input.advance()? {}
    input.finish()?;
    write(&end)
}

/// Writes an export of `database`, except for its final chunk, which it returns. `read` is called
/// for each archived object that the export needs, in the order of the scan, and must return its
/// bytes.
pub(crate) fn encode_state(
    name: &str,
    database: &Database,
    filter: &Filter,
    mut read: impl FnMut(&Archived) -> Result<Vec<u8>, String>,
    mut write: impl FnMut(&str) -> Result<(), String>,
) -> Result<String, String> {
    let mut encoder = Encoder::new(database, filter);
    let mut reported = 0;
    for part in database.scan(filter) {
        let bytes = part.object().map(&mut read).transpose()?;
        let batch = database.read_part(filter, part, &bytes.unwrap_or_default());
        let batch = batch.map_err(|error| format!("{name}: {error}"))?;
        encoder.encode(batch).try_for_each(|chunk| write(&chunk))?;
        let progress = encoder.progress();
        if progress.scanned >= reported + PROGRESS_ITEMS {
            reported = progress.scanned;
            write(&encoder.flush_with(&Line::Progress(progress)))?;
        }
    }
    Ok(encoder.finish())
}

/// The backup that is being exported. It is read incrementally, only as far as the export needs for
/// its next lines.
struct Input<'a, R> {
    name: &'a str,
    stream: BufReader<R>,
    reader: Reader,
    filter: &'a Filter,
    /// The archived objects that the export needs and that have not arrived yet. `None` until the
    /// backup's first object is read.
    wanted: Option<BTreeSet<ObjectId>>,
    waiting: Waiting,
}

impl<R: Read> Input<'_, R> {
    fn state(&mut self) -> Result<Database, String> {
        loop {
            if let Some((_, directory)) = self.reader.state() {
                return Ok(directory.database().clone());
            }
            if !self.advance()? {
                self.finish()?;
                return Err(format!("{} is incomplete", self.name));
            }
        }
    }

    fn object(&mut self, stub: &Archived) -> Result<Vec<u8>, String> {
        loop {
            if let Some(bytes) = self.waiting.take(stub.id()).map_err(temporary_file)? {
                return Ok(bytes);
            }
            if !self.advance()? {
                self.finish()?;
                return Err(format!(
                    "{} lacks the archived data of room {:?}, which `rollcall rescue` leaves in the archive; \
                     restore it, and export from the new cluster",
                    self.name,
                    stub.room.as_str()
                ));
            }
        }
    }

    /// Reads further bytes. Returns false at the end of the input.
    fn advance(&mut self) -> Result<bool, String> {
        let bytes = self.stream.fill_buf().map_err(|error| format!("{}: {error}", self.name))?;
        let count = bytes.len();
        for (id, object) in self.reader.push(bytes).map_err(|error| error.to_string())? {
            let wanted = self.wanted.get_or_insert_with(|| {
                let (_, directory) = self.reader.state().expect("the state precedes the objects");
                let parts = directory.database().scan(self.filter);
                parts.filter_map(|part| part.object().map(Archived::id)).collect()
            });
            if wanted.remove(&id) {
                self.waiting.put(id, object).map_err(temporary_file)?;
            }
        }
        self.stream.consume(count);
        Ok(count > 0)
    }

    /// Checks at the end of the input that the backup is complete.
    fn finish(&mut self) -> Result<(), String> {
        let reader = std::mem::replace(&mut self.reader, Reader::new(self.name));
        reader.finish().map(drop).map_err(|error| error.to_string())
    }
}

/// Archived objects that were read from the backup before the export needs them.
///
/// A backup has its objects in the order in which the storage responded, so any number can precede
/// the one that is needed next. Those beyond a memory limit wait in an unnamed temporary file.
struct Waiting {
    objects: BTreeMap<ObjectId, BufferedObject>,
    free_bytes: usize,
    file: Option<File>,
    file_bytes: u64,
}

enum BufferedObject {
    Memory(Vec<u8>),
    File { offset: u64, length: usize },
}

impl Waiting {
    const fn new(memory_bytes: usize) -> Self {
        Self { objects: BTreeMap::new(), free_bytes: memory_bytes, file: None, file_bytes: 0 }
    }

    fn put(&mut self, id: ObjectId, bytes: Vec<u8>) -> io::Result<()> {
        let length = bytes.len();
        let held = if length <= self.free_bytes {
            self.free_bytes -= length;
            BufferedObject::Memory(bytes)
        } else {
            let offset = self.file_bytes;
            self.file()?.write_all_at(&bytes, offset)?;
            self.file_bytes += length as u64;
            BufferedObject::File { offset, length }
        };
        self.objects.insert(id, held);
        Ok(())
    }

    fn take(&mut self, id: ObjectId) -> io::Result<Option<Vec<u8>>> {
        let bytes = match self.objects.remove(&id) {
            None => return Ok(None),
            Some(BufferedObject::Memory(bytes)) => {
                self.free_bytes += bytes.len();
                bytes
            }
            Some(BufferedObject::File { offset, length }) => {
                let mut bytes = vec![0; length];
                self.file()?.read_exact_at(&mut bytes, offset)?;
                bytes
            }
        };
        if self.objects.is_empty() {
            self.file_bytes = 0;
        }
        Ok(Some(bytes))
    }

    fn file(&mut self) -> io::Result<&File> {
        let file = self.file.take().map_or_else(tempfile::tempfile, Ok)?;
        Ok(self.file.insert(file))
    }
}

fn temporary_file(error: io::Error) -> String {
    format!("cannot use a temporary file: {error}; set TMPDIR to a writable directory with space")
}

const READ_BYTES: usize = 256 << 10;
const WAITING_BYTES: usize = 16 << 20;
/// The number of scanned items between two progress lines.
const PROGRESS_ITEMS: u64 = 1000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn early_objects_beyond_the_memory_limit_wait_in_a_file() {
        let id = |round: u8| {
            ObjectId::parse(&format!("0000000000000001/00/{round}-1000000000000000")).unwrap()
        };
        let mut waiting = Waiting::new(25);
        for _ in 0..2 {
            for number in 0..5 {
                waiting.put(id(number), vec![number; 10]).unwrap();
            }
            assert_eq!(waiting.file_bytes, 30);
            for number in [3, 0, 4, 2, 1] {
                assert_eq!(waiting.take(id(number)).unwrap(), Some(vec![number; 10]));
            }
        }
    }
}
