//! The programs of "Background writes".

mod command_line;
mod conditions;
mod first_program;
mod http_api;
mod http_sockets;
mod log_layer;
mod offsets;
mod postgres;
mod statics;
