//! The test of two releases that the page links to.

recipe!("examples/recipes/deploy_test.rs");
