//! An hour's wait for a reply that never comes. The program is a test, which runs here too.

recipe!("docs/testing/testing.md#virtual-time");

#[test]
fn a_second_timeout_is_as_exact_as_the_first() {
    let waits = Sim::run(1, async |rt| [no_reply(rt.clone()).await, no_reply(rt).await]);
    assert_eq!(waits, [Duration::from_hours(1); 2]);
}
