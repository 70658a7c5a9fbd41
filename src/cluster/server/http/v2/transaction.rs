//! `/v2/txn`: several operations on keys in one step.

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hyper::Request;
use hyper::body::Incoming;
use serde::de::{Error as _, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};

use oxetcd_base::access::Principal;
use oxetcd_store::{Command, Content, Path, Transaction, transaction};

use super::idempotency;
use super::keys;
use super::nodes::{ValueForm, WriteForm};
use super::params::{Rejection, TTL_MAX};
use crate::http::auth::author;
use crate::http::http1::body;
use crate::http::reply::{self, Reply};
use crate::http::{ApiState, Source};
use crate::service::Scope;
use crate::service::keys::kv::WriteAuthor;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TransactionJson {
    #[serde(default, deserialize_with = "short_list")]
    compare: Vec<ComparisonJson>,
    #[serde(default, deserialize_with = "short_list")]
    then: Vec<OperationJson>,
    #[serde(default, rename = "else", deserialize_with = "short_list")]
    otherwise: Vec<OperationJson>,
}

/// Returns a list that is refused at the first item that is too many, since the body may have millions.
fn short_list<'de, D: Deserializer<'de>, T: Deserialize<'de>>(list: D) -> Result<Vec<T>, D::Error> {
    struct ShortList<T>(PhantomData<T>);

    impl<'de, T: Deserialize<'de>> Visitor<'de> for ShortList<T> {
        type Value = Vec<T>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a list")
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Vec<T>, A::Error> {
            let mut items = Vec::new();
            while let Some(item) = list.next_element()? {
                if items.len() == transaction::OPERATIONS_MAX {
                    let most = transaction::OPERATIONS_MAX;
                    return Err(A::Error::custom(format!(
                        "a list has more than {most} items"
                    )));
                }
                items.push(item);
            }
            Ok(items)
        }
    }

    list.deserialize_seq(ShortList(PhantomData))
}

/// A condition on a key: one of `value`, `index` and `exists`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ComparisonJson {
    key: String,
    value: Option<String>,
    index: Option<u64>,
    exists: Option<bool>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct OperationJson {
    action: ActionJson,
    key: String,
    value: Option<String>,
    #[serde(default)]
    dir: bool,
    ttl: Option<u64>,
    #[serde(default)]
    recursive: bool,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "lowercase")]
enum ActionJson {
    Get,
    Set,
    Create,
    Delete,
}

/// Handles a request for a transaction.
pub(crate) async fn handle(
    api: &Arc<ApiState>,
    (source, caller): (&Source, Principal),
    request: &mut Request<Incoming>,
) -> Reply {
    let (key, transaction) = match read(api, request).await {
        Ok(read) => read,
        Err(rejection) => return reply::rejected(rejection, api.index()),
    };
    let command = Command::Transaction(transaction);
    let (headers, extensions) = (request.headers(), request.extensions());
    let author = || author::describe(api, source, &caller, headers, extensions);
    let form = WriteForm {
        values: ValueForm::from_request(request),
        omits_nodes: false,
    };
    keys::write(
        api,
        &caller,
        &command,
        Scope::Key,
        key.as_deref(),
        form,
        WriteAuthor {
            describe: &author,
            asks_for_change: author::asks_for_change(headers),
        },
    )
    .await
}

async fn read(
    api: &ApiState,
    request: &mut Request<Incoming>,
) -> Result<(Option<Bytes>, Transaction), Rejection> {
    let limits = &api.policy.limits;
    let key = idempotency::read_key(request.headers())?;
    if !body::is_json(request.headers()) {
        return Err(Rejection::NotJson);
    }
    let text = body::whole(request, limits).await?;
    let value_bytes = limits.value_bytes;
    let transaction = if text.len() > body::PARSED_HERE_MAX {
        body::parse_elsewhere(move || parse(&text, value_bytes)).await?
    } else {
        parse(&text, value_bytes)?
    };
    Ok((key, transaction))
}

/// Returns the transaction in a body.
///
/// # Errors
///
/// [`Rejection::Form`]: it is not valid; names the operation. [`Rejection::TooLarge`]: a value is longer than
/// `value_bytes`.
fn parse(body: &[u8], value_bytes: usize) -> Result<Transaction, Rejection> {
    let json: TransactionJson = serde_json::from_slice(body)
        .map_err(|error| Rejection::Form(format!("not a valid transaction: {error}")))?;
    let values = json.compare.iter().map(|comparison| &comparison.value);
    let operations = json.then.iter().chain(&json.otherwise);
    let mut values = values.chain(operations.map(|operation| &operation.value));
    if values.any(|value| {
        value
            .as_ref()
            .is_some_and(|value| value.len() > value_bytes)
    }) {
        return Err(Rejection::TooLarge(value_bytes));
    }
    Ok(Transaction {
        compare: list("compare", json.compare, read_comparison)?,
        then: list("then", json.then, read_operation)?,
        otherwise: list("else", json.otherwise, read_operation)?,
    })
}

