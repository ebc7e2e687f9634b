//! Parses a key of an ordered key space (TiKV's `raw` or `txn`) in the form in which the list of shards
//! prints it, for `ctl split` and `/v1/split`.

/// The bytes of a key that is written with the escapes `\xff`, `\t`, `\r`, `\n`, `\'`, `\"` and `\\`.
///
/// # Errors
/// If a backslash begins none of these.
pub fn parse(text: &str) -> Result<Vec<u8>, &'static str> {
    const WRONG: &str =
        r"a backslash in a key must begin an escape, such as \x80 for a byte or \\ for itself";
    let (mut key, mut bytes) = (Vec::new(), text.bytes());
    while let Some(byte) = bytes.next() {
        if byte != b'\\' {
            key.push(byte);
            continue;
        }
        key.push(match bytes.next().ok_or(WRONG)? {
            b'x' => {
                let mut digit = || char::from(bytes.next()?).to_digit(16);
                (digit().ok_or(WRONG)? * 16 + digit().ok_or(WRONG)?) as u8
            }
            b't' => b'\t',
            b'r' => b'\r',
            b'n' => b'\n',
            quoted @ (b'\'' | b'"' | b'\\') => quoted,
            _ => return Err(WRONG),
        });
    }
    Ok(key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_printed_key_is_read_back() {
        let key = Vec::from_iter(0..=u8::MAX);
        assert_eq!(parse(&key.escape_ascii().to_string()), Ok(key));
        assert_eq!(parse(r"é\xFF"), Ok(vec![0xc3, 0xa9, 0xff]));
        for wrong in [r"a\", r"\x8", r"\x+1", r"\q"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}
