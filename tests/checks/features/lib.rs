//! An empty package that only enables features, known elsewhere as a "workspace hack".
//!
//! Cargo builds a dependency with the features that the selected packages enable. The gate tests the default members
//! first, and then the others. Both selections include this package, so the core is compiled once.
//!
//! If the `test-rest` stage compiles it again, compare the output of `cargo tree --format '{p} {f}'` for
//! both selections, and add the missing feature to this manifest.
