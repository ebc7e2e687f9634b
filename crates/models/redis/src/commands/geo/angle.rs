//! Deterministic sine, cosine and arcsine, rounded to the nearest `f64`.
//!
//! Distances are stored and compared, so every machine must compute the same bits, but C libraries differ in
//! the last one. This code uses only addition, multiplication, division and square roots, which IEEE 754
//! makes the same everywhere. It computes in double-double arithmetic and rounds once. Redis uses glibc's
//! functions, which nearly always round correctly too.

use std::f64::consts::{FRAC_2_PI, FRAC_PI_2};

/// The rounding error of [`FRAC_PI_2`].
const FRAC_PI_2_REST: f64 = 6.123_233_995_736_766e-17;

/// A double-double: a number as the sum of two floats, the second below the precision of the first.
#[derive(Clone, Copy)]
struct Sum(f64, f64);

impl Sum {
    /// The exact sum, if `a` is at least as large as `b` in magnitude.
    fn of_ordered(a: f64, b: f64) -> Self {
        let sum = a + b;
        Self(sum, b - (sum - a))
    }

    fn of(a: f64, b: f64) -> Self {
        let sum = a + b;
        let from_b = sum - a;
        Self(sum, (a - (sum - from_b)) + (b - from_b))
    }

    /// The exact product. Each factor is split into halves that multiply without rounding.
    fn of_product(a: f64, b: f64) -> Self {
        let halves = |number: f64| {
            let large = number * 134_217_729.0;
            let high = large - (large - number);
            (high, number - high)
        };
        let ((a_high, a_low), (b_high, b_low)) = (halves(a), halves(b));
        let product = a * b;
        let rest = a_high * b_high - product + a_high * b_low + a_low * b_high + a_low * b_low;
        Self(product, rest)
    }

    fn plus(self, other: Self) -> Self {
        let sum = Self::of(self.0, other.0);
        Self::of_ordered(sum.0, sum.1 + self.1 + other.1)
    }

    fn times(self, other: Self) -> Self {
        let product = Self::of_product(self.0, other.0);
        Self::of_ordered(product.0, product.1 + (self.0 * other.1 + self.1 * other.0))
    }

    fn over(self, divisor: f64) -> Self {
        let quotient = self.0 / divisor;
        let back = Self::of_product(quotient, divisor);
        let rest = self.0 - back.0 - back.1 + self.1;
        Self::of_ordered(quotient, rest / divisor)
    }

    fn negative(self) -> Self {
        Self(-self.0, -self.1)
    }
}

/// `1 - x²/((n+1)(n+2)) (1 - x²/((n+3)(n+4)) (1 - ...))`: the cosine for n = 0, and the sine over x for n = 1.
fn series(x: Sum, n: f64) -> Sum {
    /// The other terms are so small that plain `f64` is enough for them.
    const EXACT_TERMS: u32 = 4;
    const TERMS: u32 = 12;
    let square = x.times(x);
    let divisor = |term: u32| {
        let n = n + f64::from(2 * term);
        (n + 1.0) * (n + 2.0)
    };
    let rest = (EXACT_TERMS..TERMS)
        .rev()
        .fold(1.0, |rest, term| 1.0 - square.0 / divisor(term) * rest);
    (0..EXACT_TERMS).rev().fold(Sum(rest, 0.0), |rest, term| {
        Sum(1.0, 0.0).plus(square.over(divisor(term)).times(rest).negative())
    })
}

/// The sine of `angle + right_angles * π/2`. The angle is between -2π and 2π.
fn sine_from(angle: f64, right_angles: i32) -> Sum {
    let quarter = (angle * FRAC_2_PI).round();
    let near = Sum::of(angle, -quarter * FRAC_PI_2).plus(Sum(-quarter * FRAC_PI_2_REST, 0.0));
    match (quarter as i32 + right_angles).rem_euclid(4) {
        0 => near.times(series(near, 1.0)),
        1 => series(near, 0.0),
        2 => near.times(series(near, 1.0)).negative(),
        _ => series(near, 0.0).negative(),
    }
}

/// The sine of an angle between -2π and 2π.
pub(super) fn sin(angle: f64) -> f64 {
    sine_from(angle, 0).0
}

/// The cosine of an angle between -2π and 2π.
pub(super) fn cos(angle: f64) -> f64 {
    sine_from(angle, 1).0
}

/// The arcsine of a non-negative number. Numbers above 1 are rounding errors, and give π/2.
pub(super) fn asin(sine: f64) -> f64 {
    if sine >= 1.0 {
        return FRAC_PI_2;
    }
    // One Newton step doubles the correct digits of a good guess.
    let guess = libm::asin(sine);
    let error = Sum(sine, 0.0).plus(sine_from(guess, 0).negative());
    guess + error.0 / ((1.0 - sine) * (1.0 + sine)).sqrt()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected values come from tables with higher precision.
    #[test]
    fn results_are_the_nearest_numbers() {
        assert_eq!(sin(0.0), 0.0);
        assert_eq!(cos(0.0), 1.0);
        assert_eq!(sin(1.0), 0.841_470_984_807_896_5);
        assert_eq!(cos(1.0), 0.540_302_305_868_139_8);
        assert_eq!(sin(3.0), 0.141_120_008_059_867_2);
        assert_eq!(cos(-3.0), -0.989_992_496_600_445_4);
        assert_eq!(sin(std::f64::consts::PI), 1.224_646_799_147_353_2e-16);
        assert_eq!(asin(0.5), std::f64::consts::FRAC_PI_6);
        assert_eq!(asin(1.0), FRAC_PI_2);
    }

    #[test]
    fn the_arcsine_leads_back() {
        for at in 0..1000 {
            let angle = f64::from(at) / 1000.0 * FRAC_PI_2;
            assert!((asin(sin(angle)) - angle).abs() < 1e-12, "{angle}");
        }
    }
}
