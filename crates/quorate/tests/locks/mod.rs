//! Security on real processes: TLS, passwords, users, and authentication between nodes. A *locked* node is a
//! secured one; these tests are not about locks on keys.

mod foreign;
mod fuzz;
mod keys;
mod peers;
mod sentinel;
mod tls;
mod users;
