//! The keys of a `secret_file`.
//!
//! If the file has one line, that line is the key. A file with several lines is one key as a whole,
//! because `openssl rand -base64 64` wraps its output. If every line looks randomly generated, each
//! line is also a key of its own, so that an old and a new key can both be valid during a rotation.
//! A file whose bytes differ from what an editor displays is refused.

use std::collections::BTreeSet;
use std::path::Path;

use data_encoding::{BASE64_NOPAD, BASE64URL_NOPAD};

use super::MIN_KEY_BYTES;

/// The content of a `secret_file`.
pub(in crate::auth) struct Secret {
    whole: Vec<u8>,
    /// The file's lines, if each of them is a key of its own. Otherwise this is empty.
    lines: Vec<String>,
    pub(in crate::auth) warning: Option<&'static str>,
}

impl Secret {
    pub(in crate::auth) fn read(file: &Path) -> Result<Self, String> {
        Self::parse(&rollcall_io::read_bytes(file).map_err(|error| error.to_string())?)
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &[u8]> {
        self.lines.iter().map(String::as_bytes).chain([&self.whole[..]])
    }

    /// The key with which tokens are signed: the first line if each line is a key, or else the
    /// whole secret. A key rotation appends the new key as a further line, so the first line is the
    /// one that every server already accepts.
    pub(in crate::auth) fn signing_key(&self) -> &[u8] {
        self.lines.first().map_or(&self.whole, String::as_bytes)
    }

    fn parse(bytes: &[u8]) -> Result<Self, String> {
        let whole =
            bytes.strip_suffix(b"\r\n").or_else(|| bytes.strip_suffix(b"\n")).unwrap_or(bytes);
        let Some(text) = text(bytes)? else { return Self::single(whole) };
        if text.contains("-----BEGIN") || text.contains("\"kty\"") {
            let cause = "found a PEM or JWK key instead of a shared secret; set it as `keys`";
            return Err(cause.to_owned());
        }

        let lines = Vec::from_iter(rollcall_io::secret_lines(&text).into_iter().map(|(_, it)| it));
        if is_quoted(&lines.join("\n")) || lines.iter().any(|line| is_quoted(line)) {
            return Err(format!("the secret is in quotation marks; remove them, {OR_JWK}"));
        }

        match lines[..] {
            [] => Self::single(&[]),
            // Some issuers trim white space from their copy of the secret and others do not, so the
            // server cannot know which key is meant.
            [line] if line.trim() != line => {
                Err(format!("the secret starts or ends with white space; remove it, {OR_JWK}"))
            }
            [line] => Self::single(line.as_bytes()),
            _ if lines.len() <= MAX_LINES && lines.iter().all(|it| is_generated(it.trim())) => {
                let lines = lines.into_iter().map(|line| line.trim().to_owned()).collect();
                Ok(Self { lines, ..Self::single(whole)? })
            }
            _ if str::from_utf8(bytes).is_err() => Err(not_utf8("UTF-16")),
            _ => Ok(Self { warning: Some(ONE_KEY), ..Self::single(whole)? }),
        }
    }

    fn single(key: &[u8]) -> Result<Self, String> {
        if key.len() < MIN_KEY_BYTES {
            return Err(format!(
                "the secret has {} bytes; use at least {MIN_KEY_BYTES}, such as the output of `openssl rand -hex 32`",
                key.len()
            ));
        }
        Ok(Self { whole: key.to_vec(), lines: Vec::new(), warning: None })
    }
}

/// The text of a secret's file, or `None` for a binary secret.
///
/// Random bytes can start with the byte order mark of UTF-16, and even decode as UTF-16. So a file
/// counts as such text only if it also has a long run of letters or ends with a line break.
fn text(bytes: &[u8]) -> Result<Option<String>, String> {
    let decoded = rollcall_io::decode(bytes).ok();
    if decoded.as_ref().is_some_and(|text| text.is_ascii() || str::from_utf8(bytes).is_ok()) {
        return Ok(decoded);
    }

    if has_letter_run(bytes, 4) {
        return Err(not_utf8("UTF-32"));
    }
    if has_letter_run(bytes, 2) || decoded.is_some_and(|text| text.ends_with('\n')) {
        return Err(not_utf8("UTF-16"));
    }

    // Refuse a file that is not valid UTF-8 but has a line that looks like an ASCII key. It may be
    // a text file with a comment in Latin-1. If it were read as a binary secret, that comment would
    // become a part of the key.
    let is_ascii_key = |line: &[u8]| {
        line.len() >= MIN_KEY_BYTES && line.iter().all(|it| matches!(it, b' '..=b'~'))
    };
    if bytes.split(|byte| matches!(byte, b'\n' | b'\r')).any(is_ascii_key) {
        return Err(not_utf8("an encoding such as Latin-1"));
    }
    Ok(None)
}

/// Whether the bytes look like text whose characters take `width` bytes each: they contain
/// `LETTER_RUN` consecutive printable characters of ASCII or of alphabetic scripts.
///
/// Only little-endian byte order is tried, but at every offset. That finds big-endian text too,
/// because it looks like little-endian text that starts a few bytes later.
fn has_letter_run(bytes: &[u8], width: usize) -> bool {
    let is_letter = |unit: &[u8]| {
        let code = unit.iter().rev().fold(0, |code, byte| code << 8 | u32::from(*byte));
        matches!(code, 0x20..0x7f | 0xa0..0x700)
    };
    bytes.windows(LETTER_RUN * width).any(|run| run.chunks(width).all(is_letter))
}

fn not_utf8(encoding: &str) -> String {
    format!("the file is not valid UTF-8, but text in {encoding}; save it as UTF-8, {OR_JWK}")
}

fn is_quoted(text: &str) -> bool {
    let mut characters = text.trim().chars();
    characters.next().zip(characters.next_back()).is_some_and(|pair| QUOTES.contains(&pair))
}

/// Whether a line looks like random hex or Base64, and so may serve as a key by itself.
///
/// A heading in the file must not become a key, because anyone could guess it. Checking the
/// alphabet is not enough: `RollcallProductionSigningSecrets` and a row of dashes are valid Base64.
/// Random text has many letters of each case, but so does `ThisIsTheJwtKeyForOurProdAppEnv1`. A
/// Base64 line must therefore also end with padding, or have the width at which `openssl` wraps.
fn is_generated(line: &str) -> bool {
    let is_varied = BTreeSet::from_iter(line.bytes()).len() >= MIN_DISTINCT;
    let is_hex = line.bytes().all(|byte| byte.is_ascii_hexdigit());

    let unpadded = line.trim_end_matches('=').as_bytes();
    let decodes = BASE64_NOPAD.decode(unpadded).is_ok() || BASE64URL_NOPAD.decode(unpadded).is_ok();
    let exceeds_an_eighth =
        |has_case: fn(&u8) -> bool| 8 * line.bytes().filter(has_case).count() > line.len();
    let is_mixed =
        exceeds_an_eighth(u8::is_ascii_uppercase) && exceeds_an_eighth(u8::is_ascii_lowercase);

    let is_wrapped = line.len() == WRAPPED_BYTES && !line.contains(['-', '_']);
    let is_base64 = decodes && is_mixed && (line.ends_with('=') || is_wrapped);

    line.len() >= MIN_KEY_BYTES && is_varied && (is_hex || is_base64)
}

/// The most lines of a `secret_file` that each count as a key. The server tries only a limited
/// number of keys for one token, and some of those attempts must remain for the keys of the setting
/// `keys`.
const MAX_LINES: usize = 8;
/// The width at which `openssl` wraps Base64.
const WRAPPED_BYTES: usize = 64;
/// The fewest different characters in a generated key.
const MIN_DISTINCT: usize = 8;
/// A run of this many letters shows that a file is text. Random bytes have one with a probability
/// below 2^-60 per position.
const LETTER_RUN: usize = 12;
const QUOTES: [(char, char); 7] =
    [('"', '"'), ('\'', '\''), ('`', '`'), ('“', '”'), ('‘', '’'), ('„', '“'), ('«', '»')];

const OR_JWK: &str = "or, if the issuer signs with exactly these bytes, put them into `keys` as a JWK of type \"oct\"";
const ONE_KEY: &str = "the file's lines count only as one secret; for a key on each line, start \
    every comment with `#`, and use at most 8 lines from `openssl rand -hex 32`";

#[cfg(test)]
mod tests {
    use super::*;

