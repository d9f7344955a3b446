//! The planted bugs that the simulator must find, and the faulty adapters that the conformance
//! suite must reject.

mod adapter_conformance;
mod planted_bugs;
