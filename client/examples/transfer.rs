//! Moves money between two accounts in one transaction.
//!
//! `cargo run --example transfer [URL]` writes the keys `example/ada` and `example/bob`.

use std::error::Error;

use trandb_client::Client;

type BoxError = Box<dyn Error + Send + Sync>;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), BoxError> {
    let url = std::env::args().nth(1);
    let client = Client::connect(url.as_deref().unwrap_or("http://127.0.0.1:8080"))?;
    client.put("example/ada", "100").await?;
    client.put("example/bob", "0").await?;

    // Runs again if another client changes Ada's account meanwhile.
    let transfer = client.transaction(|tx| async move {
        let balance = tx.get("example/ada").await?.unwrap_or_default();
        if str::from_utf8(&balance)?.parse::<i64>()? < 30 {
            return Err(BoxError::from("Ada has too little"));
        }
        tx.add("example/ada", -30)?;
        tx.add("example/bob", 30)?;
        Ok(())
    });
    transfer.await?;

    let accounts = ["example/ada", "example/bob"];
    for (account, entry) in accounts.iter().zip(client.get_many(accounts).await?) {
        let balance = entry.map_or_default(|entry| entry.value);
        println!("{account}: {}", String::from_utf8_lossy(&balance));
    }
    Ok(())
}
