//! Draws programs from seeds, runs them in virtual time, and prints what their users can observe.
//!
//! The first line of output lists the families as `FAMILY=SEEDS`. Each line of input then names a
//! program: `FAMILY SEED [CHOICE=VALUE | CHOICE]..`. A choice without a value gets its plainest
//! one, and `luck=N` changes only times and faults. The output for a program is a line with the
//! choices that aren't plain, the history, and an empty line.
//!
//! Nothing here asserts. `compare` builds this package against two commits, so use only the API of
//! the older one.

mod caller;
mod choices;
mod families;
mod health;
mod history;
mod leaks;
mod service;
mod truth;
mod world;

use std::io::{self, Write};

use crate::choices::Choices;
use crate::families::FAMILIES;
use crate::world::{Error, World};

fn main() -> Result<(), Error> {
    let mut stdout = io::stdout();
    for family in FAMILIES {
        write!(stdout, "{}={} ", family.name, family.seeds)?;
    }
    writeln!(stdout)?;

    for program in io::stdin().lines() {
        writeln!(stdout, "{}", record(&program?)?)?;
    }
    Ok(())
}

fn record(program: &str) -> Result<String, Error> {
    let words = Vec::from_iter(program.split_whitespace());
    let [name, seed, forced @ ..] = &*words else {
        return Err(format!("got `{program}`, expected FAMILY SEED [CHOICE[=VALUE]]..").into());
    };
    let Some(family) = FAMILIES.iter().find(|family| family.name == *name) else {
        return Err(format!("unknown family `{name}`").into());
    };

    Ok(World::record(Choices::new(seed.parse()?, forced)?, family.run))
}
