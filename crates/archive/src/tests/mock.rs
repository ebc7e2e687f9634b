//! An S3 server on loopback with one bucket, `b`. It knows the five requests that an archive makes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};

use crate::{Archive, S3Options};

pub(super) struct Mock {
    pub(super) url: String,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) objects: BTreeMap<String, Vec<u8>>,
    /// Method and target of each request.
    pub(super) requests: Vec<String>,
    /// What happens to the next uploads.
    pub(super) mishaps: VecDeque<Mishap>,
    /// The requests that begin like this are refused with this status and code.
    pub(super) refusal: Option<(&'static str, u16, &'static str)>,
    pub(super) ignores_conditions: bool,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Mishap {
    /// Nothing is stored or answered.
    Hang,
    /// The object is stored, and nothing is answered.
    LoseAnswer,
    /// Nothing is stored, and this is the status.
    Fail(u16),
}

impl Mock {
    pub(super) fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let state = Arc::new(Mutex::new(State::default()));
        let shared = state.clone();
        std::thread::spawn(move || {
            for socket in listener.incoming().flatten() {
                let state = shared.clone();
                std::thread::spawn(move || serve(socket, &state));
            }
        });
        Self { url, state }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// Options with keys. Even a request for the instance's credentials would come to this server.
    pub(super) fn options(&self) -> S3Options {
        let variables = [
            ("AWS_METADATA_ENDPOINT", &self.url[..]),
            ("AWS_ACCESS_KEY_ID", "id"),
            ("AWS_SECRET_ACCESS_KEY", "secret"),
        ];
        S3Options {
            endpoint: Some(self.url.clone()),
            variables: variables.map(|(name, value)| (name.into(), value.into())).into(),
            ..S3Options::default()
        }
    }

    pub(super) fn archive(&self) -> Archive {
        Archive::open(&"s3://b/a".parse().unwrap(), &self.options()).unwrap()
    }
}

fn serve(socket: TcpStream, state: &Mutex<State>) -> io::Result<()> {
    let mut socket = BufReader::new(socket);
    loop {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if socket.read_line(&mut head)? == 0 {
                return Ok(());
            }
        }
        let length = head
            .lines()
            .find_map(|line| line.strip_prefix("content-length: "));
        let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
        socket.read_exact(&mut body)?;
        let Some((status, body)) = state.lock().unwrap().answer(&head, body) else {
            continue;
        };
        let mut answer = format!(
            "HTTP/1.1 {status} X\r\ncontent-length: {}\r\netag: \"1\"\r\n\
             last-modified: Thu, 01 Jan 2026 00:00:00 GMT\r\n\r\n",
            body.len()
        )
        .into_bytes();
        if !head.starts_with("HEAD") {
            answer.extend(body);
        }
        socket.get_mut().write_all(&answer)?;
    }
}

impl State {
    fn answer(&mut self, head: &str, body: Vec<u8>) -> Option<(u16, Vec<u8>)> {
        let error = |status, code| Some((status, format!("<Error><Code>{code}</Code></Error>").into_bytes()));
        let request = head.split_once(" HTTP/").unwrap().0;
        self.requests.push(request.to_owned());
        if let Some((_, status, code)) = self.refusal.filter(|(start, ..)| request.starts_with(start)) {
            return error(status, code);
        }
        if let Some((_, prefix)) = request.split_once("prefix=") {
            return Some((200, self.list(&prefix.replace("%2F", "/")).into_bytes()));
        }
        match request.split_once(" /b/").unwrap() {
            ("PUT", key) => {
                let mishap = self.mishaps.pop_front();
                match mishap {
                    Some(Mishap::Hang) => return None,
                    Some(Mishap::Fail(status)) => return error(status, "Trouble"),
                    Some(Mishap::LoseAnswer) | None => {}
                }
                let is_conditional = head.contains("if-none-match: *") && !self.ignores_conditions;
                if is_conditional && self.objects.contains_key(key) {
                    return error(412, "PreconditionFailed");
                }
                self.objects.insert(key.to_owned(), body);
                mishap.is_none().then_some((200, Vec::new()))
            }
            ("DELETE", key) => {
                self.objects.remove(key);
                Some((204, Vec::new()))
            }
            (_, key) => match self.objects.get(key) {
                Some(object) => Some((200, object.clone())),
                None => error(404, "NoSuchKey"),
            },
        }
    }

    fn list(&self, prefix: &str) -> String {
        let names = self.objects.keys().filter_map(|key| key.strip_prefix(prefix));
        let elements = names.map(|name| match name.split_once('/') {
            Some((folder, _)) => {
                format!("<CommonPrefixes><Prefix>{prefix}{folder}/</Prefix></CommonPrefixes>")
            }
            None => format!(
                "<Contents><Key>{prefix}{name}</Key><Size>1</Size>\
                 <LastModified>2026-01-01T00:00:00Z</LastModified></Contents>"
            ),
        });
        let elements = String::from_iter(BTreeSet::from_iter(elements));
        format!("<ListBucketResult>{elements}</ListBucketResult>")
    }
}