    const HEX: &str = "8f14e45fceea167a5a36dedd4bea2543";
    const BASE64: &str = "q7Zk+1mXo0Tn3Wc/Lr8uYb5HdEa2Vg9sJf4PiNx6KtA=";

    fn keys(bytes: impl AsRef<[u8]>) -> Result<Vec<Vec<u8>>, String> {
        Secret::parse(bytes.as_ref()).map(|secret| secret.keys().map(<[u8]>::to_vec).collect())
    }

    fn utf16(text: &str) -> Vec<u8> {
        text.encode_utf16().flat_map(u16::to_le_bytes).collect()
    }

    #[test]
    fn a_secret_does_not_depend_on_how_its_file_was_saved() {
        let secret = "# thirty-two bytes, with spaces.";
        for form in ["@", "@\n", "\u{feff}@\r\n"] {
            assert_eq!(keys(form.replace('@', secret)).unwrap(), [secret.as_bytes()]);
        }
        for form in ["# Geändert\n@\n", "\n@\n \n"] {
            assert_eq!(keys(form.replace('@', HEX)).unwrap(), [HEX.as_bytes()]);
        }
        assert_eq!(keys(utf16(&format!("\u{feff}# Old\r\n{HEX}\r\n"))).unwrap(), [HEX.as_bytes()]);
        assert!(keys(format!("{}\n", &HEX[1..])).unwrap_err().contains("31 bytes"));
    }

