//! Runs scripts in the same version of Lua that Redis uses.

use std::collections::BTreeMap;

use mlua::{Function, IntoLua, Lua, LuaOptions, StdLib, Table, Value, Variadic};
use sha1_smol::Sha1;

use super::parse::write_float;
use super::{Reply, ScriptCall};

/// An interpreter, created for the first script.
#[derive(Default)]
pub(super) struct Interpreter(Option<Loaded>);

struct Loaded {
    lua: Lua,
    /// Runs a compiled script.
    run: Function,
    /// The compiled scripts, keyed by the SHA-1 of their source.
    scripts: BTreeMap<String, Function>,
}

impl Interpreter {
    pub(super) fn run(&mut self, sha1: &str, text: &[u8], call: &mut ScriptCall<'_>) -> Reply {
        match self.try_run(sha1, text, call) {
            Ok(reply) => reply,
            Err(Failure::Compile(message)) => {
                Reply::Error(format!("ERR Error compiling script (new function): {message}"))
            }
            Err(Failure::Run { message, line }) => {
                Reply::Error(format!("{message} script: {sha1}, on @user_script:{line}."))
            }
        }
    }

    fn try_run(
        &mut self,
        sha1: &str,
        text: &[u8],
        call: &mut ScriptCall<'_>,
    ) -> Result<Reply, Failure> {
        let Loaded { lua, run, scripts } = match &mut self.0 {
            Some(loaded) => loaded,
            none => none.insert(Loaded::new()?),
        };
        let script = match scripts.get(sha1) {
            Some(script) => script.clone(),
            None => {
                let script = lua.load(text).set_name("@user_script").into_function();
                let script = script.map_err(|error| match error {
                    mlua::Error::SyntaxError { message, .. } => Failure::Compile(message),
                    other => Failure::Compile(other.to_string()),
                })?;
                scripts.insert(sha1.to_owned(), script.clone());
                script
            }
        };
        lua.globals().raw_set("KEYS", strings(lua, call.keys())?)?;
        lua.globals().raw_set("ARGV", strings(lua, call.arguments())?)?;
        let (is_done, value): (bool, Value) = lua.scope(|scope| {
            let execute = scope
                .create_function_mut(|lua, words: Variadic<Value>| execute(lua, call, &words))?;
            run.call((script, execute))
        })?;
        if is_done {
            return Ok(to_reply(&value, 0)?);
        }
        let Some(table) = value.as_table() else {
            return Err(Failure::raised(&value.to_string()?));
        };
        let line = table.raw_get::<Option<String>>("line")?;
        let line = line.unwrap_or_else(|| "1".to_owned());
        Err(Failure::Run { message: table.raw_get("err")?, line })
    }
}

impl Loaded {
    fn new() -> mlua::Result<Self> {
        let libraries = StdLib::TABLE | StdLib::STRING | StdLib::MATH;
        let lua = Lua::new_with(libraries, LuaOptions::new())?;
        let sha1 = lua.create_function(|_, text: mlua::LuaString| {
            Ok(Sha1::from(&*text.as_bytes()).digest().to_string())
        })?;
        let run = lua.load(include_str!("prelude.lua")).set_name("=prelude").call(sha1)?;
        Ok(Self { lua, run, scripts: BTreeMap::new() })
    }
}

enum Failure {
    Compile(String),
    Run { message: String, line: String },
}

impl From<mlua::Error> for Failure {
    fn from(error: mlua::Error) -> Self {
        Self::raised(&error.to_string())
    }
}

impl Failure {
    /// The failure for an error that a script has raised as text, such as `user_script:7: boom`.
    fn raised(text: &str) -> Self {
        let text = text.lines().next().unwrap_or_default();
        let line = text.strip_prefix("user_script:").and_then(|rest| rest.split(':').next());
        Self::Run { message: format!("ERR {text}"), line: line.unwrap_or("1").to_owned() }
    }
}

fn strings(lua: &Lua, words: &[&[u8]]) -> mlua::Result<Table> {
    let words = words.iter().map(|word| lua.create_string(word));
    lua.create_sequence_from(words.collect::<mlua::Result<Vec<_>>>()?)
}

/// Executes a command for a script. An error becomes a table with an `err` field.
fn execute(lua: &Lua, call: &mut ScriptCall<'_>, words: &[Value]) -> mlua::Result<Value> {
    let text = |word: &Value| match word {
        Value::String(text) => Some(text.as_bytes().to_vec()),
        Value::Integer(number) => Some(number.to_string().into()),
        Value::Number(number) => Some(write_float(*number).into()),
        _ => None,
    };
    let words: Option<Vec<Vec<u8>>> = words.iter().map(text).collect();
    let reply = match words {
        Some(words) if words.is_empty() => {
            Reply::error("ERR Please specify at least one argument for this redis lib call")
        }
        Some(words) => call.call(&words.iter().map(Vec::as_slice).collect::<Vec<_>>()),
        None => Reply::error("ERR Lua redis lib command arguments must be strings or integers"),
    };
    let value = to_lua(lua, &reply)?;
    if let (Reply::Error(_), Some(table)) = (&reply, value.as_table()) {
        // On the stack, `redis.call` is below this function, and the script is below that.
        let line = lua.inspect_stack(2, |frame| frame.current_line()).flatten();
        table.raw_set("line", line.map(|line| line.to_string()))?;
    }
    Ok(value)
}

/// Converts a reply to a Lua value, using RESP2 types as Redis does.
fn to_lua(lua: &Lua, reply: &Reply) -> mlua::Result<Value> {
    let table = |field: &str, text: &str| {
        let table = lua.create_table()?;
        table.raw_set(field, text)?;
        Ok(Value::Table(table))
    };
    match reply {
        Reply::Status(text) => table("ok", text),
        Reply::StatusText(text) => table("ok", text),
        Reply::Error(text) => table("err", text),
        Reply::Integer(number) => Ok(Value::Number(*number as f64)),
        Reply::Bulk(bytes) => lua.create_string(bytes)?.into_lua(lua),
        Reply::Double(text) => text.as_str().into_lua(lua),
        Reply::Null | Reply::NullArray => Ok(Value::Boolean(false)),
        Reply::Array(items) | Reply::Map(items) => {
            let items = items.iter().map(|item| to_lua(lua, item));
            lua.create_sequence_from(items.collect::<mlua::Result<Vec<_>>>()?)?.into_lua(lua)
        }
    }
}

/// Converts a script's result to a reply.
fn to_reply(value: &Value, depth: usize) -> mlua::Result<Reply> {
    Ok(match value {
        Value::Boolean(true) => Reply::Integer(1),
        Value::Integer(number) => Reply::Integer(*number),
        Value::Number(number) => Reply::Integer(*number as i64),
        Value::String(text) => Reply::Bulk(text.as_bytes().to_vec()),
        Value::Table(table) => {
            if let Some(error) = table.raw_get::<Option<String>>("err")? {
                return Ok(Reply::Error(error));
            }
            if let Some(status) = table.raw_get::<Option<String>>("ok")? {
                return Ok(if status == "OK" { Reply::OK } else { Reply::StatusText(status) });
            }
            if depth == DEEPEST {
                return Ok(Reply::error("ERR reached lua stack limit"));
            }
            // The array ends before the first nil.
            let mut items = Vec::new();
            for item in table.sequence_values::<Value>() {
                items.push(to_reply(&item?, depth + 1)?);
            }
            Reply::Array(items)
        }
        _ => Reply::Null,
    })
}

/// The maximum nesting depth of arrays in a result.
const DEEPEST: usize = 100;
