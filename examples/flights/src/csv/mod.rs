//! CSV files as people and programs save them, read a chunk of rows at a time.
//!
//! `text.rs` decodes the file, `record.rs` splits it, `header.rs` finds the columns, and `cell.rs`
//! parses cells into clean values. The rest of the program doesn't know how a table was saved.
//!
//! The `csv` crate is not used because it never rejects a row: an unclosed quote swallows the rows
//! after it, which silently changes the summary. It also keeps quotes that follow a space. Here, a
//! misplaced quote is reported, and affects only its own line.

mod cell;
mod error;
mod header;
mod record;
mod rows;
mod text;

pub use self::cell::Cell;
pub use self::error::{InputError, Malformed};
pub use self::rows::{Chunk, Rows};
