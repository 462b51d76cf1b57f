//! Looks for the records whose whole key is the text of a search. A scan would miss the finished ones.

use idem_tool_client::primary::Primary;
use serde_json::{Value, json};

use super::pasted::readings;
use super::states::state_word;
use crate::description::describe;
use crate::exit::Result;
use crate::operation::db_flag;
use crate::output::{escaped, key_word};
use crate::scan::databases;

/// `records` has the records of the first reading that has any, in all databases. Without them, `key` is the cleanest reading.
/// `doubt` is the error of a failed read, so a record may exist although `records` lacks it.
pub(super) async fn records(primary: &mut Primary, search: &str) -> Result<Value> {
    let mut all = primary.retry(async |session| databases(session).await).await?;
    // An empty shard names no database, but the key can belong to another shard.
    if !all.contains(&0) {
        all.insert(0, 0);
    }
    let (mut records, mut key, mut doubt) = (Vec::new(), String::new(), None);
    for reading in readings(search) {
        key = key_word(&reading.bytes) + &db_flag(reading.db.unwrap_or(0));
        for &db in all
            .iter()
            .filter(|db| reading.db.is_none_or(|named| named == **db))
        {
            match describe(primary, db, &reading.bytes, None).await {
                Ok(found) if found.is_unknown() => {}
                Ok(found) => {
                    records.push(json!({ "key": escaped(&reading.bytes), "db": db, "state": state_word(found.state()) }));
                }
                Err(error) => doubt = Some(error.to_string()),
            }
        }
        if !records.is_empty() {
            break;
        }
    }
    Ok(json!({ "records": records, "key": key, "doubt": doubt }))
}
