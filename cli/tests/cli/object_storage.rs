//! Object storage with the S3 protocol on 127.0.0.1, which can refuse requests.

use std::collections::{BTreeMap, HashMap};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, SystemTime};

/// Behaviour of the storage.
#[derive(Clone, Copy, Default)]
pub struct Rules {
    /// Objects cannot be deleted: the credentials lack the right.
    pub refuse_delete: bool,
    /// Objects cannot be replaced: the bucket has a retention policy.
    pub refuse_replace: bool,
    /// Time that the upload of the first part of a file takes.
    pub first_part_takes: Duration,
}

/// The storage. It runs until the test process ends.
pub struct ObjectStorage {
    address: String,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    rules: Rules,
    objects: BTreeMap<String, (Vec<u8>, SystemTime)>,
    /// Number of requests for each method and path.
    requests: HashMap<String, usize>,
}

impl ObjectStorage {
    pub fn start(rules: Rules) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let state = Arc::new(Mutex::new(State { rules, ..State::default() }));
        let shared = state.clone();
        thread::spawn(move || {
            for connection in listener.incoming() {
                let state = shared.clone();
                // A client may close the connection early.
                thread::spawn(move || answer(&connection.unwrap(), &state).ok());
            }
        });
        Self { address, state }
    }

    pub fn set_rules(&self, rules: Rules) {
        self.state.lock().unwrap().rules = rules;
    }

    /// Lets a command use this storage for `s3://bucket/...`.
    pub fn configure<'a>(&self, command: &'a mut Command) -> &'a mut Command {
        let variables = [
            ("AWS_ACCESS_KEY_ID", "test"),
            ("AWS_SECRET_ACCESS_KEY", "test"),
            ("AWS_REGION", "test"),
            ("AWS_ALLOW_HTTP", "true"),
            ("NO_PROXY", "127.0.0.1"),
        ];
        command.envs(variables).env("AWS_ENDPOINT", format!("http://{}", self.address))
    }

    /// Damages an object.
    pub fn flip_bit(&self, name: &str) {
        self.state.lock().unwrap().objects.get_mut(name).unwrap().0[5] ^= 1;
    }

    /// Returns the names of all objects, without the bucket.
    pub fn names(&self) -> Vec<String> {
        self.state.lock().unwrap().objects.keys().cloned().collect()
    }

    /// Returns the greatest number of equal requests with this method.
    pub fn repeated(&self, method: &str) -> usize {
        let state = self.state.lock().unwrap();
        let of_method = state.requests.iter().filter(|(request, _)| request.starts_with(method));
        of_method.map(|(_, count)| *count).max().unwrap_or(0)
    }
}

fn answer(connection: &TcpStream, state: &Mutex<State>) -> std::io::Result<()> {
    let mut reader = BufReader::new(connection);
    let mut request = String::new();
    reader.read_line(&mut request)?;
    let mut headers = HashMap::new();
    loop {
        let mut line = String::new();
        reader.read_line(&mut line)?;
        let Some((name, value)) = line.split_once(':') else { break };
        headers.insert(name.to_lowercase(), value.trim().to_owned());
    }
    let (method, rest) = request.split_once(' ').unwrap();
    let url = url::Url::parse(&format!("http://storage{}", rest.split(' ').next().unwrap())).unwrap();
    let name = url.path().trim_start_matches("/bucket").trim_start_matches('/').to_owned();
    let (count, rules) = {
        let mut state = state.lock().unwrap();
        let count = state.requests.entry(format!("{method} {name}")).or_default();
        *count += 1;
        (*count, state.rules)
    };
    let is_part = method == "PUT" && name.contains("files/");
    if is_part && count == 1 && !rules.first_part_takes.is_zero() {
        let is_first = std::mem::take(&mut state.lock().unwrap().rules.first_part_takes);
        thread::sleep(is_first);
    }
    let mut body = vec![0; headers.get("content-length").map_or(0, |length| length.parse().unwrap())];
    reader.read_exact(&mut body)?;
    let (status, answer) = execute(method, &url, name, body, &headers, &mut state.lock().unwrap());
    let length = answer.len();
    let head =
        format!("HTTP/1.1 {status}\r\nContent-Length: {length}\r\nETag: \"1\"\r\nConnection: close\r\n\r\n");
    let mut connection = connection;
    connection.write_all(head.as_bytes())?;
    connection.write_all(&answer)
}

fn execute(
    method: &str,
    url: &url::Url,
    name: String,
    body: Vec<u8>,
    headers: &HashMap<String, String>,
    state: &mut State,
) -> (&'static str, Vec<u8>) {
    const DENIED: (&str, &[u8]) = ("403 Forbidden", b"<Error><Code>AccessDenied</Code></Error>");
    let denied = || (DENIED.0, DENIED.1.to_vec());
    let query: HashMap<_, _> = url.query_pairs().into_owned().collect();
    match method {
        // A bucket with object lock requires a checksum.
        "PUT" if !headers.contains_key("x-amz-checksum-sha256") => ("400 Bad Request", Vec::new()),
        "PUT" if state.rules.refuse_replace && state.objects.contains_key(&name) => denied(),
        "PUT" => {
            state.objects.insert(name, (body, SystemTime::now()));
            ("200 OK", Vec::new())
        }
        "GET" if query.contains_key("list-type") => {
            let prefix = query.get("prefix").map_or("", |prefix| prefix);
            let found = state.objects.iter().filter(|(name, _)| name.starts_with(prefix));
            let contents = found.map(|(name, (content, modified))| {
                let (bytes, modified) = (content.len(), humantime::format_rfc3339_seconds(*modified));
                format!(
                    "<Contents><Key>{name}</Key><Size>{bytes}</Size><LastModified>{modified}</LastModified></Contents>"
                )
            });
            let list = format!("<ListBucketResult>{}</ListBucketResult>", contents.collect::<String>());
            ("200 OK", list.into_bytes())
        }
        "GET" => match state.objects.get(&name) {
            Some((content, _)) => ("200 OK", content.clone()),
            None => ("404 Not Found", b"<Error><Code>NoSuchKey</Code></Error>".to_vec()),
        },
        "POST" if query.contains_key("delete") => {
            let text = String::from_utf8(body).unwrap();
            let names = text.split("<Key>").skip(1).map(|rest| rest.split('<').next().unwrap());
            let result = names.map(|name| {
                if state.rules.refuse_delete {
                    let why = "<Code>AccessDenied</Code><Message>Access Denied</Message>";
                    return format!("<Error><Key>{name}</Key>{why}</Error>");
                }
                state.objects.remove(name);
                format!("<Deleted><Key>{name}</Key></Deleted>")
            });
            let result: String = result.collect();
            ("200 OK", format!("<DeleteResult>{result}</DeleteResult>").into_bytes())
        }
        _ => ("405 Method Not Allowed", Vec::new()),
    }
}
