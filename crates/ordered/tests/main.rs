//! Tests of the ordered model.
