//! Policies, retryable errors and settings files.

#![recursion_limit = "256"] // For the futures of the largest policies.

mod policy;
mod retryable;
mod settings;
