//! Renames a user in one transaction, and lists all users.

use quorate_client::ordered::{Pair, Range};
use quorate_client::{Client, Error, Options, blocking};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let client = blocking::Client::connect(["127.0.0.1:7001"], Options::default())?;
    println!("{:?}", client.run(users)?);
    Ok(())
}

pub(crate) async fn users(client: &Client) -> Result<Vec<Pair>, Error> {
    let db = client.txn();
    let mut first = db.begin().await?;
    first.put("user/ann", "admin");
    first.put("user/bob", "guest");
    first.commit().await?;

    // After a conflict, the closure runs again on a new snapshot.
    db.transaction(async |txn| {
        if let Some(role) = txn.get("user/ann").await? {
            txn.delete("user/ann");
            txn.put("user/zoe", role);
        }
        Ok(())
    })
    .await?;

    db.begin().await?.range(Range::prefix("user/")).await
}
