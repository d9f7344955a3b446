//! Programs may move these types across `catch_unwind`.

use std::future::ready;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::time::Duration;

use futures::stream::{Empty, empty};
use mtaio::policy::{Attempt, Retry};
use mtaio::stream::GroupBy;
use mtaio::{StreamExt, TaskExecutor};
use mtaio_smol::Smol;

const fn is_unwind_safe<T: UnwindSafe + RefUnwindSafe>(_: &T) {}

#[test]
fn an_executor_a_group_and_a_retry_are_unwind_safe() {
    let rt = Smol::global();
    is_unwind_safe(&TaskExecutor::new(&rt));

    let is_even = |number: &u32| number.is_multiple_of(2);
    let groups: GroupBy<Empty<u32>, bool, _> = empty().group_by(is_even, 1).unwrap();
    is_unwind_safe(&groups);

    let retry = Retry::constant(Duration::ZERO).any_error().build().unwrap();
    is_unwind_safe(&retry.run(&rt, |_: Attempt| ready(Ok::<_, ()>(()))));
}
