//! What the tests of a bare `LogStore` share.

pub mod machine;
