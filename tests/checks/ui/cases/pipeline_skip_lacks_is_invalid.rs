//! `skip` doesn't say which errors the item itself caused. The message names the missing argument.

use mtaio::pipeline::pipeline;

fn build() {
    let parse = async |row: &'static str| row.parse::<u32>();
    let _ = pipeline::<anyhow::Error>().then(parse).skip();
}

fn main() {}
