//! The simulator itself. The bugs that it must find are in `tests/planted`.

mod guarantees;
