//! Converts what the first release stored.
