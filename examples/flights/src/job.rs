//! A run from its arguments to its outcome, on any runtime.

use std::mem;
use std::net::TcpListener;

use mtaio::Runtime;
use mtaio::monitor::{Registry, Snapshot};
use mtaio::observable::Observable;
use mtaio::stream::Progress;

use super::args::Args;
use super::console::Message;
use super::csv::InputError;
use super::dead_letters::DeadLetters;
use super::failure::Failure;
use super::faults::Faults;
use super::flight::{self, Flights};
use super::journal::Journal;
use super::lookups::Lookups;
use super::metrics;
use super::news::{News, Newspaper};
use super::page::{PageFile, Recorder};
use super::pipeline::{self, Desk, Outputs, locked};
use super::serve::Server;
use super::summary::Summary;
use super::tables::Tables;

/// Everything that a run needs. All files are opened before the work, so that errors appear early.
pub struct Job {
    flights: Flights,
    tables: Tables,
    faults: Faults,
    listener: Option<TcpListener>,
    page: Option<PageFile>,
    outputs: Outputs,
}

/// The results of a run.
pub struct Outcome {
    pub summary: Summary,
    pub news: News,
    pub metrics: Snapshot,
    pub stages: String,
}

impl Job {
    pub fn prepare(args: &Args, mut notify: impl FnMut(Message)) -> Result<Self, Failure> {
        let flights = flight::open(&args.flights)?;
        let mut malformed = Vec::new();
        let tables = Tables::load(&args.planes, &args.airlines, |row| {
            notify(Message::Malformed(&row));
            malformed.push(row);
        })?;
        let listener = args.metrics.as_deref().map(listen).transpose()?;

        let resumed = args.resume;
        let journal = if resumed { Journal::resume } else { Journal::create };
        let journal = args.jsonl.as_deref().map(journal).transpose()?;
        let dead_letters = if resumed { DeadLetters::resume } else { DeadLetters::create };
        let mut dead_letters = args.dead_letters.as_deref().map(dead_letters).transpose()?;
        for row in malformed {
            dead_letters.as_mut().map_or(Ok(()), |letters| letters.write(&row))?;
        }
        let page = args.page.as_deref().map(PageFile::open).transpose()?;
        let faults = Faults::new(args.faults, args.seed);
        let outputs = Outputs { journal, dead_letters };
        Ok(Self { flights, tables, faults, listener, page, outputs })
    }

    pub async fn run<R: Runtime>(
        self,
        rt: &R,
        mut notify: impl FnMut(Message) + Send,
    ) -> Result<Outcome, Failure> {
        let mut desk = Desk::new(Lookups::new(rt, self.tables, self.faults)?);
        let paper = Newspaper::about(&desk.emitter);
        let registry = metrics::registry(&desk, &paper)?;
        let progress = Observable::new(None);
        let latest = progress.clone();
        registry.watch("rows", move || latest.get())?;
        let recorder = self.page.as_ref().map(|_| Recorder::start(rt, &registry)).transpose()?;
        if let Some(recorder) = &recorder {
            desk.profiler = recorder.profiler.clone();
        }
        let server = self.listener.map(|listener| serve(listener, &registry)).transpose()?;
        if let Some(server) = &server {
            notify(Message::Serving(server.address()));
        }
        let mut first_malformed = None;
        let mut notify = |message: Message| {
            if let Message::Malformed(row) = message {
                first_malformed.get_or_insert_with(|| row.to_string());
            }
            if let Message::Read { rows, part } = message {
                let all = (rows as f64 / part).round() as u64;
                progress.set(Some(Progress::new(rows, Some(all))));
            }
            notify(message);
        };
        pipeline::work(rt, self.flights, &desk, self.outputs, &mut notify).await?;
        if let Some((recorder, file)) = recorder.zip(self.page) {
            file.write(&recorder.finish().await)?;
        }
        let metrics = registry.gather();
        let (summary, news) = (mem::take(&mut *locked(&desk.summary)), paper.read());
        InputError::check(summary.rows, news.malformed, first_malformed)?;
        Ok(Outcome { summary, news, metrics, stages: desk.stages.take().unwrap_or_default() })
    }
}

fn listen(address: &str) -> Result<TcpListener, Failure> {
    let failed = |error| Failure::Metrics { address: address.to_owned(), error };
    TcpListener::bind(address).map_err(failed)
}

fn serve(listener: TcpListener, registry: &Registry) -> Result<Server, Failure> {
    Server::start(listener, registry.clone()).map_err(Failure::Server)
}
