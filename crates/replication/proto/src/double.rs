//! Prints floating-point numbers as Redis 7.2 and later do.
//!
//! Redis finds the digits with Grisu2 (Loitsch, "Printing Floating-Point Numbers Quickly and Accurately with Integers",
//! 2010). They always parse back to the same number, but for about one number in a thousand they are not the fewest or
//! the closest, which Rust's own formatting would give. Using the same algorithm keeps replies equal byte for byte.

/// The powers of ten by which a number is scaled are `10^(POWER_MIN + POWER_STEP * index)`.
const POWER_MIN: i32 = -348;
const POWER_STEP: i32 = 8;
static POWERS: [(u64, i32); 87] = powers();

/// A scaled number has at most this many bits after the point, so that multiplying them by ten cannot overflow.
const FRACTION_BITS_MAX: i32 = 60;

/// The text of a number in a reply.
#[must_use]
pub fn double(number: f64) -> String {
    /// Redis writes whole numbers up to this size without an exponent.
    const WHOLE_MAX: f64 = (1u64 << 62) as f64;
    if number.is_nan() {
        return "nan".to_owned();
    }
    if number == 0.0 || number.is_infinite() {
        return number.to_string();
    }
    if number.fract() == 0.0 && number.abs() <= WHOLE_MAX {
        return (number as i64).to_string();
    }
    let (digits, scale) = decimal(number.abs());
    let (sign, digits) = (if number < 0.0 { "-" } else { "" }, digits.to_string());
    let whole_digits = digits.len() as i32 + scale;
    let exponent = whole_digits - 1;
    let zeros = |count: i32| "0".repeat(count as usize);
    if !(-6..=7).contains(&scale) && exponent.abs() >= 4 {
        let (first, rest) = digits.split_at(1);
        let point = if rest.is_empty() { "" } else { "." };
        format!("{sign}{first}{point}{rest}e{exponent:+}")
    } else if scale >= 0 {
        format!("{sign}{digits}{}", zeros(scale))
    } else if whole_digits <= 0 {
        format!("{sign}0.{}{digits}", zeros(-whole_digits))
    } else {
        let (whole, fraction) = digits.split_at(whole_digits as usize);
        format!("{sign}{whole}.{fraction}")
    }
}

/// Writes a positive, finite number as `digits * 10^scale`.
fn decimal(number: f64) -> (u64, i32) {
    const HIDDEN_BIT: u64 = 1 << 52;
    let (fraction, biased) = (number.to_bits() % HIDDEN_BIT, (number.to_bits() >> 52) as i32);
    let (mantissa, exponent) = match biased {
        0 => (fraction, -1074),
        _ => (fraction + HIDDEN_BIT, biased - 1075),
    };
    // All that lies between `low` and `high` parses to the number. They are halfway to its neighbours, of which the
    // lower one is closer at a power of two.
    let exact = 4 * mantissa;
    let (low, high) = (exact - if mantissa == HIDDEN_BIT { 1 } else { 2 }, exact + 2);
    let shift = high.leading_zeros();
    let fraction_bits = |power: i32| -(exponent - 2 - shift as i32 + power + 64);
    let index = POWERS.partition_point(|(_, power)| fraction_bits(*power) > FRACTION_BITS_MAX);
    let (factor, power) = POWERS[index];
    let scaled = |bound: u64| (u128::from(bound << shift) * u128::from(factor) + (1 << 63)) >> 64;
    // The products are inexact, so the interval shrinks by one at each end.
    let (low, high) = (scaled(low) + 1, scaled(high) - 1);

    // Takes the digits of `high` until leaving out the `rest` stays within the interval. `unit` is the value of the
    // digit at `place`. After the point the unit stays, and all else is multiplied instead.
    let (mut rest, mut width, mut distance) = (high, high - low, high - scaled(exact));
    let (mut digits, mut place, mut unit) = (0, 9, 1_000_000_000 << fraction_bits(power));
    loop {
        (digits, rest) = (10 * digits + (rest / unit) as u64, rest % unit);
        if rest < width || rest == width && place >= 0 {
            break;
        }
        if place > 0 {
            unit /= 10;
        } else {
            (rest, width, distance) = (10 * rest, 10 * width, 10 * distance);
        }
        place -= 1;
    }
    // Lowers the last digit while that stays within the interval, and comes closer to the number.
    while width - rest >= unit && distance.abs_diff(rest + unit) < distance.abs_diff(rest) {
        (digits, rest) = (digits - 1, rest + unit);
    }
    (digits, place - POWER_MIN - POWER_STEP * index as i32)
}

/// Each power of ten as a mantissa that is rounded to 64 bits, and a binary exponent.
const fn powers() -> [(u64, i32); 87] {
    /// The index of 10^4, from which the others are computed.
    const START: usize = 44;
    /// The precision of that computation. It leaves room to multiply by `STEP`.
    const BITS: u32 = 100;
    const STEP: u128 = 10u128.pow(POWER_STEP as u32);
    let mut powers = [(0, 0); 87];
    let mut index = 0;
    while index < powers.len() {
        let (mut mantissa, mut exponent, mut at) = (10_000u128 << (BITS - 14), 14 - BITS as i32, START);
        while at != index {
            if at < index {
                (mantissa, at) = (mantissa * STEP, at + 1);
            } else {
                (mantissa, exponent, at) = ((mantissa << 27) / STEP, exponent - 27, at - 1);
            }
            let surplus = mantissa.ilog2() + 1 - BITS;
            (mantissa, exponent) = (mantissa >> surplus, exponent + surplus as i32);
        }
        let dropped = BITS - 64;
        let rounded = (mantissa + (1 << (dropped - 1))) >> dropped;
        powers[index] = (rounded as u64, exponent + dropped as i32);
        index += 1;
    }
    powers
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_printed_as_by_redis() {
        let table = [
            (3.0, "3"),
            (19.99, "19.99"),
            (0.1 + 0.2, "0.30000000000000004"),
            (-0.5, "-0.5"),
            (1e18, "1000000000000000000"),
            (1e19, "1e+19"),
            (1.234_567_890_123e19, "12345678901230000000"),
            (1.5e300, "1.5e+300"),
            (0.000_001, "0.000001"),
            (0.000_000_1, "1e-7"),
            (0.001_234_567_8, "0.0012345678"),
            (12_345.123_456_7, "1.23451234567e+4"),
            (1e23, "99999999999999990000000"),
            (88.676_444_422_861_6, "88.67644442286159"),
            (-2.115_303_812_647_674e-68, "-2.1153038126476742e-68"),
            (f64::MAX, "1.7976931348623157e+308"),
            (5e-324, "5e-324"),
            (f64::INFINITY, "inf"),
            (-0.0, "-0"),
            (9_007_199_254_740_993.0, "9007199254740992"),
        ];
        for (number, text) in table {
            assert_eq!(double(number), text);
        }
    }

    #[test]
    fn numbers_of_every_size_parse_back() {
        for biased in 0..2047 {
            for fraction in [0, 1, 0x5_5555_5555_5555, 0x9_e377_9b97_f4a7, (1 << 52) - 1] {
                let number = f64::from_bits(biased << 52 | fraction);
                assert_eq!(double(number).parse(), Ok(number));
            }
        }
    }
}
