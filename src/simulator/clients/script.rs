//! Fixed requests to a scenario's first partition, with the checks of the random clients.

use ringlog_client::client::{
    Admin, Client, ClientError, ConfigEdit, ConfigTarget, FetchOptions, Fetcher, StartOffset,
};

use super::admin::Administrator;
use super::cast::Cast;
pub(crate) use super::lane::script::Write;
use super::{lane, settings};
use crate::checker::Invariant;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Request {
    CreateTopic,
    DeleteTopic,
    ChangeSetting,
    /// Deletes the older half.
    DeleteRecords,
    /// Asks for both ends of the log this many times.
    ListOffsets(usize),
    /// Reads the log with one request for each batch.
    Fetch,
    Write(Write),
}

pub(crate) async fn send(cast: Cast, request: Request) {
    let client = cast.connect(cast.options(5)).await;
    let topic = &cast.ledger.scenario.topics[0];
    let administrator = Administrator {
        cast: cast.clone(),
        admin: Admin::new(&client),
    };
    match request {
        Request::CreateTopic => administrator.create(topic).await,
        Request::DeleteTopic => administrator.delete(&topic.name).await,
        Request::ChangeSetting => {
            let target = ConfigTarget::Topic(topic.name.clone());
            let change = ("compression.type", ConfigEdit::Set("lz4".to_owned()));
            assert!(settings::alter(&cast, &administrator.admin, &target, change).await);
        }
        Request::DeleteRecords => (administrator.raise_start(&topic.name, 0, |end| end / 2)).await,
        Request::ListOffsets(count) => {
            for _ in 0..count {
                administrator.list_offsets(&topic.name).await;
            }
        }
        Request::Fetch => match fetch(&cast, &client, &topic.name).await {
            Ok(()) => {}
            Err(error @ ClientError::Corrupt { .. }) => cast.ledger.got_corruption(&error),
            Err(error) => (cast.ledger).violated(Invariant::NotRefused.broken(error.to_string())),
        },
        Request::Write(write) => lane::script::run(cast.clone(), write).await,
    }
}

async fn fetch(cast: &Cast, client: &Client, name: &str) -> Result<(), ClientError> {
    let ledger = &cast.ledger;
    let topic_id = ledger.name_state(name).expect("the topic exists").topic_id;
    let known = ledger.known_bounds(topic_id)[0];
    let mut options = FetchOptions::default();
    options.partition_max_bytes = 1;
    let fetcher = Fetcher::new(client, options);
    let mut position = fetcher.assign(name, 0, StartOffset::Earliest).await?;
    while position < known.end {
        let fetched = fetcher.next().await?;
        ledger.read(topic_id, &fetched);
        ledger.bounds(topic_id, &fetched, known);
        position = fetched.next_offset;
    }
    Ok(())
}
