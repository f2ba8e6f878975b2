use trandb_client::{Client, Error};

/// Gives `user` the address `email`, unless another user has it.
pub async fn set_email(client: &Client, user: &str, email: &str) -> Result<bool, Error> {
    let changed = client.transaction(|tx| async move {
        match tx.get(format!("user/{user}")).await? {
            Some(old) if old == email => return Ok(()),
            Some(old) => tx.delete(format!("email/{}", String::from_utf8_lossy(&old)))?,
            None => {}
        }
        tx.require_absent(format!("email/{email}"))?;
        tx.put(format!("email/{email}"), user)?;
        tx.put(format!("user/{user}"), email)
    });
    match changed.await {
        Err(error) if error.is_unmet_condition() => Ok(false),
        changed => changed.map(|()| true),
    }
}
