//! The components and the mistakes. A new component needs a constant and a place in [`ALL`], and a
//! new mistake needs a row in [`MISTAKES`].

use super::Rejection::{All, Subscribe};
use super::Setup::{Commands, Emulated, Nothing, RealOnly, SimulatedOnly, WrongLogin};
use super::programs::Tier::{Distributed, Layered};
use super::{Component, Mistake, Setup, components, programs};

/// Creates a [`Component`] from its name, its key and its program.
macro_rules! component {
    ($name:literal, $key:literal, $run:path) => {
        Component { name: $name, key: $key, run: |client| Box::pin($run(client)) }
    };
}

/// Creates a [`Component`] from a program with a mistake of its own, which needs no key.
macro_rules! program {
    ($run:ident $(, $argument:ident)?) => {
        Component {
            name: stringify!($run $($argument)?),
            key: "",
            run: |client| Box::pin(programs::$run(client $(, $argument)?)),
        }
    };
}

const DISTRIBUTED: Component =
    component!("DistributedCache", "mtaio:v1:secret-key", components::distributed_cache);
const LAYERED: Component =
    component!("LayeredCache", "mtaio:v1:secret-key", components::layered_cache);
const IDEMPOTENCY: Component = component!(
    "IdempotencyLayer",
    "idempotency:11:secret-user:secret-key",
    components::idempotency
);
const LEASE: Component = component!("Lease", "mtaio:lease:leader", components::lease);
const ONCE: Component = component!("Once", "mtaio:once:reports|secret-key", components::once);
const RATE: Component =
    component!("SharedRateLimiter", "mtaio:rate:calls|secret-key", components::rate_limiter);
const PERMITS: Component =
    component!("SharedConcurrencyLimiter", "mtaio:permits:calls", components::concurrency_limiter);
const PUSH: Component = component!("a push", "mtaio:jobs:{mails}", components::push);
const WORKERS: Component = component!("workers", "mtaio:jobs:{mails}", components::workers);
const SCHEDULE: Component = component!("a schedule", "mtaio:jobs:{reports}", components::schedule);
const PUBLISHER: Component = component!("Publisher", "orders", components::publisher);
const CONSUMER: Component = component!("Consumer", "orders", components::consumer);

const ALL: &[Component] = &[
    DISTRIBUTED,
    LAYERED,
    IDEMPOTENCY,
    LEASE,
    ONCE,
    RATE,
    PUSH,
    SCHEDULE,
    PUBLISHER,
    CONSUMER,
    PERMITS,
    WORKERS,
];

/// [`ALL`] without its last three items, which drain a backlog from a full server.
const NEED_ROOM: &[Component] = ALL.split_at(ALL.len() - 3).0;

const IDLE_WORKERS: Component =
    component!("idle workers", "mtaio:jobs:{mails}", components::idle_workers);

/// The keys where the instances of a limiter compare their settings.
const LIMIT_SETTINGS: &[Component] = &[
    Component { key: "mtaio:rate:|settings|calls", ..RATE },
    Component { key: "mtaio:permits:|settings|calls", ..PERMITS },
];

const FILL: &[&str] = &["CONFIG SET maxmemory 1"];
const LIST: Setup = Commands(&["DEL {key}", "RPUSH {key} secret-value"]);
const FOREIGN_TEXT: Setup = Commands(&["SET {key} secret-value"]);

/// Each of `components` must return or log `cause`.
const fn reports(
    name: &'static str,
    setup: Setup,
    components: &'static [Component],
    cause: &'static str,
) -> Mistake {
    Mistake { name, setup, components, cause: Some(cause) }
}

/// Each of `components` must work, without a warning.
const fn works(name: &'static str, setup: Setup, components: &'static [Component]) -> Mistake {
    Mistake { name, setup, components, cause: None }
}

