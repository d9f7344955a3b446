//! Messages during the run: malformed rows, and the progress.

use std::io::Write;
use std::net::SocketAddr;
use std::path::Path;

use super::csv::Malformed;

/// A message for standard error.
#[derive(Debug)]
pub enum Message<'a> {
    Malformed(&'a Malformed),
    /// What mtaio did during the run.
    Activity(&'a str),
    /// Metrics are served at this address.
    Serving(SocketAddr),
    /// None of the flights has an aircraft in the table, so one of the two files may be the wrong
    /// one.
    NoAircraft {
        flights: u64,
        planes: &'a Path,
    },
    /// The number of rows read, and the fraction of the file, from 0 to 1.
    Read {
        rows: u64,
        part: f64,
    },
}

/// Writes malformed rows to standard error and counts them. A terminal also shows a progress bar.
pub struct Console<W> {
    stderr: W,
    has_bar: bool,
    malformed: u64,
}

/// The width of the bar, in characters.
const WIDTH: usize = 40;

/// Erases the current terminal line.
const ERASE: &str = "\r\x1b[2K";

impl<W: Write> Console<W> {
    pub const fn new(stderr: W, has_bar: bool) -> Self {
        Self { stderr, has_bar, malformed: 0 }
    }

    // If writing to standard error fails, there is nowhere left to report it.

    pub fn notify(&mut self, message: Message) {
        match message {
            Message::Malformed(row) => {
                self.erase();
                self.malformed += 1;
                let _ = writeln!(self.stderr, "{row}");
            }
            Message::Activity(line) => {
                let _ = writeln!(self.stderr, "{line}");
            }
            Message::Serving(address) => {
                let _ = writeln!(self.stderr, "metrics: http://{address}/metrics");
            }
            Message::NoAircraft { flights, planes } => {
                let planes = planes.display();
                let _ = writeln!(
                    self.stderr,
                    "{planes}: has no aircraft of the {flights} flights: compare the tail numbers"
                );
            }
            Message::Read { rows, part } if self.has_bar => {
                let done = (part.clamp(0.0, 1.0) * WIDTH as f64) as usize;
                let (done, left) = ("#".repeat(done), "-".repeat(WIDTH - done));
                let _ = write!(self.stderr, "{ERASE}[{done}{left}] {rows} rows");
                let _ = self.stderr.flush();
            }
            Message::Read { .. } => {}
        }
    }

    /// Erases the bar.
    pub fn erase(&mut self) {
        if self.has_bar {
            let _ = write!(self.stderr, "{ERASE}");
        }
    }

    pub fn report_count(&mut self) {
        let _ = match self.malformed {
            0 => Ok(()),
            1 => writeln!(self.stderr, "1 malformed row"),
            count => writeln!(self.stderr, "{count} malformed rows"),
        };
    }
}