fn list<J, T>(
    name: &str,
    items: Vec<J>,
    read: impl Fn(J) -> Result<T, Rejection>,
) -> Result<Vec<T>, Rejection> {
    let read = |(number, item)| match read(item) {
        Err(Rejection::Form(why)) => Err(Rejection::Form(format!("{name}[{number}]: {why}"))),
        read => read,
    };
    items.into_iter().enumerate().map(read).collect()
}

fn read_comparison(json: ComparisonJson) -> Result<transaction::Comparison, Rejection> {
    use transaction::{Comparison, Test};
    let path = read_path(&json.key)?;
    let test = match (json.value, json.index, json.exists) {
        (Some(value), None, None) => Test::Value(value.into()),
        (None, Some(index), None) => Test::Index(index),
        (None, None, Some(exists)) => Test::Exists(exists),
        _ => return invalid("expected one of value, index and exists"),
    };
    Ok(Comparison { path, test })
}

fn read_operation(json: OperationJson) -> Result<transaction::Operation, Rejection> {
    use transaction::Operation;
    let path = read_path(&json.key)?;
    let writes = matches!(json.action, ActionJson::Set | ActionJson::Create);
    let deletes = matches!(json.action, ActionJson::Delete);
    for (name, is_given, is_allowed) in [
        ("value", json.value.is_some(), writes && !json.dir),
        ("ttl", json.ttl.is_some(), writes),
        ("dir", json.dir, writes || deletes),
        ("recursive", json.recursive, deletes),
    ] {
        if is_given && !is_allowed {
            return invalid(&format!("{name} has no meaning here"));
        }
    }
    if writes && json.value.is_none() && !json.dir {
        return invalid("expected a value, or dir");
    }
    if json.ttl.is_some_and(|ttl| ttl > TTL_MAX) {
        return invalid(&format!("the ttl is longer than {TTL_MAX} seconds"));
    }
    let ttl = json.ttl.map(Duration::from_secs);
    let value = json.value.map(|value| Content::Value(value.into()));
    let content = value.unwrap_or(Content::Directory);
    Ok(match json.action {
        ActionJson::Get => Operation::Get(path),
        ActionJson::Set => Operation::Set { path, content, ttl },
        ActionJson::Create => Operation::Create { path, content, ttl },
        ActionJson::Delete => Operation::Delete {
            path,
            directory: json.dir,
            recursive: json.recursive,
        },
    })
}

fn read_path(key: &str) -> Result<Path, Rejection> {
    Path::parse(key).map_err(|error| Rejection::Form(error.to_string()))
}

fn invalid<T>(why: &str) -> Result<T, Rejection> {
    Err(Rejection::Form(why.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn why(text: &str) -> String {
        match parse(text.as_bytes(), 10) {
            Err(Rejection::Form(why)) => why,
            other => panic!("{text}: {other:?}"),
        }
    }

    #[test]
    fn a_transaction_is_read() {
        let text = r#"{"compare":[{"key":"/a","value":""},{"key":"b","exists":false}],
            "then":[{"action":"set","key":"/a","value":"1","ttl":60},{"action":"delete","key":"/d","recursive":true}],
            "else":[{"action":"get","key":"/a"},{"action":"create","key":"/d","dir":true}]}"#;
        let transaction = parse(text.as_bytes(), 10).expect("it is valid");
        assert_eq!(transaction.compare.len(), 2);
        assert_eq!(transaction.compare[1].path.text(), "/b");
        assert!(transaction.otherwise[0].is_read());
        let set = transaction::Operation::Set {
            path: Path::parse("/a").expect("a key"),
            content: Content::Value(Bytes::from("1")),
            ttl: Some(Duration::from_secs(60)),
        };
        assert_eq!(transaction.then[0], set);
        assert_eq!(parse(b"{}", 10), Ok(Transaction::default()));
    }

    #[test]
    fn errors_name_the_operation() {
        for (text, part) in [
            ("[", "not a valid transaction"),
            (r#"{"than":[]}"#, "unknown field `than`"),
            (
                r#"{"then":[{"action":"put","key":"/a"}]}"#,
                "unknown variant `put`",
            ),
            (
                r#"{"then":[{"action":"set","key":"/a"}]}"#,
                "then[0]: expected a value, or dir",
            ),
            (
                r#"{"else":[{"action":"get","key":"/a","ttl":1}]}"#,
                "else[0]: ttl has no meaning here",
            ),
            (r#"{"compare":[{"key":"/a"}]}"#, "compare[0]: expected one"),
        ] {
            assert!(why(text).contains(part), "{}", why(text));
        }
        let operation = r#"{"action":"get","key":"/a"}"#;
        let many = |count| format!(r#"{{"then":[{}]}}"#, vec![operation; count].join(","));
        assert!(parse(many(128).as_bytes(), 10).is_ok());
        assert!(why(&many(129)).contains("more than 128 items"));
        let long = br#"{"then":[{"action":"set","key":"/a","value":"12345678901"}]}"#;
        assert_eq!(parse(long, 10), Err(Rejection::TooLarge(10)));
    }
}
