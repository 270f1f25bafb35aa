//! The operator key: a secret in a file that only the server's user can read. A caller that
//! presents it is an operator.
//!
//! A loopback address proves nothing, because the request may come from a proxy or another local
//! user. Any local user can also listen on a port and impersonate the server. So the client first
//! sends a random challenge. The server responds with an HMAC, under the key, of the challenge and
//! the address at which it was reached, and only then does the client send the key. An impostor
//! that relays the challenge to the real server gets an HMAC for a different address.

mod locator;

use std::convert::Infallible;
use std::fs;
use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use data_encoding::HEXLOWER;
use hyper::header::{HeaderMap, HeaderName, HeaderValue};
use hyper::http::request::Builder;
use hyper::{Method, Request};
use ring::hmac;

use crate::platform::{self, PrivateFile};
use locator::Locator;

/// The operator key of a running server.
#[derive(Debug)]
pub(crate) struct OperatorKey {
    file: PathBuf,
    secret: String,
    place: Place,
}

#[derive(Debug)]
enum Place {
    /// The key file is in the data directory, and the `Locator`, a Unix socket, tells local
    /// commands its path.
    ///
    /// Without a locator, as in a sandbox that forbids Unix sockets, an operator must read the file
    /// by hand.
    DataDirectory(Option<Locator>),
    /// The key is in a temporary file that only the server's user can read, because there is no
    /// usable data directory. HTTP responses may name this path, because it reveals none of the
    /// server's own directories.
    Temporary(#[expect(dead_code, reason = "dropping it removes the file")] PrivateFile),
}

impl OperatorKey {
    /// Generates a key and stores it in the data directory, or in a private temporary file if that
    /// is not possible.
    pub(crate) fn new(folder: Option<&Path>) -> Self {
        let secret = random().expect("the system has random numbers");
        if let Some(folder) = folder {
            match write(folder, &secret) {
                Ok(file) => {
                    let warn = |why| tracing::warn!("commands cannot find the operator key: {why}");
                    let locator = Locator::bind().map_err(warn).ok();
                    return Self { file, secret, place: Place::DataDirectory(locator) };
                }
                Err(why) => {
                    let folder = folder.display();
                    tracing::warn!(
                        "cannot store the operator key in {folder}, keeping it in memory: {why}"
                    );
                }
            }
        }
        let file =
            PrivateFile::new(NAME, secret.as_bytes()).expect("a new process can create a file");
        Self { file: file.path(), secret, place: Place::Temporary(file) }
    }

    /// Tells local commands where the key file is.
    pub(crate) async fn serve_path(&self) -> Infallible {
        match &self.place {
            Place::DataDirectory(Some(locator)) => locator.serve(&self.file).await,
            Place::DataDirectory(None) | Place::Temporary(_) => std::future::pending().await,
        }
    }

    /// The path of the key file.
    #[cfg(test)]
    pub(crate) fn file(&self) -> &Path {
        &self.file
    }

    /// Whether a presented key is the operator key.
    pub(crate) fn matches(&self, presented: &str) -> bool {
        // Compare all bytes, so that timing does not reveal how many are correct.
        let differences =
            self.secret.bytes().zip(presented.bytes()).filter(|(a, b)| a != b).count();
        presented.len() == self.secret.len() && differences == 0
    }

    /// Whether the request headers contain a challenge ([`Question`]) that asks the server to prove
    /// that it knows the operator key.
    pub(crate) fn has_challenge(request: &HeaderMap) -> bool {
        request.contains_key(CHALLENGE)
    }

    /// Adds a response header from which a local caller can find the operator key's file. If the
    /// request has a challenge ([`Question`]), this also adds an HMAC which proves that the server
    /// at the address `at` knows the key.
    pub(crate) fn add_proof(&self, request: &HeaderMap, at: SocketAddr, answer: &mut HeaderMap) {
        let (header, location) = match &self.place {
            Place::DataDirectory(None) => return,
            Place::DataDirectory(Some(locator)) => (SOCKET, locator.name.as_bytes()),
            Place::Temporary(_) => (FILE, self.file.as_os_str().as_bytes()),
        };
        let location = HeaderValue::from_bytes(location).ok();
        let proof = request
            .get(CHALLENGE)
            .map(|question| compute_proof(&self.secret, question.as_bytes(), at));
        let proof = proof.and_then(|proof| proof.parse().ok());
        answer.extend(location.map(|location| (header, location)));
        answer.extend(proof.map(|proof| (PROOF, proof)));
    }
}

impl Drop for OperatorKey {
    fn drop(&mut self) {
        if matches!(self.place, Place::DataDirectory(_)) {
            // Delete the operator key's file, because the key is useless once the server stops.
            let _ = fs::remove_file(&self.file);
        }
    }
}

/// A random challenge that a client sends to make the server prove that it knows the operator key.
#[derive(Debug)]
pub struct Question(String);

impl Question {
    /// Generates a random challenge.
    ///
    /// # Errors
    /// The system's random number generator fails.
    pub fn new() -> io::Result<Self> {
        random().map(Self)
    }

    /// A `HEAD` request with this challenge, to be sent to `/healthz`.
    #[must_use]
    pub fn request(&self) -> Builder {
        Request::builder().method(Method::HEAD).header(CHALLENGE, &self.0)
    }

