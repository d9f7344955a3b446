//! Runs generated services behind the real controller of `AdaptiveConcurrency`. See README.md.
//!
//! Each line of the input is a request, and gets one line of output:
//!
//! | request | output |
//! | --- | --- |
//! | `describe SERVICE` | its parameters |
//! | `run SERVICE SEED LIMIT` | its [`Score`](score::Score) |

// The library's files import `mtaio_runtime::{Ambient, Instant}` and `crate::time::Deadline`.
extern crate self as mtaio_runtime;

mod catalog;
mod limit;
mod random;
mod run;
mod score;
mod service;
mod time;

use std::error::Error;
use std::io;

use self::limit::Limit;
use self::random::Rng;
use self::time::{Ambient, Instant};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

fn main() -> Result<()> {
    for request in io::stdin().lines() {
        println!("{}", respond(&request?)?);
    }
    Ok(())
}

fn respond(request: &str) -> Result<String> {
    match Vec::from_iter(request.split(' '))[..] {
        ["describe", number] => Ok(format!("{:?}", catalog::service(number.parse()?)?)),
        ["run", number, seed, limit] => {
            let number = number.parse()?;
            let service = catalog::service(number)?;
            let limit = Limit::parse(limit, service.clients)?;

            let calls = service.traffic(&mut Rng::new(number, seed.parse()?));
            Ok(run::run(&service, &calls, limit).to_string())
        }
        _ => {
            Err(format!("got `{request}`, expected `describe` or `run` with its arguments").into())
        }
    }
}
