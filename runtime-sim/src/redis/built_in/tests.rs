use std::fs;
use std::path::Path;

use sha1_smol::Sha1;

use super::BuiltIn;

const SCRIPTS: [&str; 7] = [
    "protocol/change_if.lua",
    "may_evict.lua",
    "lease/hold.lua",
    "limit/adjust_tokens.lua",
    "limit/lowest_settings.lua",
    "limit/share_permits.lua",
    "limit/take_tokens.lua",
];

fn text_of(name: &str) -> String {
    let scripts = Path::new(env!("CARGO_MANIFEST_DIR")).join("../extras/redis/src");
    fs::read_to_string(scripts.join(name)).unwrap()
}

fn sha1_of(name: &str) -> String {
    Sha1::from(text_of(name)).digest().to_string()
}

fn copy_of(name: &str) -> Option<BuiltIn> {
    super::find(&sha1_of(name))
}

/// If this test fails, an `mtaio-redis` script has changed. Update its function to match.
#[test]
fn each_script_has_its_function() {
    for name in SCRIPTS {
        assert!(copy_of(name).is_some(), "{name}: {}", sha1_of(name));
    }
}

#[cfg(feature = "lua")]
mod beside_lua {
    use std::time::Duration;

    use mtaio_runtime::{Runtime, RuntimeExt};

    use super::{SCRIPTS, copy_of, sha1_of, text_of};
    use crate::redis::{Redis, Reply};
    use crate::{Explore, Faults, Sim};

    fn call(redis: &Redis, command: &str) -> Reply {
        redis.call(&command.split(' ').map(str::as_bytes).collect::<Vec<_>>())
    }

    /// Lua's `%d` prints a C `long`, which has 32 bits on Windows and on 32-bit servers. This makes a larger number fail.
    const NARROW_FORMAT: &str = "
        local format = string.format
        string.format = function(text, ...)
          local values, place = {...}, 0
          for kind in string.gmatch(text, '%%[%d.]*(%a)') do
            place = place + 1
            assert(kind ~= 'd' or tonumber(values[place]) < 2 ^ 31, 'too large for %d: use %.0f')
          end
          return format(text, ...)
        end";

    /// Returns a server that runs the real scripts, and one that runs their copies.
    fn servers(rt: &Sim) -> [Redis; 2] {
        let real = Redis::new(rt);
        assert_eq!(real.call(&[b"EVAL", NARROW_FORMAT.as_bytes(), b"0"]), Reply::Null);
        let copies = Redis::new(rt);
        for name in SCRIPTS {
            real.call(&[b"SCRIPT", b"LOAD", text_of(name).as_bytes()]);
            copies.script(&text_of(name), &sha1_of(name), copy_of(name).unwrap());
        }
        [real, copies]
    }

    /// Returns a random key with arguments for each of [`SCRIPTS`]. `fence` is the last fencing token.
    fn arguments(rt: &Sim, fence: i64) -> [String; 7] {
        let draw = |below: u64| rt.entropy() % below;
        let pick = |all: &[&'static str]| all[draw(all.len() as u64) as usize];

        let change = format!("value {} {}", draw(2), pick(&["SET 0", "SET 1 PX 900", "DEL"]));
        let fence = if draw(3) == 0 { fence } else { 0 };
        let ttl = pick(&["0", "500", "3000"]);
        let hold = format!("lease {} {fence} {ttl} 2000 {}", draw(3), pick(&["0", "1000"]));
        let pause = || draw(12) / 11 * 700_000;
        let adjust = format!("rate 4e-6 5 {} {} {}", draw(9) as i64 - 6, pause(), pause());
        let lowest = format!("settings {} {} 2000", pick(&["10", "2.5", "1e-9"]), 1 + draw(4));
        let used = draw(3);
        let share = format!("permits {} {used} {} {} 5 3000", draw(4), used + draw(4), draw(4));
        let take = format!("rate 4e-6 5 {} {} {} 200000", 1 + draw(4), draw(4), draw(3));
        [change, "any".to_owned(), hold, adjust, lowest, share, take]
    }

    #[test]
    fn the_copies_reply_like_the_real_scripts() {
        let hashes = &SCRIPTS.map(sha1_of);
        let faults = Faults::new().wall_clock_jumps(Duration::from_mins(1));
        Sim::explore(Explore::new().seeds(0..20).faults(faults), |rt| async move {
            let servers = servers(&rt);
            let both = |command: &str| {
                let [real, copy] = servers.each_ref().map(|redis| call(redis, command));
                assert!(!matches!(real, Reply::Error(_)), "{command}: {real:?}");
                assert_eq!(copy, real, "{command}");
                real
            };

            let mut fence = 0;
            for _ in 0..100 {
                both("SET value 0 NX");
                for (sha1, arguments) in hashes.iter().zip(arguments(&rt, fence)) {
                    let reply = both(&format!("EVALSHA {sha1} 1 {arguments}"));
                    if let (true, Reply::Array(reply)) = (arguments.starts_with("lease"), reply)
                        && let Reply::Integer(granted @ 1..) = reply[0]
                    {
                        fence = granted;
                    }
                }
                rt.sleep(Duration::from_millis(rt.entropy() % 600)).await;
            }
        });
    }

    #[test]
    fn the_real_script_runs_although_it_has_a_copy() {
        Sim::run(0, |rt| async move {
            let [real, copies] = servers(&rt);
            let sha1 = sha1_of("limit/share_permits.lua");
            for (redis, stored_as) in [(real, "hash"), (copies, "string")] {
                call(&redis, &format!("EVALSHA {sha1} 1 permits ada 0 1 1 5 3000"));
                assert_eq!(call(&redis, "TYPE permits"), Reply::Status(stored_as));
            }
        });
    }
}
