//! Calls on ordered keys, and the rights that they need.

mod rights;

pub use rights::{judge, judge_read, judge_write};
