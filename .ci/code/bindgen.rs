//! Turns a WebAssembly binary into a JavaScript module, like `wasm-bindgen --target web`. `.ci/code/web` builds it with the
//! wasm-bindgen version in Cargo.lock, because the tool's version must match the library's.
//!
//! Arguments: the binary, the output directory and the module's name.

use std::env::args;
use std::error::Error;

use wasm_bindgen_cli_support::Bindgen;

fn main() -> Result<(), Box<dyn Error>> {
    let [program, folder, name] = args().skip(1).collect::<Vec<_>>().try_into().map_err(|_| "3 arguments")?;
    let mut bindgen = Bindgen::new();
    bindgen.input_path(program).web(true)?.omit_default_module_path(false);
    bindgen.typescript(false).out_name(&name).generate(folder)?;
    Ok(())
}
