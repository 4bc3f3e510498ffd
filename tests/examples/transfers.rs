//! Moves money between accounts. None is lost, and no account is overdrawn.

use kv_client::{Client, Error, Transaction};

async fn balance(t: &Transaction, account: &str) -> Result<i64, Error> {
    let Some(value) = t.get(account).await? else { return Ok(0) };
    let number = String::from_utf8_lossy(&value.bytes).parse();
    number.map_err(|_| Error::Invalid(format!("{account} is no account").into()))
}

/// Returns false if the account has too little money.
async fn transfer(client: &Client, from: &str, to: &str, amount: i64) -> Result<bool, Error> {
    let body = async |t: Transaction| {
        let left = balance(&t, from).await? - amount;
        if left >= 0 {
            t.put(from, left.to_string());
            t.put(to, (balance(&t, to).await? + amount).to_string());
        }
        Ok(left >= 0)
    };
    client.transaction(body).await
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    let client = Client::connect(std::env::args().nth(1).unwrap_or("127.0.0.1:7400".into())).await?;
    client.put("accounts/ann", "100").await?;
    let transfers = (0..5).map(|_| transfer(&client, "accounts/ann", "accounts/bob", 30));
    let done = futures::future::try_join_all(transfers).await?;
    println!("{} of 5 transfers were covered", done.into_iter().filter(|done| *done).count());
    Ok(())
}
