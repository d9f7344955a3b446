use std::cell::RefCell;

use crate::support::{printed, simulate};

example!("stream_windows");

thread_local! {
    /// Like `READINGS`.
    static SCRIPT: RefCell<Vec<(f64, u64)>> = const { RefCell::new(Vec::new()) };
}

fn readings(rt: &impl Runtime) -> impl Stream<Item = f64> {
    stream::iter(SCRIPT.with_borrow(Vec::clone)).then(move |(celsius, delay)| async move {
        rt.sleep(Duration::from_millis(delay)).await;
        celsius
    })
}

#[test]
fn uploads_are_on_time_whenever_the_sensor_goes_quiet() {
    simulate(async |rt| {
        SCRIPT.set(vec![(1.0, 0), (2.0, 10), (3.0, 59_990), (4.0, 60_000)]);
        run(rt).await.unwrap();

        let expected =
            ["50ms: uploading [1.0, 2.0]", "60s: uploading [3.0]", "120s: uploading [4.0]"];
        assert_eq!(printed("at "), expected);
        assert_eq!(
            printed("["),
            ["1.0, 2.0, 3.0] averages 2.0 °C", "2.0, 3.0, 4.0] averages 3.0 °C"]
        );
    });
}

#[test]
fn a_bad_reading_affects_only_its_three_windows() {
    simulate(async |rt| {
        let celsius = |number| if number % 5 == 4 { f64::NAN } else { 20.0 };
        SCRIPT.set((0..13).map(|number| (celsius(number), 1)).collect());
        run(rt).await.unwrap();

        let is_good = printed("[").into_iter().map(|line| line.ends_with("averages 20.0 °C"));
        let marks: String = is_good.map(|is_good| if is_good { '+' } else { '-' }).collect();
        assert_eq!(marks, "++---++---+");
        assert_eq!(printed("uploaded "), ["13 readings"]);
    });
}

#[test]
fn a_sensor_that_stops_early_has_no_average_but_loses_no_reading() {
    simulate(async |rt| {
        SCRIPT.set(vec![(1.0, 0), (2.0, 10)]);
        run(rt).await.unwrap();

        assert_eq!(printed("["), [""; 0]);
        assert_eq!(printed("at "), ["10ms: uploading [1.0, 2.0]"]);
    });
}
