//! A download from a server that misbehaves in a given order.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::pending;

use futures::stream::BoxStream;
use mtaio::time::Deadline;

recipe!("examples/recipes/stream_download.rs", get_from);

#[derive(Clone, Copy)]
enum Response {
    Refused,
    Hangs,
    /// Sends this many bytes, and then resets the connection.
    Resets(usize),
    /// Sends this many bytes, and then ends the body.
    Ends(usize),
    /// Sends the file from this byte on, whatever was requested.
    StartsAt(usize),
}

// After these, the server behaves like the page's, which stalls every six bytes.
thread_local!(static RESPONSES: RefCell<VecDeque<Response>> = RefCell::default());

async fn get_from(offset: usize) -> io::Result<(usize, BoxStream<'static, io::Result<Vec<u8>>>)> {
    if offset >= FILE.len() {
        return Err(io::Error::other("416 Range Not Satisfiable"));
    }

    let bytes =
        |start: usize, count| stream::iter(&FILE[start..]).take(count).map(|byte| Ok(vec![*byte]));
    let reset = || io::Error::from(io::ErrorKind::ConnectionReset);
    match RESPONSES.with_borrow_mut(VecDeque::pop_front) {
        Some(Response::Refused) => Err(reset()),
        Some(Response::Hangs) => pending().await,
        Some(Response::Resets(count)) => {
            Ok((offset, bytes(offset, count).chain(stream::iter([Err(reset())])).boxed()))
        }
        Some(Response::Ends(count)) => Ok((offset, bytes(offset, count).boxed())),
        Some(Response::StartsAt(start)) => Ok((start, bytes(start, FILE.len() - offset).boxed())),
        None => _get_from(offset).await.map(|(start, body)| (start, body.boxed())),
    }
}

#[test]
fn it_resumes_after_each_stall() {
    main().unwrap();
}

#[test]
fn it_resumes_after_errors_hangs_and_short_bodies() {
    let outage = [Response::Refused, Response::Hangs].repeat(4);
    let responses = [&[Response::Resets(2)], &*outage, &[Response::Ends(3)], &*outage].concat();
    assert_eq!(download_with(&responses).unwrap(), FILE);
}

#[test]
fn a_response_that_starts_elsewhere_is_not_appended() {
    for start in [0, 4, 7] {
        let responses = [Response::Resets(5), Response::StartsAt(start)];
        assert_eq!(download_with(&responses).unwrap(), FILE, "with a start at byte {start}");
    }
}

#[test]
fn a_changed_file_fails_the_download() {
    let responses = [&[Response::Resets(5)][..], &[Response::StartsAt(0); 10]].concat();
    let error = download_with(&responses).unwrap_err();
    assert_eq!(error.to_string(), "the response starts at byte 0, expected 5");
}

#[test]
fn an_error_after_the_last_byte_is_ignored() {
    assert_eq!(download_with(&[Response::Resets(FILE.len())]).unwrap(), FILE);
}

#[test]
fn it_gives_up_after_ten_failures_in_a_row() {
    assert_eq!(download_with(&[Response::Refused; 9]).unwrap(), FILE);
    download_with(&[Response::Refused; 10]).unwrap_err();
}

#[test]
fn a_deadline_fails_the_download_instead_of_truncating_it() {
    mtaio_sim::Sim::run(0, async |rt| {
        Deadline::after(&rt, STALL / 2).attach(download(&rt, FILE.len())).await.unwrap_err();
    });
}

fn download_with(responses: &[Response]) -> anyhow::Result<Vec<u8>> {
    RESPONSES.set(responses.iter().copied().collect());
    mtaio_sim::Sim::run(0, async |rt| download(&rt, FILE.len()).await)
}
