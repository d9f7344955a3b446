//! One fault for each rule of `.ci/docs/rustdoc_pages`. This page omits one of the crate's features.

#![feature(doc_cfg)]
#![allow(rustdoc::broken_intra_doc_links)]

/// See [the guide](../guide/index.html).
pub struct BrokenLink;

/// See [a section](struct.BrokenLink.html#missing).
pub struct BrokenAnchor;

/// See [Streams: Unpolled calls].
pub struct UnresolvedLink;

/// See `mtaio::guide::streams`.
pub struct UnlinkedPath;

/// See [`mtaio::guide::streams`](index.html).
pub struct RawPathAsTitle;

/// Has an `impl` that needs a feature which users can't enable.
pub struct FalseBadge;

#[cfg(feature = "lacking")]
impl Drop for FalseBadge {
    fn drop(&mut self) {}
}

mod private {
    pub struct Unnameable;
}

/// Has no methods on its page.
pub type TypeWithoutPage = private::Unnameable;

/// Has a method that appears to return a function without a result.
pub struct UnexplainedResult;

impl UnexplainedResult {
    /// Wraps nothing.
    pub fn wrap(&self) -> impl Fn(u8) {
        |_| {}
    }
}

/// Opens with a getter.
pub struct LateConstructor;

impl LateConstructor {
    /// Returns the length.
    pub fn len(&self) {}

    /// Creates one.
    pub fn new() {}
}

/// Has no example.
///
/// # Examples
///
/// See the module.
pub struct ExampleWithoutCode;

/// Has a note about nothing.
pub struct EmptyImpl;

/// A facade shows an `impl` with only private methods like this one.
impl EmptyImpl {}

/// Has a first paragraph that doesn't stop after saying what the item is for, but goes on to
/// explain how it works, what its defaults are, which errors it returns and what happens when it
/// is dropped, all of which the module's index repeats.
pub struct LongSummary;
