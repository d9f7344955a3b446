//! HTTP clients and servers.

mod client;
mod connect_proxy;
mod failover;
mod hyper_client;
mod idempotency;
mod overloaded_hosts;
mod server;
mod server_connections;
mod streaming;
mod upstream;
mod webhook_redirects;
mod webhooks;
