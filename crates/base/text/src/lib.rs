//! Text that nodes, clients and tools must all read in the same way: files that people have edited, addresses, URLs, and
//! the [`phrases`] of errors on which programs act.

mod address;
pub mod phrases;

pub use address::{Url, host_and_port, host_of};
use unicode_bom::Bom;

/// A text file, or its first line, without the byte order mark with which editors on Windows may begin it.
///
/// # Errors
/// If the mark is that of UTF-16 or UTF-32. The error says what to do.
pub fn without_mark(text: &[u8]) -> Result<&[u8], &'static str> {
    match Bom::from(text) {
        mark @ Bom::Utf8 => Ok(&text[mark.len()..]),
        Bom::Utf16Be | Bom::Utf16Le => Err("the file is in UTF-16; save it as UTF-8"),
        Bom::Utf32Be | Bom::Utf32Le => Err("the file is in UTF-32; save it as UTF-8"),
        // The marks of rarer encodings can be ordinary text, such as the start of a password.
        _ => Ok(text),
    }
}

#[cfg(test)]
mod tests {
    use super::without_mark;

    #[test]
    fn only_the_marks_of_common_encodings_count() {
        assert_eq!(without_mark("\u{feff}a".as_bytes()), Ok(&b"a"[..]));
        for text in [&b""[..], b"a", b"+/v8"] {
            assert_eq!(without_mark(text), Ok(text));
        }
        for text in [b"\xff\xfea\0", b"\xfe\xff\0a"] {
            assert!(without_mark(text).unwrap_err().contains("UTF-16"));
        }
    }
}
