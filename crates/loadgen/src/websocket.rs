//! A minimal WebSocket client for load generation. Each message is one frame, parsed in place.

use std::io::{self, Cursor};

use tokio_tungstenite::tungstenite::handshake::client::{Request, Response, generate_request};
use tokio_tungstenite::tungstenite::handshake::machine::TryParse as _;
use tokio_tungstenite::tungstenite::http::StatusCode;
use tokio_tungstenite::tungstenite::protocol::frame::FrameHeader;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{Control, Data, OpCode};

use crate::link::{Heard, Link, Protocol, Stream};

/// Performs the WebSocket handshake on a connection.
///
/// # Errors
/// The error kind is `Other` if the server refuses the upgrade. Other kinds mean that the connection was lost.
pub async fn upgrade<S: Stream>(stream: S, request: Request) -> io::Result<Link<S>> {
    let (head, _) = generate_request(request).map_err(io::Error::other)?;
    let mut link = Link::new(stream);
    link.send(&head).await?;
    link.first(&mut Upgrade).await?;
    Ok(link)
}

struct Upgrade;

impl Protocol for Upgrade {
    fn request(&mut self, _: u64, _: &mut Vec<u8>) -> bool {
        false
    }

    fn hear(&mut self, came: &[u8], _: &mut Vec<u8>) -> io::Result<Option<(usize, Heard)>> {
        match Response::try_parse(came).map_err(io::Error::other)? {
            Some((length, answer)) if answer.status() == StatusCode::SWITCHING_PROTOCOLS => {
                Ok(Some((length, Heard::DONE)))
            }
            Some((_, answer)) => {
                let status = answer.status();
                Err(io::Error::other(format!("the server returned HTTP status {status}")))
            }
            None => Ok(None),
        }
    }
}

/// Sends a text message and returns the next message received.
///
/// # Errors
/// The connection is lost or closed.
pub async fn ask<S: Stream>(link: &mut Link<S>, text: &str) -> io::Result<String> {
    let mut answer = WebSocket::new(Answer(String::new()));
    write_frame(OpCode::Data(Data::Text), text.as_bytes(), &mut link.to_send);
    link.flush().await?;
    link.first(&mut answer).await?;
    Ok(answer.messages.0)
}

struct Answer(String);

impl Protocol for Answer {
    fn request(&mut self, _: u64, _: &mut Vec<u8>) -> bool {
        false
    }

    fn hear(&mut self, text: &[u8], _: &mut Vec<u8>) -> io::Result<Option<(usize, Heard)>> {
        self.0 = String::from_utf8_lossy(text).into_owned();
        Ok(Some((text.len(), Heard::DONE)))
    }
}

/// Runs a message protocol over WebSocket, passing it one complete message at a time.
#[derive(Debug)]
pub struct WebSocket<P> {
    messages: P,
    message: Vec<u8>,
}

impl<P> WebSocket<P> {
    /// Wraps a message protocol in WebSocket framing.
    pub const fn new(messages: P) -> Self {
        Self { messages, message: Vec::new() }
    }

    fn send_message(&mut self, to_send: &mut Vec<u8>) {
        if !self.message.is_empty() {
            write_frame(OpCode::Data(Data::Text), &self.message, to_send);
            self.message.clear();
        }
    }
}

impl<P: Protocol> Protocol for WebSocket<P> {
    fn request(&mut self, number: u64, to_send: &mut Vec<u8>) -> bool {
        let is_one = self.messages.request(number, &mut self.message);
        self.send_message(to_send);
        is_one
    }

    fn hear(&mut self, came: &[u8], to_send: &mut Vec<u8>) -> io::Result<Option<(usize, Heard)>> {
        let mut head = Cursor::new(came);
        let header = FrameHeader::parse(&mut head).map_err(io::Error::other)?;
        let Some((header, length)) = header else { return Ok(None) };
        let body = &came[usize::try_from(head.position()).map_err(io::Error::other)?..];
        let Some(message) = usize::try_from(length).ok().and_then(|length| body.get(..length))
        else {
            return Ok(None);
        };
        let heard = match header.opcode {
            OpCode::Data(Data::Text | Data::Binary) => {
                let heard = self.messages.hear(message, &mut self.message)?;
                self.send_message(to_send);
                heard.map_or(Heard::Other, |(_, heard)| heard)
            }
            OpCode::Control(Control::Ping) => {
                write_frame(OpCode::Control(Control::Pong), message, to_send);
                Heard::Other
            }
            OpCode::Control(Control::Close) => return Err(closed(message)),
            // Continuation frames are ignored: the first frame of a fragmented message determines its kind.
            _ => Heard::Other,
        };
        Ok(Some((came.len() - body.len() + message.len(), heard)))
    }
}

/// Appends a frame with an all-zero mask. There is no proxy that masking would protect, and unmasking costs the
/// server the same as with any other mask.
fn write_frame(opcode: OpCode, message: &[u8], to_send: &mut Vec<u8>) {
    let header = FrameHeader { opcode, mask: Some([0; 4]), ..FrameHeader::default() };
    header.format(message.len() as u64, to_send).expect("a Vec takes all that is written");
    to_send.extend_from_slice(message);
}

fn closed(reason: &[u8]) -> io::Error {
    let why = match reason {
        [high, low, reason @ ..] => format!(
            "with code {}: {}",
            u16::from_be_bytes([*high, *low]),
            String::from_utf8_lossy(reason)
        ),
        _ => "without a reason".to_owned(),
    };
    io::Error::other(format!("the server closed a connection {why}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_partial_ping_long_and_close_frames() {
        let mut socket = WebSocket::new(Answer(String::new()));
        let mut to_send = Vec::new();
        let mut came = vec![0x81, 2, b'h', b'i', 0x89, 1, b'?'];
        let mut hear = |came: &[u8]| socket.hear(came, &mut to_send).expect("it is right");
        assert_eq!(hear(&came[..1]), None);
        assert_eq!(hear(&came[..3]), None);
        assert_eq!(hear(&came), Some((4, Heard::DONE)));
        assert_eq!(hear(&came[4..]), Some((3, Heard::Other)));
        came = vec![0x81, 126, 1, 0];
        came.extend([b'x'; 256]);
        assert_eq!(hear(&came[..259]), None);
        assert_eq!(hear(&came), Some((260, Heard::DONE)));
        assert_eq!(to_send, [0x8a, 0x81, 0, 0, 0, 0, b'?']);
        assert_eq!(socket.messages.0.len(), 256);
        let closed = socket.hear(&[0x88, 4, 0x0f, 0xa0, b'n', b'o'], &mut to_send);
        let why = closed.expect_err("that was the end").to_string();
        assert_eq!(why, "the server closed a connection with code 4000: no");
    }
}
