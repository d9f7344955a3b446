use std::collections::BTreeMap;
use std::sync::Arc;

use sha1_smol::Sha1;

use super::data::Data;
use super::parse::integer;
use super::{Reply, lua};

pub(super) type Function = dyn Fn(&mut ScriptCall<'_>) -> Reply + Send + Sync;

/// The scripts that the server knows, and the functions that replace some of them.
#[derive(Default)]
pub(super) struct Scripts {
    /// The script sources that clients have sent, keyed by SHA-1.
    loaded: BTreeMap<String, Arc<[u8]>>,
    /// The replacement functions, also keyed by SHA-1.
    functions: BTreeMap<String, Arc<Function>>,
    lua: lua::Interpreter,
}

/// An invocation of a script that is implemented as a [function](super::Redis::script).
pub struct ScriptCall<'a> {
    pub(super) data: &'a mut Data,
    pub(super) keys: &'a [&'a [u8]],
    pub(super) arguments: &'a [&'a [u8]],
}

impl<'a> ScriptCall<'a> {
    /// Returns the keys, `KEYS` in Lua.
    pub const fn keys(&self) -> &'a [&'a [u8]] {
        self.keys
    }

    /// Returns the other arguments, `ARGV` in Lua.
    pub const fn arguments(&self) -> &'a [&'a [u8]] {
        self.arguments
    }

    /// Executes a command, like `redis.pcall` in Lua.
    pub fn call(&mut self, command: &[&[u8]]) -> Reply {
        self.data.call(command)
    }
}

impl Scripts {
    /// Replaces a script with a function, and loads it. Returns the previous function.
    pub(super) fn insert(
        &mut self,
        text: &str,
        sha1: &str,
        function: Arc<Function>,
    ) -> [Option<Arc<Function>>; 2] {
        let own = self.load(text.as_bytes());
        let given = sha1.to_ascii_lowercase();
        self.loaded.insert(given.clone(), text.as_bytes().into());
        [self.functions.insert(given, Arc::clone(&function)), self.functions.insert(own, function)]
    }

    fn load(&mut self, text: &[u8]) -> String {
        let sha1 = Sha1::from(text).digest().to_string();
        self.loaded.insert(sha1.clone(), text.into());
        sha1
    }

    /// Returns a copy with the same functions, but with no scripts loaded.
    pub(super) fn snapshot(&self) -> Self {
        Self { functions: self.functions.clone(), ..Self::default() }
    }

    /// Executes `EVAL`, `EVALSHA` or `SCRIPT`. Returns `None` for all other commands.
    pub(super) fn call(&mut self, data: &mut Data, command: &[&[u8]]) -> Option<Reply> {
        let (name, arguments) = command.split_first()?;
        Some(match (&*name.to_ascii_uppercase(), arguments) {
            (b"EVAL", [text, count, rest @ ..]) => match split(count, rest) {
                Ok(arguments) => {
                    let sha1 = self.load(text);
                    self.run(data, &sha1, text, arguments)
                }
                Err(error) => error,
            },
            (b"EVALSHA", [sha1, count, rest @ ..]) => {
                let sha1 = String::from_utf8_lossy(sha1).to_ascii_lowercase();
                match (split(count, rest), self.loaded.get(&sha1).cloned()) {
                    (Err(error), _) => error,
                    (_, None) => Reply::error("NOSCRIPT No matching script. Please use EVAL."),
                    (Ok(arguments), Some(text)) => self.run(data, &sha1, &text, arguments),
                }
            }
            (b"SCRIPT", [command, rest @ ..]) => {
                self.manage(&command.to_ascii_uppercase(), rest)?
            }
            _ => return None,
        })
    }

    fn run(
        &mut self,
        data: &mut Data,
        sha1: &str,
        text: &[u8],
        (keys, arguments): (&[&[u8]], &[&[u8]]),
    ) -> Reply {
        data.has_resp3 = false;
        let mut call = ScriptCall { data, keys, arguments };
        match self.functions.get(sha1) {
            Some(function) => function(&mut call),
            None => self.lua.run(sha1, text, &mut call),
        }
    }

    fn manage(&mut self, command: &[u8], arguments: &[&[u8]]) -> Option<Reply> {
        Some(match (command, arguments) {
            (b"LOAD", [text]) => Reply::Bulk(self.load(text).into()),
            (b"EXISTS", [_, ..]) => {
                let sha1 = |sha1: &&[u8]| String::from_utf8_lossy(sha1).to_ascii_lowercase();
                let is_known = |text: &&[u8]| i64::from(self.loaded.contains_key(&sha1(text)));
                Reply::Array(arguments.iter().map(|text| Reply::Integer(is_known(text))).collect())
            }
            (b"FLUSH", [] | [_]) => {
                self.loaded = BTreeMap::new();
                self.lua = Default::default();
                Reply::OK
            }
            _ => return None,
        })
    }
}

type Arguments<'a, 'b> = &'a [&'b [u8]];

/// Splits a script's arguments into keys and other arguments.
fn split<'a, 'b>(
    count: &[u8],
    rest: Arguments<'a, 'b>,
) -> Result<(Arguments<'a, 'b>, Arguments<'a, 'b>), Reply> {
    let count = usize::try_from(integer(count)?);
    let count = count.map_err(|_| Reply::error("ERR Number of keys can't be negative"))?;
    rest.split_at_checked(count)
        .ok_or_else(|| Reply::error("ERR Number of keys can't be greater than number of args"))
}
