//! Tests of the SplitChecker.
