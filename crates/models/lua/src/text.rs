//! C's handling of strings and numbers, which scripts can observe in Redis and so must see here too.

/// The text up to its first zero byte.
pub(crate) fn until_nul(text: &[u8]) -> &[u8] {
    text.split(|&byte| byte == 0).next().unwrap_or_default()
}

/// Makes a text fit for a status or error reply: cuts it at a zero byte, and replaces line breaks with spaces.
pub(crate) fn one_line(text: &[u8]) -> Vec<u8> {
    let space = |&byte| if is_break(byte) { b' ' } else { byte };
    until_nul(text).iter().map(space).collect()
}

/// The text without leading and trailing line breaks.
pub(crate) fn trimmed(text: &[u8]) -> &[u8] {
    let start = text.iter().take_while(|&&byte| is_break(byte)).count();
    let end = text.iter().rposition(|&byte| !is_break(byte));
    end.map_or(&[], |end| &text[start..=end])
}

fn is_break(byte: u8) -> bool {
    byte == b'\r' || byte == b'\n'
}

/// Casts to an integer as x86-64 does: a value that does not fit becomes `i64::MIN`.
pub(crate) fn truncated(number: f64) -> i64 {
    if number < -(i64::MIN as f64) {
        number as i64
    } else {
        i64::MIN
    }
}

/// `%.{digits}g`, for 1 to 17 digits. Every NaN is `-nan`, which is what `0/0` gives on x86-64.
pub(crate) fn general(number: f64, digits: u32) -> String {
    let whole = number as i64;
    if whole != 0 && whole as f64 == number && whole.unsigned_abs() < 10u64.pow(digits) {
        return whole.to_string();
    }
    if number.is_nan() {
        return "-nan".to_owned();
    }
    if number == 0.0 || number.is_infinite() {
        return quorate_proto::double(number);
    }
    let without_zeros = |text: &str| {
        let has_point = text.contains('.');
        if has_point {
            text.trim_end_matches('0').trim_end_matches('.')
        } else {
            text
        }
        .to_owned()
    };
    let scientific = format!("{number:.*e}", digits as usize - 1);
    let (mantissa, exponent) = scientific.split_once('e').unwrap_or((&scientific, "0"));
    let exponent: i32 = exponent.parse().unwrap_or_default();
    if exponent < -4 || exponent >= digits as i32 {
        return format!("{}e{exponent:+03}", without_zeros(mantissa));
    }
    without_zeros(&format!("{number:.*}", (digits as i32 - 1 - exponent) as usize))
}

/// The number at the start of a text and its length, as `strtod` reads it.
pub(crate) fn leading_number(text: &[u8]) -> Option<(f64, usize)> {
    let signed = usize::from(matches!(text.first(), Some(b'+' | b'-')));
    let rest = &text[signed..];
    let begins = |word: &str| {
        rest.get(..word.len())
            .is_some_and(|it| it.eq_ignore_ascii_case(word.as_bytes()))
    };
    let words = [
        ("infinity", f64::INFINITY),
        ("inf", f64::INFINITY),
        ("nan", f64::NAN),
    ];
    let (number, length) = if let Some((word, number)) = words.into_iter().find(|(word, _)| begins(word)) {
        (number, word.len())
    } else if let Some((number, length)) = begins("0x").then(|| hexadecimal(&rest[2..])).flatten() {
        (number, 2 + length)
    } else {
        let mantissa = mantissa_length(rest, u8::is_ascii_digit)?;
        let length = mantissa + exponent_length(&rest[mantissa..], b'e');
        (std::str::from_utf8(&rest[..length]).ok()?.parse().ok()?, length)
    };
    Some((if text[0] == b'-' { -number } else { number }, signed + length))
}

fn mantissa_length(text: &[u8], is_digit: fn(&u8) -> bool) -> Option<usize> {
    let digits = |from: usize| text[from..].iter().take_while(|byte| is_digit(byte)).count();
    let whole = digits(0);
    let point = usize::from(text.get(whole) == Some(&b'.'));
    let fraction = digits(whole + point);
    (whole + fraction > 0).then_some(whole + point + fraction)
}

fn exponent_length(text: &[u8], letter: u8) -> usize {
    if !text
        .first()
        .is_some_and(|first| first.eq_ignore_ascii_case(&letter))
    {
        return 0;
    }
    let start = 1 + usize::from(matches!(text.get(1), Some(b'+' | b'-')));
    match text[start..]
        .iter()
        .take_while(|byte| byte.is_ascii_digit())
        .count()
    {
        0 => 0,
        digits => start + digits,
    }
}

fn hexadecimal(text: &[u8]) -> Option<(f64, usize)> {
    let mantissa = mantissa_length(text, u8::is_ascii_hexdigit)?;
    let length = mantissa + exponent_length(&text[mantissa..], b'p');
    let digits = text[..mantissa]
        .iter()
        .filter_map(|&byte| char::from(byte).to_digit(16));
    let number = digits.fold(0.0, |number, digit| number * 16.0 + f64::from(digit));
    let fraction = text[..mantissa]
        .iter()
        .skip_while(|&&byte| byte != b'.')
        .skip(1)
        .count();
    let exponent = text
        .get(mantissa + 1..length)
        .and_then(|it| std::str::from_utf8(it).ok()?.parse().ok());
    let exponent = exponent.unwrap_or(0.0) - 4.0 * fraction as f64;
    Some((number * 2f64.powi(exponent as i32), length))
}
