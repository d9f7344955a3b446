//! Seeds and replays that users have written down keep their runs.
//!
//! The hashes in this file were recorded with an earlier release. Never update one to make a test
//! pass: a different hash means that a user's failing seed may no longer fail.

use futures_util::{AsyncReadExt, AsyncWriteExt};
use mtaio_runtime::{Runtime, RuntimeExt};
use mtaio_sim::net::{Link, Net};
use mtaio_sim::{Cancel, Explore, Faults, Schedule, Sim};

use crate::guarantees::common::ms;

const FAULTS: Faults = Faults::new().spurious_polls(0.1).late_timers(ms(2)).wall_clock_jumps(ms(9));
const EXPLORE: Explore = Explore::new().faults(FAULTS).cancel(Cancel::AtEveryAwait("client"));

/// Makes every kind of choice. It ends in a panic, because only a failed replay has a report.
async fn scenario(rt: Sim) {
    let net = Net::new(&rt);
    let link = Link::new().latency(ms(1)).jitter(ms(3)).partial_io(0.3).resets(0.2);
    net.set_all_links(link);

    let server = net.host("server");
    let listener = server.listen(7).unwrap();
    let host = server.clone();
    let echo = async move {
        while let Ok((mut connection, _)) = listener.accept().await {
            let mut request = [0; 8];
            if connection.read_exact(&mut request).await.is_ok() {
                host.sleep(ms(1 + host.entropy() % 5)).await;
                let _lost = connection.write_all(&request).await;
            }
        }
    };
    server.spawn(echo).detach();

    let clients = [1, 2, 3].map(|number| {
        let host = net.host("client");
        let is_late = rt.buggify(0.3);
        rt.spawn_named("client", async move {
            host.sleep(ms(if is_late { 20 } else { number })).await;
            let mut connection = host.connect("server:7").await?;
            connection.write_all(&host.entropy().to_le_bytes()).await?;
            connection.read_exact(&mut [0; 8]).await
        })
    });
    rt.sleep(ms(7)).await;
    server.stall(ms(10));
    for client in clients {
        let _any_outcome = client.await;
    }

    // This puts the wall clock's jumps into the trace.
    rt.set_wall_clock(rt.wall_clock());
    rt.sleep(ms(20)).await;
    std::panic::resume_unwind(Box::new("the end"));
}

#[test]
fn seeds_keep_their_runs() {
    let recorded = [
        (Schedule::Random, 0x06f9_2e16_6316_d584),
        (Schedule::Fifo, 0x9ddc_9f1f_685f_b8a9),
        (Schedule::Lifo, 0x8185_5832_27df_d42d),
        (Schedule::Pct(3), 0x2d4a_7362_e137_1ee0),
    ];
    let hashes = recorded.map(|(schedule, _)| {
        let explore = EXPLORE.schedule(schedule);
        let hashes = (0..100).map(|seed| explore.run_reported(seed, scenario).0.trace_hash());
        (schedule, hashes.fold(0, |all: u64, hash| all.rotate_left(1) ^ hash))
    });
    assert_eq!(hashes, recorded);
}

#[test]
fn replays_keep_their_runs() {
    let recorded = [
        ("", 0x681a_451a_9227_dbab),
        ("s0=1,s2=1", 0xf220_1166_9129_a1c8),
        ("e0=4000000000,e3=7,e7=123456", 0xb269_27ce_cd07_7ea9),
        ("p3=1", 0x9332_331e_15c2_154b),
        ("l0=500000", 0x8e1c_dcce_663a_82a5),
        ("w1=500000", 0x9251_9157_6cb1_9559),
        ("b1=1", 0x1f04_76d3_07fb_7a72),
        ("c4=1", 0xe61a_07fd_a5c8_c737),
        ("n0=6", 0x7c37_5cb6_392f_026e),
        ("d0=500000", 0x06f4_3fef_438a_e953),
        ("f0=1", 0x85c6_6323_5c70_ee3d),
        ("t0=1", 0xb3e7_7b24_dad9_4473),
        (
            "s1=2,e1=9,p2=1,l1=900000,w0=700000,b0=1,c9=1,n1=7,d2=800000,f1=2,t0=1",
            0xf063_058f_a774_b1f1,
        ),
    ];
    let hashes = recorded.map(|(replay, _)| {
        let failure = EXPLORE.run_replay(&replay.parse().unwrap(), scenario).unwrap_err();
        assert_eq!(failure.panic_message(), Some("the end"), "{failure}");
        (replay, failure.report().trace_hash())
    });
    assert_eq!(hashes, recorded);

    let fifo = hashes[0].1;
    assert!(hashes[1..].iter().all(|(_, hash)| *hash != fifo), "each deviation should matter");
}
