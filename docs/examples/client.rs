//! The tokio client: single commands, a transaction, concurrent tasks, and the three outcomes.
//!
//! Start a node with `sunstar start`, and pass its client address, as `docs/client.md` shows.
//! In a checkout of Sunstar: `cargo run --example client -- 127.0.0.1:7400`

use std::error::Error;
use std::time::Duration;

use sunstar_client::tokio::Client;
use sunstar_client::{ClientError, Multi, MultiAnswer, Options};
use tokio::task::JoinSet;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let addresses: Vec<String> = std::env::args().skip(1).collect();
    run(&addresses).await
}

pub(crate) async fn run(addresses: &[String]) -> Result<(), Box<dyn Error>> {
    let options = Options::default().with_operation_timeout(Duration::from_secs(20));
    let client = Client::connect(addresses, options).await?;

    client.put(b"greeting", b"hello").await?;
    client.append(b"greeting", b", world").await?;
    let greeting = client.get(b"greeting").await?.value.unwrap_or_default();
    println!("{}", String::from_utf8(greeting)?);

    // Clones share connections and sessions. Each increment counts once, even if a leader fails.
    let mut tasks = JoinSet::new();
    for _ in 0..10 {
        let client = client.clone();
        tasks.spawn(async move { client.increment(b"{alice}euros", 10).await });
    }
    while let Some(deposit) = tasks.join_next().await {
        deposit??;
    }

    // Keys with a common {tag} are in one slot, so they can change atomically.
    client.put(b"{alice}account", b"open").await?;
    let payment = Multi::new()
        .compare(b"{alice}account", Some(b"open"))
        .increment(b"{alice}euros", -5)
        .append(b"{alice}journal", b"-5;");
    match client.multi(&payment).await {
        Ok(MultiAnswer::Done(answers)) => println!("paid; {} euros left", answers[1].number),
        Ok(MultiAnswer::CompareFailed(_)) => println!("not paid: the account is closed"),
        Err(ClientError::Rejected(reason)) => println!("not paid, safe to retry: {reason}"),
        Err(ClientError::Unknown(reason)) => println!("may be paid, do not retry: {reason}"),
        Err(error) => return Err(error.into()),
    }

    client.close().await;
    Ok(())
}
