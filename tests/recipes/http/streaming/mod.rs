//! The programs of "Streamed responses".

mod client;
mod gateway;
mod simulated;
mod sockets;
