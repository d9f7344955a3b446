//! Reads ahead in the file, and interleaves the rows that are being retried.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::vec;

use futures_util::{Stream, stream};
use mtaio::{Runtime, RuntimeExt, Task};

use super::console::Message;
use super::csv::{Chunk, InputError, Malformed};
use super::failure::Failure;
use super::flight::{Flight, Flights};
use super::pipeline::locked;

/// The number of rows in a chunk. One chunk is processed while the next one is read.
const CHUNK: usize = 1_000;

/// A flight with its row.
#[derive(Clone)]
pub struct Row {
    /// The number of the row, from 1. Malformed rows count.
    pub number: u64,
    /// Shared with the copy that is kept for a retry.
    pub flight: Arc<Flight>,
    /// An earlier run wrote it.
    pub is_written: bool,
    /// This is a retry after a failed lookup.
    pub is_retry: bool,
}

/// A parsed row, or the malformed one.
pub type Parsed = Result<Row, Arc<Malformed>>;

/// Rows to retry.
pub type RetryQueue = Arc<Mutex<VecDeque<Row>>>;

/// The rows of a file, including retried ones. Reports progress and malformed rows.
pub fn rows<R: Runtime>(
    rt: &R,
    flights: Flights,
    again: RetryQueue,
    written: BTreeMap<u64, u64>,
    notify: impl FnMut(Message) + Send,
) -> impl Stream<Item = Result<Parsed, Failure>> + Send {
    // Boxed, since the stream moves it with each row.
    let reader = Box::new(Reader {
        rt: rt.clone(),
        reading: Some(read(rt, flights)),
        chunk: Vec::new().into_iter(),
        again,
        written,
        rows: 0,
        notify,
    });
    stream::unfold(reader, async |mut reader| Some((reader.next().await?, reader)))
}

struct Reader<R: Runtime, T> {
    rt: R,
    /// `None` at the end of the file.
    reading: Option<Task<Read>>,
    chunk: vec::IntoIter<(u64, Result<Flight, Malformed>)>,
    again: RetryQueue,
    /// The fingerprints of the flights that an earlier run wrote, by row.
    written: BTreeMap<u64, u64>,
    /// The number of rows that were read.
    rows: u64,
    notify: T,
}

impl<R: Runtime, T: FnMut(Message)> Reader<R, T> {
    async fn next(&mut self) -> Option<Result<Parsed, Failure>> {
        loop {
            if let Some(row) = locked(&self.again).pop_front() {
                return Some(Ok(Ok(row)));
            }
            match self.chunk.next() {
                Some((number, Ok(flight))) => return Some(self.row(number, flight).map(Ok)),
                Some((_, Err(malformed))) => {
                    (self.notify)(Message::Malformed(&malformed));
                    return Some(Ok(Err(Arc::new(malformed))));
                }
                None => match self.reading.take()?.await {
                    Ok(Ok(Some((chunk, rest)))) => {
                        self.rows += chunk.len() as u64;
                        (self.notify)(Message::Read { rows: self.rows, part: rest.part_read() });
                        self.chunk = chunk.into_iter();
                        self.reading = Some(read(&self.rt, rest));
                    }
                    Ok(Ok(None)) => {
                        if let Some((row, _)) = self.written.pop_first() {
                            return Some(Err(Failure::OtherFlights { row }));
                        }
                    }
                    Ok(Err(unreadable)) => return Some(Err(unreadable.into())),
                    // The rest of the file is missing, so this is an error.
                    Err(error) => return Some(Err(Failure::Reading(error))),
                },
            }
        }
    }

    /// A flight from the file, compared with what an earlier run wrote for this row.
    fn row(&mut self, number: u64, flight: Flight) -> Result<Row, Failure> {
        let written = self.written.remove(&number);
        if written.is_some_and(|fingerprint| fingerprint != flight.fingerprint()) {
            return Err(Failure::OtherFlights { row: number });
        }
        let (flight, is_written) = (Arc::new(flight), written.is_some());
        Ok(Row { number, flight, is_written, is_retry: false })
    }
}

/// A chunk, and the rows that are left; `None` after the last.
type Read = Result<Option<(Chunk<Flight>, Flights)>, InputError>;

/// Starts reading a chunk in a blocking task.
fn read<R: Runtime>(rt: &R, mut rows: Flights) -> Task<Read> {
    rt.unblock(move || Ok(rows.read_chunk(CHUNK)?.map(|chunk| (chunk, rows))))
}
