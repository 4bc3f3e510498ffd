//! Calls of the client as programs write them, with inferred types.

async fn client_writes(this: &kv_client::Client, key: &str) -> Result<Option<u64>, kv_client::Error> {
    use kv_client::{Batch, Expect, Ttl};
    let _: i64 = this.add(key, 1).await?;
    let _: u64 = this.commit(Batch::new().check([7; 8], Expect::Absent).put_keep_ttl([7; 8], "v")).await?;
    let _: (u64, Vec<i64>) = this.commit_with_sums(Batch::new().add(key, 1)).await?;
    let _: u64 = this.update_with_ttl(key, Ttl::Never, |_| "v").await?;
    let _ = this.compare_and_set_with_ttl(key, Expect::Absent, "v", Ttl::Keep).await?;
    this.touch(key, std::time::Duration::from_secs(1)).await
}

/// A transaction that borrows variables can run in a task of its own.
fn client_transaction(
    this: kv_client::Client,
    key: String,
) -> tokio::task::JoinHandle<Result<(), kv_client::Error>> {
    tokio::spawn(async move {
        this.transaction(async |t| {
            let _: Option<kv_client::Value> = t.get(&key).await?;
            let _: Vec<kv_client::Item> = t.scan(kv_client::Scan::all()).await?;
            t.put(&key, "v");
            t.put_with_ttl(&key, "v", kv_client::Ttl::Keep);
            t.delete(&key);
            t.discard();
            Ok(())
        })
        .await
    })
}

async fn client_arguments(this: &kv_client::Client, id: &str, body: &[u8]) -> Result<u64, kv_client::Error> {
    this.put(id, body).await?;
    this.put(7u64.to_be_bytes(), String::from_utf8_lossy(body)).await?;
    this.multi_get([id, id]).await?;
    this.count(kv_client::Scan::range(..)).await
}

/// Programs can make their own types keys.
struct UserId(u64);

impl kv_client::IntoBytes<kv_client::Owned> for UserId {
    fn into_bytes(self) -> bytes::Bytes {
        self.0.to_string().into()
    }
}

/// Programs create users from their fields, so `User` gets no further ones.
fn user(name: String, role: kv_client::UserRole, prefixes: Vec<kv_client::Bytes>) -> kv_client::User {
    kv_client::User { name, role, prefixes }
}

/// Programs create errors for their own failures in a transaction.
fn own_error(account: &str) -> kv_client::Error {
    kv_client::Error::Invalid(format!("{account} has too little").into())
}
