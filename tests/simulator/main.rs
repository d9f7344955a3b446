//! The simulator itself, the planted bugs that it must find, and the conformance suite for adapters.

mod adapter_conformance;
mod guarantees;
mod planted_bugs;
