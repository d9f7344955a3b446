//! Runs the programs in `examples/recipes` as doctests, which share one binary.
//!
//! A program that needs a database driver or a broker's client is a doctest of a crate that has it.

#![cfg(doctest)]

/// The second argument has rustdoc's attributes, such as `no_run`.
macro_rules! program {
    ($name:ident $(, $attributes:literal)?) => {
        #[doc = concat!(
            "```rust", $(",", $attributes,)? "\n",
            include_str!(concat!("../../examples/recipes/", stringify!($name), ".rs")),
            "```",
        )]
        mod $name {}
    };
}
