//! Setting the wall clock, and binding to the addresses of a host.

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use mtaio_runtime::{Instant, Network, Runtime, RuntimeExt};
use mtaio_sim::net::Net;
use mtaio_sim::redis::{Redis, Reply};
use mtaio_sim::{Explore, Faults, Sim};

const MINUTE: Duration = Duration::from_mins(1);

fn unix(seconds: u64) -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(seconds)
}

#[test]
fn the_wall_clock_runs_on_from_where_it_was_set() {
    Sim::run(0, |rt| async move {
        let (host, redis) = (Net::new(&rt).host("api"), Redis::new(&rt));
        rt.set_wall_clock(unix(2_000_000_000));
        assert_eq!((rt.wall_clock(), rt.now()), (unix(2_000_000_000), Instant::ZERO));
        rt.sleep(MINUTE).await;
        assert_eq!(host.wall_clock(), unix(2_000_000_060));

        rt.set_wall_clock(UNIX_EPOCH);
        rt.sleep(MINUTE).await;
        assert_eq!((rt.wall_clock(), rt.now()), (unix(60), Instant::ZERO + 2 * MINUTE));
        let time = ["60", "0"].map(|part| Reply::Bulk(part.into()));
        assert_eq!(redis.call(&[b"TIME"]), Reply::Array(time.into()));
    });
}

#[test]
fn jumps_are_relative_to_the_time_that_was_set() {
    let faults = Faults::new().wall_clock_jumps(MINUTE);
    Sim::explore(Explore::new().faults(faults), |rt| async move {
        rt.sleep(MINUTE).await;
        rt.set_wall_clock(unix(1_000));
        assert_eq!(rt.wall_clock(), unix(1_000));
        rt.sleep(MINUTE).await;
        assert!((unix(1_000)..=unix(1_120)).contains(&rt.wall_clock()));
    });
}

#[test]
fn a_wall_clock_out_of_range_is_rejected() {
    for time in [UNIX_EPOCH - MINUTE, unix(253_402_300_800)] {
        let failure = Sim::try_run(0, |rt| async move { rt.set_wall_clock(time) });
        let report = failure.unwrap_err().to_string();
        let message =
            format!("`Sim::set_wall_clock` was given {time:?}, expected the years 1970 to 9999");
        assert!(report.contains(&message), "{report}");
    }
}

#[test]
fn a_listener_is_reachable_only_at_the_address_that_it_is_bound_to() {
    Sim::run(0, |rt| async move {
        let net = Net::new(&rt);
        let (server, client) = (net.host("server"), net.host("client"));
        let cases: [(IpAddr, _); 5] = [
            (Ipv4Addr::UNSPECIFIED.into(), (true, true)),
            (Ipv6Addr::UNSPECIFIED.into(), (true, true)),
            (Ipv4Addr::LOCALHOST.into(), (true, false)),
            (Ipv6Addr::LOCALHOST.into(), (true, false)),
            (server.ip(), (false, true)),
        ];
        for (ip, expected) in cases {
            let _listener = server.bind((ip, 80).into()).unwrap();
            let from_loopback = server.dial("::1", 80).await.is_ok();
            let from_outside = client.dial("server", 80).await.is_ok();
            assert_eq!((from_loopback, from_outside), expected, "bound to {ip}");
        }
        let foreign = server.bind((client.ip(), 80).into()).unwrap_err();
        assert_eq!(foreign.kind(), ErrorKind::AddrNotAvailable);
        let unknown = client.dial("nobody", 80).await.unwrap_err();
        assert_eq!(unknown.kind(), ErrorKind::NotFound);
    });
}
