//! The programs of "Streamed responses".

mod client;
mod errors;
mod gateway;
mod simulated;
mod sockets;
mod two_lists;
