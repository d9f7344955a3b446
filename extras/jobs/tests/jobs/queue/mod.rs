//! A queue's API: pushing, inspecting and controlling jobs.

mod bulk;
mod bulk_races;
mod bulk_refusals;
mod call_sites;
mod control;
mod full;
mod limits;
mod payloads;
mod pushes;
mod rejected;
mod retention;
mod unknown_fields;
