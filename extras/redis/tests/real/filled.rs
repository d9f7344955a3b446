//! The scenarios with a full server that the cluster client runs too.

#[path = "../common/full/mod.rs"]
mod scenarios;

use mtaio_test::redis::Server;

use crate::common::hosts::{On, on_tokio_and_smol};

macro_rules! on_one_server {
    ($($module:ident::$scenario:ident,)+) => {
        on_tokio_and_smol!($($scenario),+);

        $(async fn $scenario(on: On) {
            let servers = [Server::start()];
            let node = on.node(&servers[0]);
            let deployment = scenarios::Deployment { on: &on, node, servers: &servers };
            scenarios::$module::$scenario(deployment).await;
        })+
    };
}

scenarios::with_scenarios!(on_one_server);
