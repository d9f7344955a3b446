//! The test of the promises, on a real server in virtual time.
//!
//! The processes run in the simulator, which stands still during each statement, and the server's clock follows the
//! simulator's. So minutes take seconds, a seed can be replayed, and the machine's load makes no difference. Statements never
//! overlap here: `stress` covers that. About half of the processes listen, and the others only poll.

use std::sync::Arc;
use std::time::UNIX_EPOCH;

use futures_channel::mpsc::{UnboundedSender, unbounded};
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, stream};
use mtaio::{Runtime, RuntimeExt};
use mtaio_postgres::driver::{Connection, DriverError, Listener, Notifications, Param, Pool};
use mtaio_postgres::{PostgresJobs, Schema};
use mtaio_sim::Sim;
use parking_lot::Mutex;
use tokio_postgres::{AsyncMessage, Client, NoTls};

use super::ms;
use crate::server::{Server, unique_schema};

const SEEDS: u64 = 4;

/// The clock ticks on each read, since a real one doesn't stand still either.
const INSTALL_CLOCK: &str = "
    create sequence mtaio.test_clock;
    create or replace function mtaio.now_micros() returns bigint language sql as $$ select nextval('mtaio.test_clock') $$";

const SET_CLOCK: &str =
    "select null::bytea from setval('mtaio.test_clock', greatest($1, nextval('mtaio.test_clock')))";

/// A pool, and each of its connections. All of them take turns on one session.
#[derive(Clone)]
pub(super) struct Lockstep(Arc<Shared>);

struct Shared {
    sim: Sim,
    set_clock: String,
    session: Mutex<Client>,
    /// The session that listens, if the other one goes through a pooler.
    direct: Option<Client>,
    /// A session receives notifications before the reply to the statement that sent them, or to any later one.
    received: Arc<Mutex<Vec<String>>>,
    listeners: Mutex<Vec<UnboundedSender<String>>>,
    statements: Mutex<Vec<String>>,
    tokio: tokio::runtime::Runtime,
}

impl Lockstep {
    /// Puts an existing schema on the simulator's clock.
    pub(super) fn install(sim: &Sim, server: &Server, schema: &Schema) -> Self {
        Self::install_via(sim, server, schema, &server.url())
    }

    pub(super) fn install_via(sim: &Sim, server: &Server, schema: &Schema, url: &str) -> Self {
        let qualify = |sql: &str| sql.replace("mtaio.", &format!("{}.", schema.name()));
        server.sql(&qualify(INSTALL_CLOCK));
        let tokio = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let tokio = tokio.expect("the runtime should start");
        let received = Arc::<Mutex<Vec<String>>>::default();
        let connect = |url: &str| {
            let connected = tokio.block_on(tokio_postgres::connect(url, NoTls));
            let (session, mut connection) = connected.expect("should connect");
            let payloads = Arc::clone(&received);
            tokio.spawn(async move {
                let mut messages = stream::poll_fn(|cx| connection.poll_message(cx));
                while let Some(Ok(message)) = messages.next().await {
                    if let AsyncMessage::Notification(notification) = message {
                        payloads.lock().push(notification.payload().to_owned());
                    }
                }
            });
            session
        };
        let session = connect(url);
        let direct = (url != server.url()).then(|| connect(&server.url()));

        let listen = format!("listen mtaio_{}", schema.name());
        let listening = direct.as_ref().unwrap_or(&session).batch_execute(&listen);
        tokio.block_on(listening).expect("`LISTEN` should succeed");
        Self(Arc::new(Shared {
            sim: sim.clone(),
            set_clock: qualify(SET_CLOCK),
            session: Mutex::new(session),
            direct,
            received,
            listeners: Mutex::default(),
            statements: Mutex::default(),
            tokio,
        }))
    }

    /// Closes the connections that listen.
    pub(super) fn drop_listeners(&self) {
        self.0.listeners.lock().clear();
    }

    /// Returns the statements since the last call.
    pub(super) fn take_statements(&self) -> Vec<String> {
        std::mem::take(&mut self.0.statements.lock())
    }
}

impl Pool for Lockstep {
    type Connection = Self;

    async fn acquire(&self) -> Result<Self, DriverError> {
        Ok(self.clone())
    }

    fn discard(_: Self) {}

    fn max_size(&self) -> usize {
        usize::MAX
    }
}

impl Listener for Lockstep {
    fn listen<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Result<Notifications, DriverError>> {
        let (sender, payloads) = unbounded();
        self.0.listeners.lock().push(sender);
        Box::pin(async { Ok(payloads.map(Ok).boxed()) })
    }
}

impl Connection for Lockstep {
    async fn query(
        &mut self,
        sql: &str,
        params: &[Param<'_>],
    ) -> Result<Option<Vec<u8>>, DriverError> {
        let Shared { sim, set_clock, session, direct, received, listeners, statements, tokio } =
            &*self.0;
        statements.lock().push(sql.to_owned());
        sim.sleep(ms(1)).await;
        let now =
            sim.wall_clock().duration_since(UNIX_EPOCH).expect("the clock should be past 1970");
        let run = |sql: &str, params: &[Param<'_>]| {
            tokio.block_on(Connection::query(&mut *session.lock(), sql, params))
        };
        run(set_clock, &[Param::Int(Some(now.as_micros() as i64))])?;
        let reply = run(sql, params);
        if let Some(direct) = direct {
            tokio.block_on(direct.batch_execute("select")).expect("the session should be open");
        }
        let payloads = std::mem::take(&mut *received.lock());
        for payload in payloads {
            listeners.lock().retain(|listener| listener.unbounded_send(payload.clone()).is_ok());
        }
        sim.sleep(ms(1)).await;
        reply
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn the_promises_hold() {
    check_promises(&Server::shared().url());
}

pub(super) fn check_promises(url: &str) {
    crate::promises::check(SEEDS, &|sim, _| {
        let schema = unique_schema();
        Server::shared().sql(&schema.migration_sql());
        let pool = Lockstep::install_via(sim, Server::shared(), &schema, url);
        Box::new(move |host| {
            let mut builder = PostgresJobs::builder(pool.clone()).schema(schema.clone());
            if host.entropy() % 2 == 0 {
                builder = builder.listen_with(pool.clone());
            }
            Arc::new(builder.build(host).expect("valid settings"))
        })
    });
}
