//! Random programs in virtual time, each with and without holds.

use std::time::Duration;

use mtaio_test::callers::Callers;
use mtaio_test::pool::{PoolSettings, Silence};
use mtaio_test::{Rng, ms};

use super::secs;
use super::simulated::{Burst, Holds, Program, Report};

const SEEDS: u64 = 200;

/// How long after the outage every call has to succeed.
const RECOVERY: Duration = secs(10);

/// Draws a program within the documented limits: most callers outwait a connect, and the load is at
/// most two thirds of the pool's capacity.
fn draw(seed: u64) -> Program {
    let mut rng = Rng::new(seed);
    let size = rng.pick(&[1, 2, 4, 10]);
    let patience = ms(rng.pick(&[300, 1_000, 1_000, 2_000]));
    let connect = patience * rng.pick(&[2, 10, 20, 35]) / 100;
    let statement = ms(rng.pick(&[1, 5, 20]));
    let start = ms(rng.below(2_000));
    let end = start + ms(500 + rng.below(15_000));
    let silence = rng.pick(&[Silence::Stalls, Silence::Swallows]);
    let pool = PoolSettings { size, connect, statement, outage: start..end, silence };

    // From a quarter of the rate that jams the pool, to four times that rate.
    let jams_at = connect / size as u32;
    let every = jams_at * rng.pick(&[1, 2, 3, 6, 16]) / 4;
    let every = every.max(statement * 2 / size as u32).max(ms(4));
    let during = end + RECOVERY + secs(3);
    let mut callers = vec![Callers { every, leave_after: patience, during }];
    if rng.below(2) == 0 {
        let every = (every * rng.pick(&[4, 20, 100])).min(secs(2));
        let leave_after = patience * rng.pick(&[11, 15, 25]) / 10;
        callers.push(Callers { every, leave_after, during });
    }

    let burst = Burst {
        at: end + ms(rng.pick(&[0, 100, 500, 1_000, 3_000, 6_000])),
        calls: 10 + rng.index(291),
    };
    let burst = (rng.below(2) == 0).then_some(burst);
    let has_lease = rng.below(2) == 0;

    // An impatient minority, which adds at most a thirtieth of the pool's capacity.
    if rng.below(2) == 0 {
        let every = ms(rng.pick(&[53, 103, 503])).max(every * 2).min(secs(2));
        let every = every.max(statement * 30 / size as u32);
        let leave_after = patience * rng.pick(&[1, 2, 5]) / 10;
        callers.push(Callers { every, leave_after, during });
    }
    Program { burst, has_lease, ..Program::new(pool, callers) }
}

/// Ignores callers that don't outwait a connect, since they can fail on a healthy pool too.
fn has_recovered(program: &Program, report: &Report) -> bool {
    let PoolSettings { connect, statement, ref outage, .. } = program.pool;
    (program.callers.iter().zip(&report.visits))
        .filter(|(callers, _)| callers.leave_after > connect + statement)
        .map(|(_, visits)| visits.arrived(outage.end + RECOVERY..))
        .all(|tally| tally.served == tally.total())
}

/// Until the calls of the outage have left their slots, it can seem to go on.
fn bursts_after_the_outage(program: &Program) -> bool {
    let over_at = program.pool.outage.end + program.callers[0].leave_after;
    program.burst.is_some_and(|burst| burst.at >= over_at)
}

#[test]
#[ignore = "slow"]
fn every_program_recovers_with_its_lease_and_its_burst() {
    let mut jammed = 0;
    let mut burst_gain = 0;
    let mut problems = Vec::new();
    for seed in 0..SEEDS {
        let program = draw(seed);
        let [off, on] = [Holds::Off, Holds::On].map(|holds| program.run(seed, holds));
        jammed += u64::from(!has_recovered(&program, &off));
        burst_gain += on.burst_served as i64 - off.burst_served as i64;

        let mut report = |problem: &str| problems.push(format!("{seed}: {problem}: {program:?}"));
        if !has_recovered(&program, &on) {
            report("it stays down");
        }
        if bursts_after_the_outage(&program) && on.burst_served < off.burst_served {
            report(&format!("{} of the burst instead of {}", on.burst_served, off.burst_served));
        }
        if program.has_lease && !on.ends_with_lease {
            report("there is no leader");
        }
    }

    println!("{jammed} of {SEEDS} programs stay down without holds");
    assert!(problems.is_empty(), "{}", problems.join("\n"));
    assert!(burst_gain >= 0, "bursts should do no worse in total, even the earliest");
    assert!(jammed >= SEEDS / 5, "only {jammed} programs stay down without holds");
}
