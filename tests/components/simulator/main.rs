//! The simulator itself. The bugs that it must find are in `tests/sweeps/planted`.

mod guarantees;
