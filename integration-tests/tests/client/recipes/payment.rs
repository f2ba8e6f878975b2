use serde::Serialize;
use trandb_client::{Client, Error};

#[derive(Serialize)]
pub struct Payment<'a> {
    pub from: &'a str,
    pub to: &'a str,
    pub amount: u32,
}

/// Pays for `order`. Returns `false` if it was paid before. Lack of money is an unmet condition.
pub async fn pay(client: &Client, order: &str, payment: &Payment<'_>) -> Result<bool, Error> {
    let amount = i64::from(payment.amount);
    client
        .transaction(|tx| async move {
            if tx.get(format!("payment/{order}")).await?.is_some() {
                return Ok(false);
            }
            tx.add(format!("account/{}", payment.from), -amount)?;
            tx.require_at_least(format!("account/{}", payment.from), 0)?;
            tx.add(format!("account/{}", payment.to), amount)?;
            tx.put_json(format!("payment/{order}"), payment)?;
            Ok(true)
        })
        .await
}
