//! A rate from each tenant's plan, on a simulated Redis.

use mtaio_sim::Sim;
use mtaio_sim::net::Net;
use mtaio_sim::redis::Redis;

recipe!("examples/recipes/limit_plans.rs");

#[test]
fn each_plan_applies_with_and_without_a_server() {
    for has_server in [true, false] {
        Sim::run(0, async |rt| {
            let host = Net::new(&rt).host("laptop");
            if has_server {
                Redis::new(&rt).listen(&host, 6379).unwrap();
            }
            let node = RedisNode::builder("redis://localhost".parse().unwrap()).connect(&host);
            let tenants = tenants(&host, &node.unwrap()).unwrap();

            for (tenant, burst, events, status) in [
                ("ada", 10, 11, 413),
                ("ada", 10, 10, 202),
                ("ada", 10, 1, 429),
                ("bob", 10, 10, 202),
                ("ada", 5_000, 4_990, 202),
                ("ada", 5_000, 1, 429),
                ("eve", 0, 1, 403),
            ] {
                let plan = RateSettings { rate: Rate::per_day(1).unwrap(), burst };
                let case = (has_server, tenant, burst, events);
                assert_eq!(admit(&tenants, tenant, &plan, events).await, status, "{case:?}");
            }
        });
    }
}
