use futures_util::TryStreamExt;
use serde::{Deserialize, Serialize};
use trandb_client::{Client, Error, key, tuple};

#[derive(Serialize, Deserialize)]
pub struct User {
    pub city: String,
}

/// Stores `user`, and updates the index of cities.
pub async fn save_user(client: &Client, id: i64, user: &User) -> Result<(), Error> {
    client
        .transaction(|tx| async move {
            if let Some(old) = tx.get_json::<User>(key!("user", id)).await? {
                tx.delete(key!("user-by-city", old.city, id))?;
            }
            tx.put(key!("user-by-city", &user.city, id), "")?;
            tx.put_json(key!("user", id), user)
        })
        .await
}

/// Returns the ids of the users in `city`, in ascending order.
pub async fn users_in(client: &Client, city: &str) -> Result<Vec<i64>, Error> {
    let mut rows = client.list(key!("user-by-city", city)).stream();
    let mut ids = Vec::new();
    while let Some(row) = rows.try_next().await? {
        if let [_, _, tuple::Part::Integer(id)] = tuple::parse_key(row.key.as_str())?[..] {
            ids.push(id);
        }
    }
    Ok(ids)
}
