//! Numbers as text, and as bytes that sort like them.

use std::str::FromStr;

/// The significant digits of a computed number in a reply, as in Redis.
const DIGITS: i32 = 12;

pub(crate) fn parse<T: FromStr>(text: &[u8]) -> Option<T> {
    str::from_utf8(text).ok()?.parse().ok()
}

/// A float that can be compared: an infinity is one, NaN is not.
pub(crate) fn float(text: &[u8]) -> Option<f64> {
    parse(text.trim_ascii()).filter(|number: &f64| !number.is_nan())
}

/// The length of the unsigned decimal number, such as `1.5e-3`, with which the text begins.
pub(crate) fn length_at_start(text: &[u8]) -> usize {
    let end_of_digits = |from: usize| {
        from + text[from..]
            .iter()
            .take_while(|byte| byte.is_ascii_digit())
            .count()
    };
    let mut end = end_of_digits(0);
    if let [b'.', b'0'..=b'9', ..] = text[end..] {
        end = end_of_digits(end + 1);
    }
    match text[end..] {
        [b'e' | b'E', b'0'..=b'9', ..] if end > 0 => end_of_digits(end + 1),
        [b'e' | b'E', b'-' | b'+', b'0'..=b'9', ..] if end > 0 => end_of_digits(end + 2),
        _ => end,
    }
}

/// A computed number: an integer in full, any other like `%.12g` in C.
pub(crate) fn rounded(number: f64) -> String {
    if !number.is_finite() {
        return number.to_string().to_ascii_lowercase();
    }
    if number.fract() == 0.0 && number.abs() < i64::MAX as f64 {
        return (number as i64).to_string();
    }
    let scientific = format!("{number:.*e}", DIGITS as usize - 1);
    let (digits, exponent) = scientific.split_once('e').expect("the format has an exponent");
    match exponent.parse().expect("an exponent is an integer") {
        -4..DIGITS => scientific.parse().unwrap_or(number).to_string(),
        exponent => format!(
            "{}e{exponent:+03}",
            digits.trim_end_matches('0').trim_end_matches('.')
        ),
    }
}

/// Bytes whose order is that of the numbers. Both zeros have the same.
pub(crate) fn sortable(number: f64) -> [u8; 8] {
    let bits = (number + 0.0).to_bits();
    (if bits >> 63 == 0 { bits | 1 << 63 } else { !bits }).to_be_bytes()
}

pub(crate) fn from_sortable(bytes: [u8; 8]) -> f64 {
    let bits = u64::from_be_bytes(bytes);
    f64::from_bits(if bits >> 63 == 1 { bits & !(1 << 63) } else { !bits })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn computed_numbers_are_printed_as_redis_prints_them() {
        let cases = [
            (1.0 / 3.0, "0.333333333333"),
            (0.1 + 0.2, "0.3"),
            (-0.0, "0"),
            (0.000_177_919_864, "0.000177919864"),
            (5.960_464_477_539_063e-8, "5.96046447754e-08"),
            (637_387_878_524_960_000.0, "637387878524960000"),
            (1e15 + 0.5, "1e+15"),
            (1e20, "1e+20"),
            (f64::NEG_INFINITY, "-inf"),
            (f64::NAN, "nan"),
        ];
        for (number, text) in cases {
            assert_eq!(rounded(number), text);
        }
    }

    #[test]
    fn sortable_bytes_keep_order_and_value() {
        let numbers = [f64::NEG_INFINITY, -2.5, -1e-300, 0.0, 1e-300, 7.0, f64::INFINITY];
        assert!(numbers.map(sortable).is_sorted_by(|less, more| less < more));
        assert_eq!(numbers.map(sortable).map(from_sortable), numbers);
        assert_eq!(sortable(-0.0), sortable(0.0));
    }
}
