//! Data that commit a1539f6 stored can be read, and is written with the same bytes, because old and new
//! releases share nodes.

use std::time::Duration;

use mtaio::cache::{CacheNode, DistributedCache, LayeredCache, MemoryNode, Postcard};
use mtaio_runtime::Runtime;
use mtaio_test::on_every_runtime;
use serde::{Deserialize, Serialize};

on_every_runtime!(seeds = 1; data_from_earlier_releases_is_readable, the_stored_bytes_are_unchanged);

const TEXT: (&[u8], &[u8]) = (
    b"mtaio:v1:text",
    b"mt\x01\x00\x01\x00\x00\x00\x00\x00W\xc0~h\x16\x18\xf1\x8dT[\xceT\xe2\xe0\x00\x00\x00\x00\x00\x00\x00\x00\
        \r\x00\x00\x00mtaio:v1:textgr\xc3\xbcn1\xe6\x83I\xc6\xa3\xaaz",
);
const NUMBER: (&[u8], &[u8]) = (
    b"mtaio:v1:number",
    b"mt\x01\x00\x01\x00\x00\x00\x00\x00W\xc0~h\x16\x18K\x94\xb7\xdc!\xd8\xe7\xc3\x00\x00\x00\x00\x00\x00\x00\x00\
        \x0f\x00\x00\x00mtaio:v1:number-7\\*\xdf`g\\O-",
);
/// A key that is absent until the year 2114.
const ABSENT: (&[u8], &[u8]) = (
    b"mtaio:v1:absent",
    b"mt\x01\x01\x01\x00\x00\x00\x01\x00W\xc0~h\x16\x18\xf1\x8dT[\xceT\xe2\xe0\x00\x00\xa5\xcb\xbc\xdcy?\
        \x0f\x00\x00\x00mtaio:v1:absent\x85\xac\x19D\x8ac\xc7\xb2",
);
const REMOVED: (&[u8], &[u8]) = (
    b"mtaio:v1:removed",
    b"mt\x01\x02\x01\x00\x00\x00\x02\x00W\xc0~h\x16\x18\xf1\x8dT[\xceT\xe2\xe0\x00X\x9e\xb8\x8ch\x16\x18\
        \x10\x00\x00\x00mtaio:v1:removed\xed\xde\x9c\xb9]\x9e\xe5\xb5",
);
/// Written with `Postcard`, for the keys 7 and 300.
const PEOPLE: [(&[u8], &[u8]); 2] = [
    (
        b"people:v3:\x07",
        b"mt\x01\x00\x03\x00\x00\x00\x00\x00W\xc0~h\x16\x18\x93\x9c\x1c9\x9eU]\xf0\x00\x00\x00\x00\x00\x00\x00\x00\
            \x0b\x00\x00\x00people:v3:\x07\x03Ada\x01$\xcf\x0f\x01\x02pi\x00\x00\x00\x00\x00\x00\n@\x00\
            \xec\x07-`\x12\x9a\xea[",
    ),
    (
        b"people:v3:\xac\x02",
        b"mt\x01\x00\x03\x00\x00\x00\x01\x00W\xc0~h\x16\x18\x93\x9c\x1c9\x9eU]\xf0\x00\x00\x00\x00\x00\x00\x00\x00\
            \x0c\x00\x00\x00people:v3:\xac\x02\x03Ada\x01$\xcf\x0f\x01\x02pi\x00\x00\x00\x00\x00\x00\n@\x01\x97\x0e\
            \xae\xf1\xb5d#\xc8t\x9c",
    ),
];

#[derive(Serialize, Deserialize, Debug, PartialEq)]
struct Person {
    name: String,
    age: Option<u8>,
    balance: i64,
    tags: Vec<(String, f64)>,
    state: State,
}

#[derive(Serialize, Deserialize, Debug, PartialEq)]
enum State {
    New,
    Since { year: u16 },
}

fn people() -> [(u32, Person); 2] {
    let person = |state| Person {
        name: "Ada".into(),
        age: Some(36),
        balance: -1_000,
        tags: vec![("pi".into(), 3.25)],
        state,
    };
    [(7, person(State::New)), (300, person(State::Since { year: 1815 }))]
}

fn caches<R: Runtime>(
    rt: &R,
    node: &MemoryNode,
) -> (DistributedCache<String, String>, DistributedCache<String, i64>, DistributedCache<u32, Person>)
{
    let text =
        DistributedCache::builder().namespace("mtaio").node("a", node.clone()).default_ttl(None);
    let numbers =
        DistributedCache::builder().namespace("mtaio").node("a", node.clone()).default_ttl(None);
    let people = DistributedCache::builder().node("a", node.clone()).default_ttl(None);
    let people = people.namespace("people").schema(3).codec(Postcard).key_codec(Postcard);
    let settings = "these are right";
    (
        text.build(rt).expect(settings),
        numbers.build(rt).expect(settings),
        people.build(rt).expect(settings),
    )
}

async fn data_from_earlier_releases_is_readable<R: Runtime>(rt: R) {
    let node = MemoryNode::new(&rt, 1 << 20).expect("valid settings");
    for (key, value) in [TEXT, NUMBER, ABSENT, REMOVED].into_iter().chain(PEOPLE) {
        node.insert(key, value, None).await.expect("`insert` should succeed");
    }
    let (text, numbers, everybody) = caches(&rt, &node);
    let read = async |key: &str| text.get(&key.to_owned()).await.expect("`get` should succeed");
    assert_eq!(read("text").await.as_deref(), Some("grün"));
    assert_eq!(numbers.get(&"number".to_owned()).await.expect("`get` should succeed"), Some(-7));
    for (key, person) in people() {
        assert_eq!(everybody.get(&key).await.expect("`get` should succeed"), Some(person));
    }
    assert_eq!((read("absent").await, read("removed").await), (None, None));
    let layered = LayeredCache::builder(&text)
        .local_ttl(Duration::from_mins(1))
        .build()
        .expect("valid settings");
    let load = async || -> Result<Option<String>, String> { Err("nobody has to load it".into()) };
    assert_eq!(layered.get_or_load(&"absent".to_owned(), load).await.ok(), Some(None));
}

/// The constant parts of an envelope: without the times, the writer and the checksum.
fn lasting(envelope: &[u8]) -> (&[u8], &[u8]) {
    (&envelope[..8], &envelope[32..envelope.len() - 8])
}

async fn the_stored_bytes_are_unchanged<R: Runtime>(rt: R) {
    let node = MemoryNode::new(&rt, 1 << 20).expect("valid settings");
    let (text, numbers, everybody) = caches(&rt, &node);
    text.insert(&"text".into(), &"grün".into()).await.expect("`insert` should succeed");
    text.insert_absent(&"absent".into(), Duration::from_secs(9))
        .await
        .expect("`insert_absent` should succeed");
    text.remove(&"removed".into()).await.expect("`remove` should succeed");
    numbers.insert(&"number".into(), &-7).await.expect("`insert` should succeed");
    for (key, person) in people() {
        everybody.insert(&key, &person).await.expect("`insert` should succeed");
    }
    for (key, stored) in [TEXT, NUMBER, ABSENT, REMOVED].into_iter().chain(PEOPLE) {
        let written =
            node.get(key).await.expect("`get` should succeed").expect("the call should succeed");
        assert_eq!(lasting(&written), lasting(stored), "{}", key.escape_ascii());
    }
}
