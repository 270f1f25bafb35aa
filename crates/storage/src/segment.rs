//! A segment as a file that is written to.
//!
//! Owns how it comes to be: under another name, with its head durable, before it gets its own.

use rollcall_replica::Format;

use crate::fault::Failed;
use crate::folder::{File, Folder};
use crate::frame::{self, FileKind, FrameKind, Preamble};
use crate::names;
use crate::record::{End, SegmentHead};
use crate::recovery::Found;

/// How long a segment's file is, unless one record needs more.
pub(crate) const BYTES: u64 = 16 << 20;

/// The segment that is written to.
pub(crate) struct Segment<File> {
    file: File,
    name: String,
    number: u64,
    preamble: Preamble,
    /// How long the file is.
    bytes: u64,
    /// Where the next frame goes, and its number.
    offset: u64,
    frames: u64,
    /// Whether there is a mark. It does not count, and the next frame goes over it: it is not
    /// durable, so nothing may rest on it.
    marked: bool,
    buffer: Vec<u8>,
}

/// The space for a new segment.
#[derive(Clone, Copy)]
pub(crate) struct Size {
    /// The length of the file.
    pub(crate) bytes: u64,
    /// How many more bytes must be free on the disk.
    pub(crate) reserve: u64,
}

impl Size {
    /// A running server leaves a quarter of a regular segment free, so that it can restart on a disk that it filled.
    pub(crate) const fn with_reserve(bytes: u64, regular: u64) -> Self {
        Self { bytes, reserve: regular / 4 }
    }
}

/// What is kept free for a mark and the seal.
const TAIL_ROOM: u64 = 2 * frame::size(0) as u64;

/// Makes the file of a segment to come. Zeros are written all over it: a disk syncs what was written
/// before in two thirds of the time that it takes for what was only reserved.
pub(crate) fn make_spare<F: Folder>(
    folder: &F,
    bytes: u64,
    mut progress: impl FnMut(),
) -> Result<F::File, Failed> {
    let name = names::SPARE;
    let mut file = prepare(folder, name, bytes, Size::with_reserve(bytes, bytes).reserve)?;
    for start in (0..bytes).step_by(ZEROS as usize) {
        // Linux caches a large write in large folios, and each later append would dirty a whole folio.
        for offset in (start..bytes.min(start + ZEROS)).step_by(PAGE.len()) {
            let count = (bytes - offset).min(PAGE.len() as u64) as usize;
            file.write_at(offset, &PAGE[..count]).map_err(Failed::new("write", name))?;
        }
        // A bit at a time: a sync of all at the end would hold up the journal's on the same disk.
        file.sync().map_err(Failed::new("sync", name))?;
        progress();
    }
    Ok(file)
}

fn prepare<F: Folder>(folder: &F, name: &str, bytes: u64, reserve: u64) -> Result<F::File, Failed> {
    let mut file = folder.create(name).map_err(Failed::new("create", name))?;
    file.allocate(bytes + reserve).map_err(Failed::new("allocate space for", name))?;
    if reserve > 0 {
        file.truncate(bytes).map_err(Failed::new("cut", name))?;
    }
    file.sync().map_err(Failed::new("sync", name))?;
    Ok(file)
}

