//! Compresses large responses. Each one has a context of its own, so a connection holds no memory for this, and no
//! response shares a context with a token.

use std::io::Write as _;

use flate2::Compression;
use flate2::write::{GzEncoder, ZlibEncoder};

/// A shorter response fits into one packet either way.
pub(crate) const MIN_BYTES: usize = 1024;

/// The first byte of every result of [`message`] that is compressed. No JSON text starts with it.
pub(crate) const ZLIB_START: u8 = 0x78;

/// A WebSocket message: a zlib stream (RFC 1950) if that is worthwhile, and otherwise the text.
pub(crate) fn message(text: String) -> Vec<u8> {
    if text.len() < MIN_BYTES {
        return text.into();
    }
    let mut encoder = ZlibEncoder::new(Vec::new(), LEVEL);
    let packed = encoder.write_all(text.as_bytes()).and_then(|()| encoder.finish());
    let is_usable = |it: &Vec<u8>| it.len() < text.len() && it[0] == ZLIB_START;
    packed.ok().filter(is_usable).unwrap_or_else(|| text.into())
}

/// An HTTP body with `Content-Encoding: gzip`.
pub(crate) fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), LEVEL);
    encoder
        .write_all(bytes)
        .and_then(|()| encoder.finish())
        .expect("writing to a Vec does not fail")
}

/// Higher levels cost several times the CPU for a few percent.
const LEVEL: Compression = Compression::new(3);
