//! Security on real processes: TLS, passwords, users, and authentication between nodes.

mod foreign;
mod fuzz;
mod keys;
mod peers;
mod sentinel;
mod tls;
mod users;
