//! Recognizes sealed bytes that were turned into text, so that they never pass for plaintext.

const HEX: &[u8] = b"c16e736561ff";
/// The marker fills eight characters, and the version the ninth.
const BASE64: &[u8] = b"wW5zZWH/A";
/// PostgreSQL's `escape` format.
const ESCAPED: &[u8] = br"\301nsea\377";

/// Returns the cause if `bytes` begin with the marker in another encoding.
pub(super) fn cause(bytes: &[u8]) -> Option<&'static str> {
    let text = bytes.strip_prefix(b"\"").unwrap_or(bytes);
    let is_hex_behind = |prefix: &str| {
        let start = text.get(..prefix.len() + HEX.len());
        start.is_some_and(|start| start.eq_ignore_ascii_case(&[prefix.as_bytes(), HEX].concat()))
    };
    // One character may differ: by damage, or in the alphabet for URLs.
    let in_base64 = text.iter().zip(BASE64).filter(|(found, wanted)| found == wanted).count();
    if ["", r"\x", r"\\x", "0x", "x'"].into_iter().any(is_hex_behind) || text.starts_with(ESCAPED) {
        Some("the sealed bytes are in hexadecimal or escaped: decode them, or use a binary column")
    } else if in_base64 >= BASE64.len() - 1 {
        Some("the sealed bytes are in base64: decode them, or use a binary column")
    } else {
        is_converted(text)
            .then_some("the sealed bytes went through a character set: use a binary column")
    }
}

/// A conversion widens, replaces or drops the marker's two ends, and keeps its letters and the version.
fn is_converted(bytes: &[u8]) -> bool {
    let is_kept = |byte: &&u8| byte.is_ascii() && !matches!(byte, 0 | b'?' | 0x1a);
    let kept = |count| bytes.iter().take(32).filter(is_kept).take(count);
    // A double-byte character set swallows the first letter. Random bytes would match the rest too often.
    kept(5).eq(b"nsea\x01") || (kept(4).eq(b"sea\x01") && str::from_utf8(bytes).is_ok())
}

/// Returns `true` if sealed bytes occur anywhere in `bytes`, as they are or in base64.
pub(super) fn contains_sealed(bytes: &[u8]) -> bool {
    let occurs = |start: &[u8]| bytes.windows(start.len()).any(|at| at == start);
    occurs(b"\xc1nsea\xff\x01") || occurs(BASE64)
}
