//! A cluster's password changes, and one shard reconnects while the others keep replying.

use std::pin::Pin;
use std::sync::{Arc, Mutex};

use futures_util::stream::{self, Stream, StreamExt};
use mtaio::cache::CacheNode;
use mtaio_redis_rs::RedisRsNode;
use mtaio_test::ms;
use mtaio_test::redis::{Cluster, Server};
use redis::cluster::ClusterClientBuilder;
use redis::cluster_async::ClusterConnection;
use redis::{BasicAuth, RedisResult, StreamingCredentialsProvider};

use crate::common::hosts::{On, PATIENCE, on_tokio, watched};

const ON_FIRST_SHARD: &[u8] = b"{b}";
const ON_LAST_SHARD: &[u8] = b"{a}";

/// The password that the application knows.
#[derive(Clone)]
struct Password(Arc<Mutex<&'static str>>);

impl Password {
    fn get(&self) -> String {
        (*self.0.lock().expect("should not be poisoned")).to_owned()
    }
}

impl StreamingCredentialsProvider for Password {
    fn subscribe(&self) -> Pin<Box<dyn Stream<Item = RedisResult<BasicAuth>> + Send>> {
        let login = BasicAuth::new("app".to_owned(), self.get());
        Box::pin(stream::iter([Ok(login)]).chain(stream::pending()))
    }
}

/// Connects a node, changes the password, and disconnects the first shard.
async fn after_a_change(
    on: &On,
    cluster: &Cluster,
    login: fn(ClusterClientBuilder, Password) -> ClusterClientBuilder,
) -> RedisRsNode<ClusterConnection> {
    let set_password = |password: &str| {
        for server in &cluster.0 {
            let command = format!("ACL SETUSER app on resetpass >{password} ~* +@all");
            assert_eq!(server.say(&command), "+OK");
        }
    };
    set_password("old");
    let password = Password(Arc::new(Mutex::new("old")));

    let urls: Vec<_> = cluster.0.iter().map(Server::url).collect();
    let current = password.clone();
    let connect = async move || {
        let builder = ClusterClientBuilder::new(urls.clone()).connection_timeout(PATIENCE);
        login(builder.response_timeout(PATIENCE), current.clone())
            .build()?
            .get_async_connection()
            .await
    };
    let node = RedisRsNode::connect(&on.rt, connect).await.expect("should connect");
    let node = node.with_timeout(PATIENCE);
    node.insert(ON_FIRST_SHARD, b"1", None).await.expect("the first shard should work");
    assert_eq!(cluster.0[0].say("DBSIZE"), ":1");

    set_password("new");
    *password.0.lock().expect("should not be poisoned") = "new";
    assert_ne!(cluster.0[0].say("CLIENT KILL USER app"), ":0");
    node
}

#[test]
#[ignore = "needs redis-server"]
fn a_shard_that_reconnects_with_the_old_password_fails_while_others_reply() {
    watched("a_shard_that_reconnects_with_the_old_password_fails_while_others_reply", || {
        let cluster = Cluster::start(3);
        on_tokio(async |on| {
            let fixed = |builder: ClusterClientBuilder, password: Password| {
                builder.username("app").password(password.get())
            };
            let node = after_a_change(&on, &cluster, fixed).await;
            let impatient = node.clone().with_timeout(ms(300));
            for _ in 0..10 {
                impatient.get(ON_FIRST_SHARD).await.expect_err("the first shard should fail");
                node.get(ON_LAST_SHARD).await.expect("the other shards should work");
            }
        });
    });
}

#[test]
#[ignore = "needs redis-server"]
fn a_credentials_provider_lets_a_shard_reconnect_with_the_new_password() {
    watched("a_credentials_provider_lets_a_shard_reconnect_with_the_new_password", || {
        let cluster = Cluster::start(3);
        on_tokio(async |on| {
            let provided = ClusterClientBuilder::set_credentials_provider;
            let node = after_a_change(&on, &cluster, provided).await;
            on.until("the first shard should work again", async || {
                node.get(ON_LAST_SHARD).await.expect("the other shards should work");
                node.get(ON_FIRST_SHARD).await.is_ok()
            })
            .await;
        });
    });
}