    #[test]
    fn each_generated_line_is_a_key_beside_the_whole_file() {
        let url_safe = BASE64.replace('+', "-").replace('/', "_");
        let wrapped = BASE64[..32].repeat(2);
        for second in [BASE64, &url_safe, &wrapped] {
            for form in ["1\n2", "1\r\n2", "1\n 2 ", "# Old\n1\n\n# New\n2"] {
                let text = form.replace('2', "@").replace('1', HEX).replace('@', second);
                let secret = Secret::parse(format!("{text}\n").as_bytes()).unwrap();
                assert!(secret.keys().eq([HEX, second, &text].map(str::as_bytes)), "{text}");
                assert_eq!((secret.signing_key(), secret.warning), (HEX.as_bytes(), None));
            }
        }
        assert_eq!(
            keys(utf16(&format!("\u{feff}{HEX}\r\n{BASE64}"))).unwrap()[1],
            BASE64.as_bytes()
        );
        assert_eq!(keys([HEX; MAX_LINES].join("\n")).unwrap().len(), MAX_LINES + 1);
    }

    #[test]
    fn no_line_is_a_key_if_one_is_short_or_could_be_a_heading() {
        for other in [
            &HEX[1..],
            &BASE64[..24],
            "The signing secret of our production servers",
            "RollcallProductionSigningSecrets",
            "Rollcall-JWT-HS256-Signing-Secret-v2",
            "ThisIsTheJwtKeyForOurProdAppEnv1",
            "Rollcall-Production-Secret-2027-0001",
            "JWT_SECRET_FOR_THE_PRODUCTION_SERVER",
            &"-".repeat(40),
            &"=".repeat(40),
            &"0".repeat(40),
            &"xX".repeat(20),
            &[HEX; MAX_LINES].join("\n"),
        ] {
            let text = format!("{other}\n{BASE64}");
            let secret = Secret::parse(text.as_bytes()).unwrap();
            assert!(secret.keys().eq([text.as_bytes()]), "{other}");
            assert_eq!((secret.signing_key(), secret.warning), (text.as_bytes(), Some(ONE_KEY)));
        }
    }

    #[test]
    fn a_file_that_displays_another_key_is_refused() {
        let commented = format!("\u{feff}# Geändert\r\n{HEX}");
        let big_endian = commented.encode_utf16().flat_map(u16::to_be_bytes).collect();
        let utf32 = HEX.chars().flat_map(|it| u32::from(it).to_le_bytes()).collect();
        let mut cases = vec![
            (utf16(&commented), "UTF-16"),
            (big_endian, "UTF-16"),
            (utf16(&commented[3..]), "UTF-16"),
            (utf16(HEX), "UTF-16"),
            (utf16(&format!("\u{feff}Heading\n{HEX}")), "UTF-16"),
            (utf16(&format!("\u{feff}{}", "пароль".repeat(6))), "UTF-16"),
            (utf16(&format!("\u{feff}{}\n", "秘密".repeat(16))), "UTF-16"),
            (utf32, "UTF-32"),
            ([b"# Ge\xe4ndert\n", HEX.as_bytes()].concat(), "Latin-1"),
        ];
        let file = |form: &str| form.replace('@', HEX).into_bytes();
        for form in ["\"@\"", "'@'\n", "`@`", "“@”", "# Old\n\"@\"\n", "@\n'@'", "\"@\n@\""] {
            cases.push((file(form), "quotation marks"));
        }
        for form in ["@ ", "@ \r\n", " @\n", "@\t\n", "@\u{a0}", "# Production\n@ \n"] {
            cases.push((file(form), "white space"));
        }

        for (bytes, cause) in cases {
            let error = keys(&bytes).expect_err(&String::from_utf8_lossy(&bytes));
            assert!(error.contains(cause) && error.contains("\"oct\""), "{bytes:?}: {error}");
            assert!(!error.contains(HEX), "{error}");
        }
    }

    #[test]
    fn binary_secrets_and_unpaired_quotation_marks_are_kept() {
        let mut secrets = vec![
            (0..32).collect(),
            b" \xff\x80 ".repeat(8),
            b"\"\xff\n\"".repeat(8),
            [&[0x9c; 16][..], &[0; 48]].concat(),
            format!("\"{HEX}").into_bytes(),
            format!("'{HEX}\"").into_bytes(),
        ];
        for seed in 0..1000_u32 {
            let random = crate::auth::sha256(seed.to_le_bytes());
            secrets.push([&random[..], b"."].concat());
            secrets.push([b"\xff\xfe", &random[..], b"\x01\x30"].concat());
        }

        for secret in secrets {
            assert_eq!(keys([&secret[..], b"\n"].concat()).unwrap(), [&secret[..]]);
            assert_eq!(keys(&secret).unwrap(), [&secret[..]]);
        }
    }
}