#[rustfmt::skip]
pub(super) static MISTAKES: &[Mistake] = &[
    works("no mistake", Nothing, ALL),

    // Credentials
    reports("a wrong password", WrongLogin, ALL, "WRONGPASS"),
    reports("no password", Emulated(
        &["CONFIG SET requirepass secret-password"],
        All("NOAUTH Authentication required."),
    ), ALL, "NOAUTH"),

    // Permissions
    reports("an ACL for other keys", Emulated(
        &["ACL SETUSER default resetkeys ~app:*"],
        All("NOPERM User default has no permissions to access the '{arguments}' key"),
    ), ALL, "NOPERM"),
    reports("an ACL that only reads", RealOnly(&["ACL SETUSER default -@all +@connection +@read"]), ALL, "NOPERM"),
    reports("renamed commands", SimulatedOnly(
        All("ERR unknown command 'it', with args beginning with: '{arguments}'"),
    ), ALL, "unknown command"),
    reports("an ACL without the key for settings",
        RealOnly(&["ACL SETUSER default resetkeys ~mtaio:*:calls*"]), LIMIT_SETTINGS, "NOPERM"),
    reports("an ACL without `INFO`",
        RealOnly(&["ACL SETUSER default -info"]), &[LEASE, RATE, PERMITS, PUSH, PUBLISHER, CONSUMER], "allow `INFO`"),
    reports("an ACL without `INFO`", RealOnly(&["ACL SETUSER default -info"]), &[ONCE], "`+info`"),
    reports("an ACL without `PUBLISH`",
        RealOnly(&["ACL SETUSER default -publish"]), &[IDLE_WORKERS], "allow `PUBLISH`"),
    reports("an ACL without channels", Emulated(
        &["ACL SETUSER default resetchannels"],
        Subscribe("NOPERM No permissions to access a channel"),
    ), &[IDLE_WORKERS], "`SUBSCRIBE`"),

    // A full or read-only server
    reports("a full server", Emulated(
        FILL,
        All("OOM command not allowed when used memory > 'maxmemory'."),
    ), NEED_ROOM, "OOM"),
    works("a full server", RealOnly(FILL), &[CONSUMER, PERMITS, WORKERS]),
    reports("a replica", Emulated(
        // It never syncs with itself, so it keeps its data.
        &["REPLICAOF 127.0.0.1 {port}"],
        All("READONLY You can't write against a read only replica."),
    ), ALL, "READONLY"),
    reports("too few replicas", RealOnly(&["CONFIG SET min-replicas-to-write 1"]), ALL, "NOREPLICAS"),

    // A server that a crash would empty
    reports("no append-only file",
        RealOnly(&["CONFIG SET appendonly no"]), &[PUSH, WORKERS, PUBLISHER], "`appendonly`"),

    // A key of the wrong type
    reports("a list in its key", LIST, ALL, "WRONGTYPE"),
    reports("a list in the key for settings", LIST, LIMIT_SETTINGS, "WRONGTYPE"),
    reports("other text in its key", FOREIGN_TEXT, &[DISTRIBUTED, LAYERED], "not written by this library"),
    reports("other text in its key", FOREIGN_TEXT, &[IDEMPOTENCY], "can't be decoded"),
    reports("other text in its key", FOREIGN_TEXT,
        &[LEASE, ONCE, RATE, PERMITS, PUSH, WORKERS, SCHEDULE, PUBLISHER, CONSUMER], "WRONGTYPE"),

    // A changed type or codec
    reports("a new field", Nothing, &[
        program!(cache_with_a_new_field, Distributed),
        program!(workers_with_a_new_field),
    ], "missing field `count`"),
    reports("a new field", Nothing, &[program!(cache_with_a_new_field, Layered)], "`schema`"),
    reports("a new field", Nothing, &[program!(consumer_with_a_new_field)], "no field `count`"),
    reports("a new codec", Nothing, &[
        program!(cache_with_a_new_codec, Distributed),
        program!(cache_with_a_new_codec, Layered),
    ], "decode"),

    // An oversized value
    reports("a value above its own limit", Nothing, &[
        program!(large_cache_value, Distributed),
        program!(large_request),
        program!(large_response),
        program!(large_claim_id),
    ], "too large"),
    reports("a value above its own limit", Nothing, &[program!(large_cache_value, Layered)], "`max_value_size`"),
    reports("a value above its own limit", Nothing, &[
        program!(large_push),
        program!(large_scheduled_job),
    ], "expected 262144 or less"),
    reports("a value above the node's limit", Nothing, &[
        program!(response_for_a_small_node),
        program!(push_to_a_small_node),
        program!(workers_on_a_small_node),
    ], "too large"),
    reports("a value above the node's limit", Nothing,
        &[program!(consumer_on_a_small_node)], "more than the client accepts"),
    reports("a value above the server's limit",
        RealOnly(&["CONFIG SET proto-max-bulk-len 1mb"]), &[program!(large_entry)], "too large"),

    // A reload that is rejected
    reports("a rejected reload", Nothing, &[program!(reload_a_cache_ttl)], "`local_ttl`"),
    reports("a rejected reload", Nothing, &[program!(reload_a_burst_below_the_batch)], "`batch`"),
    reports("a rejected reload", Nothing, &[program!(reload_a_limit_of_zero)], "shop.limit`: 0"),

    // Default settings that collide
    reports("the default namespace twice", Nothing, &[
        program!(caches_in_one_namespace, Distributed),
        program!(caches_in_one_namespace, Layered),
    ], "decode"),
    reports("one node for two services", Nothing, &[program!(layers_on_one_node)], "used for another request"),
];
