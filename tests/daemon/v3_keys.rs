//! Writing v3 keys through the JSON gateway, for the tests of what builds on them.

use std::io::Write;
use std::net::{SocketAddr, TcpStream};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::cluster::TIMEOUT;
use crate::http::request_with;

/// A client of one member.
#[derive(Clone)]
pub struct Keys {
    member: SocketAddr,
    /// The header with its token, or nothing.
    head: String,
}

pub fn encode(bytes: impl AsRef<[u8]>) -> String {
    STANDARD.encode(bytes)
}

pub fn decode(field: &Value) -> String {
    let bytes = STANDARD.decode(field.as_str().unwrap_or_default());
    String::from_utf8(bytes.expect("Base64")).expect("text")
}

/// Sends a request, and leaves its connection open.
pub fn open(member: SocketAddr, path: &str, body: &Value) -> TcpStream {
    let mut stream = TcpStream::connect(member).expect("connected");
    stream.set_read_timeout(Some(TIMEOUT)).expect("set");
    let (body, head) = (body.to_string(), format!("Host: {member}"));
    let length = body.len();
    let sent = write!(
        stream,
        "POST /v3/{path} HTTP/1.1\r\n{head}\r\nContent-Length: {length}\r\n\r\n{body}"
    );
    sent.expect("sent");
    stream
}

impl Keys {
    pub fn at(member: SocketAddr) -> Self {
        let head = String::new();
        Self { member, head }
    }

    pub fn log_in(&self, name: &str, password: &str) -> Self {
        let login = json!({"name": name, "password": password});
        let token = &self.call("auth/authenticate", &login)["token"];
        let head = format!("Authorization: {}\r\n", token.as_str().expect("a token"));
        Self { head, ..*self }
    }

    /// Makes a call, and returns its response or the text of its error.
    pub fn try_call(&self, path: &str, body: &Value) -> Result<Value, String> {
        let (path, body) = (format!("/v3/{path}"), body.to_string());
        let answer = request_with(self.member, "POST", &path, &self.head, &body, TIMEOUT);
        let answer = answer.expect("a response");
        match answer.json()["message"].as_str() {
            Some(message) => Err(message.to_owned()),
            None => Ok(answer.json()),
        }
    }

    #[track_caller]
    pub fn call(&self, path: &str, body: &Value) -> Value {
        self.try_call(path, body).expect(path)
    }

    /// Writes keys in one transaction; `None` deletes. Returns the revision.
    #[track_caller]
    pub fn write(&self, changes: &[(&[u8], Option<&[u8]>)]) -> Value {
        let ops = changes.iter().map(|(key, value)| match value {
            Some(value) => json!({"request_put": {"key": encode(key), "value": encode(value)}}),
            None => json!({"request_delete_range": {"key": encode(key)}}),
        });
        let txn = json!({"success": ops.collect::<Value>()});
        self.call("kv/txn", &txn)["header"]["revision"].take()
    }

    #[track_caller]
    pub fn put(&self, key: &str, value: &str) -> Value {
        self.write(&[(key.as_bytes(), Some(value.as_bytes()))])
    }

    #[track_caller]
    pub fn delete(&self, key: &str) -> Value {
        self.write(&[(key.as_bytes(), None)])
    }

    /// Returns the keys below `name/`, oldest first.
    pub fn list(&self, name: &str) -> Vec<String> {
        let (key, end) = (encode(format!("{name}/")), encode(format!("{name}0")));
        let range = json!({"key": key, "range_end": end, "sort_target": "CREATE"});
        let response = self.call("kv/range", &range);
        let kvs = response["kvs"].as_array().into_iter().flatten();
        kvs.map(|kv| decode(&kv["key"])).collect()
    }

    pub fn grant(&self, id: i64, ttl: i64) {
        self.call("lease/grant", &json!({"ID": id, "TTL": ttl}));
    }

    /// Adds the user `name:pw` with a role that has this permission for the prefix `directory/`. The caller is root.
    pub fn add_user(&self, name: &str, permission: &str, directory: &str) {
        let [key, end] = ["/", "0"].map(|last| encode(format!("{directory}{last}")));
        let perm = json!({"permType": permission, "key": key, "range_end": end});
        self.call("auth/user/add", &json!({"name": name, "password": "pw"}));
        self.call("auth/role/add", &json!({"name": name}));
        self.call("auth/role/grant", &json!({"name": name, "perm": perm}));
        self.call("auth/user/grant", &json!({"user": name, "role": name}));
    }
}