    /// Reads the key file that the response names. Returns the key only if the response proves that
    /// the server at `at` knows it.
    ///
    /// # Errors
    /// The file cannot be read, for example because it belongs to another user.
    pub fn key(&self, answer: &HeaderMap, at: SocketAddr) -> io::Result<Option<String>> {
        let Some(proof) = answer.get(PROOF) else { return Ok(None) };
        let file = match (answer.get(FILE), answer.get(SOCKET)) {
            (Some(file), _) => PathBuf::from(std::ffi::OsStr::from_bytes(file.as_bytes())),
            (None, Some(socket)) => locator::ask(socket.as_bytes()).map_err(|why| {
                io::Error::new(why.kind(), format!("cannot locate the operator key: {why}"))
            })?,
            (None, None) => return Ok(None),
        };

        let key = read(&file)
            .map_err(|why| io::Error::new(why.kind(), format!("{}: {why}", file.display())))?;
        let is_known = compute_proof(&key, self.0.as_bytes(), at).as_bytes() == proof.as_bytes();
        Ok(Some(key).filter(|_| is_known))
    }
}

fn write(folder: &Path, secret: &str) -> io::Result<PathBuf> {
    let file = std::path::absolute(folder)?.join(NAME);
    match fs::remove_file(&file) {
        Err(why) if why.kind() != io::ErrorKind::NotFound => return Err(why),
        // If the operator key file existed, it was left by an earlier process that was killed.
        _ => {}
    }
    let mut options = fs::OpenOptions::new();
    options.create_new(true).write(true).mode(0o600).open(&file)?.write_all(secret.as_bytes())?;
    Ok(file)
}

/// Reads a key file. The path is untrusted, because it comes from a server that is not
/// authenticated yet.
fn read(file: &Path) -> io::Result<String> {
    // Read the file only if its size and content look like a key. Otherwise a fake server could
    // name any short file and test guesses of its content.
    let length = 2 * BYTES;
    if let Some(file) =
        platform::open_if(file, |metadata| metadata.is_file() && metadata.len() == length as u64)?
    {
        let text = io::read_to_string(file)?;
        if text.len() == length && text.bytes().all(|it| it.is_ascii_hexdigit()) {
            return Ok(text);
        }
    }
    Err(io::Error::other("the file does not contain an operator key"))
}

/// The HMAC that proves knowledge of the key for this challenge and server address.
fn compute_proof(secret: &str, question: &[u8], at: SocketAddr) -> String {
    let at = SocketAddr::new(at.ip().to_canonical(), at.port()).to_string();
    let key = hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes());
    HEXLOWER.encode(hmac::sign(&key, &[at.as_bytes(), b" ", question].concat()).as_ref())
}

fn random() -> io::Result<String> {
    let mut random = [0_u8; BYTES];
    getrandom::fill(&mut random).map_err(io::Error::other)?;
    Ok(HEXLOWER.encode(&random))
}

/// The name of the key file.
const NAME: &str = "operator-key";
/// The number of random bytes in a key, which is stored as hex.
const BYTES: usize = 16;
/// The request header with the client's challenge.
const CHALLENGE: HeaderName = HeaderName::from_static("rollcall-key-question");
/// The response header with the name of the [`Locator`].
const SOCKET: HeaderName = HeaderName::from_static("rollcall-key-socket");
/// The response header with the path of a temporary key file.
const FILE: HeaderName = HeaderName::from_static("rollcall-key-file");
/// The response header with the proof that the server knows the key.
const PROOF: HeaderName = HeaderName::from_static("rollcall-key-proof");

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn the_key_file_is_private_and_removed_on_drop() {
        let folder = tempfile::tempdir().unwrap();
        for folder in [None, Some(folder.path()), Some(Path::new("/nowhere"))] {
            let key = OperatorKey::new(folder);
            let secret = fs::read_to_string(key.file()).unwrap();
            assert!(key.matches(&secret) && secret.len() == 2 * BYTES);
            let zeros = secret.replace(|c: char| c.is_ascii_hexdigit(), "0");
            for wrong in ["", &secret[1..], &zeros] {
                assert!(!key.matches(wrong), "{wrong}");
            }
            let file = key.file().to_owned();
            assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
            drop(key);
            assert!(!file.exists());
        }
    }

    #[test]
    fn the_key_is_returned_only_for_a_valid_proof_and_address() {
        let (key, question) = (OperatorKey::new(None), Question::new().unwrap());
        let [here, other] = ["127.0.0.1:7101", "127.0.0.1:7102"].map(|at| at.parse().unwrap());
        let request = HeaderMap::from_iter([(CHALLENGE, question.0.parse().unwrap())]);
        let answer = |key: &OperatorKey, at| {
            let mut answer = HeaderMap::new();
            key.add_proof(&request, at, &mut answer);
            answer
        };
        let honest = answer(&key, here);
        assert_eq!(question.key(&honest, here).unwrap().as_ref(), Some(&key.secret));
        // A server that listens on all interfaces sees IPv4-mapped addresses.
        let mapped = "[::ffff:127.0.0.1]:7101".parse().unwrap();
        assert_eq!(question.key(&answer(&key, mapped), here).unwrap().as_ref(), Some(&key.secret));
        // Three attacks by a fake server must fail: relaying the challenge, replaying a proof, and
        // naming a key file that it cannot read.
        assert_eq!(question.key(&honest, other).unwrap(), None);
        assert_eq!(Question::new().unwrap().key(&honest, here).unwrap(), None);
        let mut guessed = answer(&OperatorKey::new(None), here);
        guessed.insert(FILE, honest[FILE].clone());
        assert_eq!(question.key(&guessed, here).unwrap(), None);
        // Devices, directories and missing files are rejected.
        for odd in ["/dev/zero", "/proc/self/fd", "/nowhere"] {
            guessed.insert(FILE, odd.parse().unwrap());
            question.key(&guessed, here).unwrap_err();
        }
        guessed.remove(FILE);
        guessed.insert(SOCKET, "/../other".parse().unwrap());
        assert!(question.key(&guessed, here).unwrap_err().to_string().contains("name is invalid"));
    }
}
