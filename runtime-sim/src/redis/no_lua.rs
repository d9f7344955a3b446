//! A stub for builds without the `lua` feature.

use super::{Reply, ScriptCall};

#[derive(Default)]
pub(super) struct Interpreter;

impl Interpreter {
    pub(super) fn run(&mut self, _sha1: &str, _text: &[u8], _call: &mut ScriptCall<'_>) -> Reply {
        Reply::error(
            "ERR no function is registered for this script: use `Redis::script`, or the `lua` feature of `mtaio-sim`",
        )
    }
}
