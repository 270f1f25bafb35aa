//! What servers say to each other, as bytes.
//!
//! Owns the bounds of a frame; the [`Format`] is agreed on by the HTTP upgrade of the link, before the
//! first frame.

use std::fmt;

use crate::Format;
use crate::consensus::message::Frame;
use crate::consensus::peer::Violation;

/// The most bytes of a frame. The largest are parts of a log and batches of entries.
pub const MAX_FRAME_BYTES: usize = 4 * 1024 * 1024;

/// Why bytes are no frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BadFrame {
    /// There are more than [`MAX_FRAME_BYTES`].
    TooLarge,
    /// They say nothing that is known.
    Malformed,
    /// Something comes after the frame.
    Trailing,
}

impl fmt::Display for BadFrame {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TooLarge => write!(f, "frame exceeds {MAX_FRAME_BYTES} bytes"),
            Self::Malformed => f.write_str("malformed frame"),
            Self::Trailing => f.write_str("trailing bytes after the frame"),
        }
    }
}

impl std::error::Error for BadFrame {}

/// The bytes of a frame in the format of its link.
///
/// # Errors
/// [`Violation::Version`]: it says what that format cannot, because the cluster has gone on meanwhile.
///
/// # Panics
/// When there are more than [`MAX_FRAME_BYTES`]: no message is made as long as that, and the other
/// server would refuse it for ever.
pub fn encode(format: Format, frame: &Frame) -> Result<Vec<u8>, Violation> {
    let bytes = format.write(frame, Vec::new()).map_err(|_| Violation::Version)?;
    assert!(bytes.len() <= MAX_FRAME_BYTES, "a message is made too long: {} bytes", bytes.len());
    Ok(bytes)
}

/// The frame that the bytes say.
///
/// # Errors
/// [`BadFrame`] says what is wrong with them.
pub fn decode(format: Format, bytes: &[u8]) -> Result<Frame, BadFrame> {
    if bytes.len() > MAX_FRAME_BYTES {
        return Err(BadFrame::TooLarge);
    }
    match format.read(bytes) {
        Ok((frame, [])) => Ok(frame),
        Ok(_) => Err(BadFrame::Trailing),
        Err(_) => Err(BadFrame::Malformed),
    }
}

#[cfg(test)]
mod tests;
