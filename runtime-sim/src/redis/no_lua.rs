//! Runs the [built-in](built_in) scripts in builds without the `lua` feature.

use super::{Reply, ScriptCall, built_in};

#[derive(Default)]
pub(super) struct Interpreter;

impl Interpreter {
    pub(super) fn run(&mut self, sha1: &str, _text: &[u8], call: &mut ScriptCall<'_>) -> Reply {
        match built_in::find(sha1) {
            Some(function) => function(call),
            None => Reply::error(
                "ERR no function is registered for this script: use `Redis::script`, or the `lua` feature of `mtaio-sim`",
            ),
        }
    }
}
