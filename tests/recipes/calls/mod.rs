//! Policies, retries, breakers, deadlines and errors.