/// Makes a segment of this size, or more if its beginning and the `next` bytes of frames need more,
/// that begins with a group unless that is empty. `spare` is the file of [`make_spare`] with that size.
pub(crate) fn make<F: Folder>(
    folder: &F,
    spare: Option<F::File>,
    size: Size,
    preamble: Preamble,
    mut head: SegmentHead,
    group: &[u8],
    next: u64,
) -> Result<Segment<F::File>, Failed> {
    let number = head.number;
    let name = names::journal(number);
    let Preamble { format, salt } = preamble;
    let encode =
        |head: &SegmentHead| format.write(head, Vec::new()).expect("it says nothing newer");
    // With the longest number in it, so that the length is right for the shortest too.
    head.bytes = u64::MAX;
    let beginning = frame::PREAMBLE + frame::size(encode(&head).len()) + frame::size(group.len());
    let bytes = size.bytes.max(beginning as u64 + next + TAIL_ROOM);
    head.bytes = bytes;
    let (mut file, made_as) = match spare {
        Some(file) if bytes == size.bytes => (file, names::SPARE),
        _ => (prepare(folder, names::NEXT, bytes, size.reserve)?, names::NEXT),
    };
    let mut buffer = frame::preamble(FileKind::Journal, preamble).to_vec();
    frame::push(&mut buffer, salt, 0, FrameKind::Head, &encode(&head));
    let mut frames = 1;
    if !group.is_empty() {
        frame::push(&mut buffer, salt, frames, FrameKind::Group, group);
        frames += 1;
    }
    let offset = buffer.len() as u64;
    // All of this is durable before the file has its name.
    frame::push(&mut buffer, salt, frames, FrameKind::Group, &[]);
    file.write_at(0, &buffer).map_err(Failed::new("write", &name))?;
    file.sync().map_err(Failed::new("sync", &name))?;
    folder.rename(made_as, &name).map_err(Failed::new("rename", made_as))?;
    folder.sync().map_err(Failed::new("sync", "the data directory"))?;
    Ok(Segment { file, name, number, preamble, bytes, offset, frames, marked: true, buffer })
}

/// Says in a segment that was left by an earlier process that the journal goes on in the next one.
pub(crate) fn seal<F: Folder>(folder: &F, found: &Found) -> Result<(), Failed> {
    let Found { format, end: End { number, salt, offset }, frames, .. } = *found;
    let name = names::journal(number);
    let file = folder.open(&name).map_err(Failed::new("open", &name))?;
    let (marked, buffer) = Default::default();
    let (preamble, bytes) = (Preamble { format, salt }, u64::MAX);
    Segment { file, name, number, preamble, bytes, offset, frames, marked, buffer }.seal()
}

impl<F: File> Segment<F> {
    /// Behind its last frame.
    pub(crate) const fn end(&self) -> End {
        End { number: self.number, salt: self.preamble.salt, offset: self.offset }
    }

    /// The format of its records.
    pub(crate) const fn format(&self) -> Format {
        self.preamble.format
    }

    /// How many bytes are used.
    pub(crate) const fn used(&self) -> u64 {
        self.offset
    }

    /// Whether a frame of `size` bytes fits.
    pub(crate) const fn has_room(&self, size: u64) -> bool {
        self.offset + size + TAIL_ROOM <= self.bytes
    }

    /// Writes a frame.
    pub(crate) fn push(&mut self, kind: FrameKind, content: &[u8]) -> Result<(), Failed> {
        self.write(kind, content)?;
        self.offset += self.buffer.len() as u64;
        self.frames += 1;
        self.marked = false;
        if self.buffer.capacity() > KEPT_BUFFER {
            self.buffer = Vec::new();
        }
        Ok(())
    }

    fn write(&mut self, kind: FrameKind, content: &[u8]) -> Result<(), Failed> {
        self.buffer.clear();
        frame::push(&mut self.buffer, self.preamble.salt, self.frames, kind, content);
        let at = self.offset;
        self.file.write_at(at, &self.buffer).map_err(Failed::new("write", &self.name))
    }

    /// Makes all frames durable.
    pub(crate) fn sync(&mut self) -> Result<(), Failed> {
        self.file.sync().map_err(Failed::new("sync", &self.name))
    }

    /// Writes a mark behind the last frame, unless there is one.
    pub(crate) fn mark(&mut self) -> Result<(), Failed> {
        if !self.marked {
            self.write(FrameKind::Group, &[])?;
            self.marked = true;
        }
        Ok(())
    }

    /// Ends it: the journal goes on in the next one, which is durable. If this is lost in a crash,
    /// nothing else is.
    pub(crate) fn seal(mut self) -> Result<(), Failed> {
        self.push(FrameKind::Seal, &[])?;
        self.file.truncate(self.offset).map_err(Failed::new("cut", &self.name))
    }
}

/// The zeros of one write.
const PAGE: &[u8] = &[0; 4096];
/// Bytes of zeros between two syncs.
const ZEROS: u64 = 1 << 20;
/// The largest buffer that is kept for the next frame, bytes.
const KEPT_BUFFER: usize = 8 << 20;
