//! Tests of the checker: file formats, explanations, and random histories against a simulated object and a brute-force
//! checker.

mod brute;
mod explaining;
mod files;
mod random;
