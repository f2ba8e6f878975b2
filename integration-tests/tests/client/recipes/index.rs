use futures_util::TryStreamExt;
use serde::{Deserialize, Serialize};
use trandb_client::{Client, Error};

#[derive(Serialize, Deserialize)]
pub struct User {
    pub city: String,
}

fn city_prefix(city: &str) -> String {
    let escaped = city.replace('%', "%25").replace('/', "%2F");
    format!("user-by-city/{escaped}/")
}

/// Stores `user`, and updates the index of cities.
pub async fn save_user(client: &Client, id: u32, user: &User) -> Result<(), Error> {
    client
        .transaction(|tx| async move {
            if let Some(old) = tx.get_json::<User>(format!("user/{id:010}")).await? {
                tx.delete(format!("{}{id:010}", city_prefix(&old.city)))?;
            }
            tx.put(format!("{}{id:010}", city_prefix(&user.city)), "")?;
            tx.put_json(format!("user/{id:010}"), user)
        })
        .await
}

/// Returns the ids of the users in `city`, in ascending order.
pub async fn users_in(client: &Client, city: &str) -> Result<Vec<u32>, Box<dyn std::error::Error>> {
    let prefix = city_prefix(city);
    let mut rows = client.list(&prefix).stream();
    let mut ids = Vec::new();
    while let Some(row) = rows.try_next().await? {
        ids.push(row.key.as_str()[prefix.len()..].parse()?);
    }
    Ok(ids)
}
